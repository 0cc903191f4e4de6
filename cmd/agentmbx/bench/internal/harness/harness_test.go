package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMain(m *testing.M) {
	RunChild(channelPeer)
	os.Exit(m.Run())
}

// relayBinary returns a link named "earlier" to a build of agentmbx.
func relayBinary(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "earlier")
	var err error
	if built := os.Getenv("MBX_TEST_BINARY"); built != "" { // built by make test
		err = os.Symlink(built, path)
	} else {
		err = buildRelay(t.Context(), path)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// runQuickly runs the benchmark with -quick, and checks that it leaves no files behind.
func runQuickly(t *testing.T, binary string, args ...string) (report Report) {
	t.Helper()
	dir, err := os.MkdirTemp("", "bench-") // PostgreSQL's user cannot reach t.TempDir
	testkit.NoError(t, err)
	defer os.RemoveAll(dir)
	testkit.NoError(t, os.Chmod(dir, 0o711))
	var out bytes.Buffer
	err = Run(t.Context(), append(args, "-quick", "-json", "-bin", binary, "-dir", dir), &out, t.Output())
	if errors.Is(err, postgrestest.ErrNotInstalled) && os.Getenv(postgrestest.Required) != "required" {
		t.Skipf("PostgreSQL is not installed, and make test needs only Go; CI sets %s=required", postgrestest.Required)
	}
	testkit.NoError(t, err)
	testkit.NoError(t, json.Unmarshal(out.Bytes(), &report))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the run left %v behind", left)
	}
	return report
}

//test:slow
func TestQuickRun(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	binary, profile := relayBinary(t), filepath.Join(t.TempDir(), "cpu.prof")
	for _, tc := range []struct {
		name  string
		args  []string
		want  []string // load, server and the number of items both acknowledged and stored
		polls int
	}{
		{"all rows", []string{"-other", binary}, []string{
			"push, 1 per request | relay | 6",
			"push, 1 per request | earlier | 6",
			"push, 1 per request | bare log | 6",
			"push, 5 per request | relay | 30",
			"push, 5 per request | earlier | 30",
			"push, 5 per request | bare log | 30",
			"push, one sender | relay | 3",
			"push, one sender | earlier | 3",
			"push, pull and ack | relay | 6",
			"push, pull and ack | earlier | 6",
			"push, pull and ack | earlier, current client | 6",
			"full store, 1 per request | relay, 200 items stored | 6",
			"full store, 1 per request | relay, empty store | 6",
			"full store, 5 per request | relay, 200 items stored | 30",
			"full store, 5 per request | relay, empty store | 30",
			"deep queues, 1 per request | relay, 20 or more per queue | 6",
			"deep queues, 1 per request | relay, short queues | 6",
			"pull and ack, 5 per page | relay, 20 or more per queue | 30",
			"pull and ack, 5 per page | relay, short queues | 30",
			"long poll, 100 items/s offered | relay | 6",
		}, 12},
		{"replicas", []string{"-replicas"}, []string{
			"push, 1 per request | SQLite | 6",
			"push, 1 per request | PostgreSQL | 6",
			"push, 1 per request | PostgreSQL, 3 replicas | 6",
			"push, 1 per request | PostgreSQL, +1 ms | 6",
			"push, 5 per request | SQLite | 30",
			"push, 5 per request | PostgreSQL | 30",
			"push, 5 per request | PostgreSQL, 3 replicas | 30",
			"push, 5 per request | PostgreSQL, +1 ms | 30",
			"push, pull and ack | SQLite | 6",
			"push, pull and ack | PostgreSQL | 6",
			"push, pull and ack | PostgreSQL, +1 ms | 6",
			"wake-up, one host | SQLite | 3",
			"wake-up, one host | PostgreSQL, 2 replicas | 3",
			"wake-up, 2 hosts | SQLite | 6",
			"wake-up, 2 hosts | PostgreSQL, 2 replicas | 6",
			"empty long poll | SQLite | 2",
			"empty long poll | PostgreSQL | 2",
			"enrolment | SQLite | 6",
			"enrolment | PostgreSQL | 6",
		}, 12},
		{"presigned", []string{"-presign", "-only", "batch"}, []string{"push, 5 per request | relay | 30", "push, 5 per request | bare log | 30"}, 0},
		{"profile", []string{"-profile", profile, "-profile-batch", "2"}, []string{"push, 2 per request | profiled relay | 12"}, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			report := runQuickly(t, binary, tc.args...)
			var got []string
			for _, r := range report.Rows {
				got = append(got, fmt.Sprintf("%s | %s | %d", r.Load, r.Server, r.Stored))
				if r.Acknowledged != r.Stored || r.PeakMiB == 0 {
					t.Errorf("got %+v; want equal counts and the server's memory", r)
				}
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("got rows\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(tc.want, "\n"))
			}
			if tc.polls > 0 && (report.Idle == nil || report.Idle.Polls != tc.polls) {
				t.Errorf("got idle polls %+v; want %d", report.Idle, tc.polls)
			}
			if m := report.Memory; tc.polls > 0 && (len(m) != 2 || m[1].SmallPushes == 0 || m[1].LargeItems < 18) {
				t.Errorf("got overloads %+v; want two, with a small item and at least 18 large ones", m)
			}
		})
	}
	if data, err := os.ReadFile(profile); !bytes.HasPrefix(data, []byte("\x1f\x8b")) {
		t.Errorf("the profile is not a gzip file: %v", err)
	}
}

// replayed returns an entry whose rounds return the given samples.
func replayed(name string, samples ...sample) entry {
	self := &process{cmd: &exec.Cmd{Process: &os.Process{Pid: os.Getpid()}}}
	return entry{name, self, func(context.Context) (s sample, _ error) {
		s, samples = samples[0], samples[1:]
		return s, nil
	}}
}

func TestTableHasMediansOfSameRoundRatios(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	at := func(rate float64) sample {
		return sample{rate: rate, p50: 1, p99: rate / 100, serverCPU: 30, clientCPU: 4, acknowledged: 1, stored: 1}
	}
	b := &bench{options: options{rounds: 3}, progress: io.Discard}
	// The ratio of the medians would be 2.
	entries := []entry{replayed("a", at(1000), at(2000), at(6000)), replayed("b", at(1000), at(4000), at(500))}
	var out strings.Builder
	if err := b.compareEntries(t.Context(), "push", entries); err != nil {
		t.Fatal(err)
	}
	if err := b.report.write(&out, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"\n| push | a | 2,000 (1,000–6,000) |  | 1.0 | 20.0 | 30 | 4 | ",
		"\n|  | b | 1,000 (500–4,000) | 1.00 (0.50–12.00) | 1.0 | 10.0 | 30 | 4 | ",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got\n%s\nwant it to contain %q", &out, want)
		}
	}
}

func TestLostItemFailsTheRun(t *testing.T) {
	b := &bench{options: options{rounds: 1}, progress: io.Discard}
	err := b.compareEntries(t.Context(), "push", []entry{replayed("a", sample{acknowledged: 5, stored: 4})})
	if want := "a: acknowledged 5 items and stored 4"; err == nil || err.Error() != want {
		t.Errorf("got %v; want %s", err, want)
	}
}

func TestBadArguments(t *testing.T) {
	for args, want := range map[string]string{
		"-only one,nonsense":       `unknown row "nonsense"`,
		"-replicas -only full":     `unknown row "full"`,
		"-replicas -presign":       "cannot be combined",
		"-hosts -replicas":         "cannot be combined",
		"-bucket -fleet":           "cannot be combined",
		"-fleet -hosts":            "cannot be combined",
		"-fleet -fleet-hosts 15":   "multiple of 10",
		"-fleet -fleet-days 22":    "from 0 to 21",
		"-hosts -turns 0":          "must be positive",
		"-rounds 0":                "must be positive",
		"-quick -bin false":        "relay did not start",
		"-quick -bin /no/such/bin": "no such file",
	} {
		err := Run(t.Context(), append(strings.Fields(args), "-dir", t.TempDir()), io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v; want %q", args, err, want)
		}
	}
}
