package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/demo"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// demoRun is a running demo. Its environment names the user's own host and relay, which the
// demo must ignore.
type demoRun struct {
	*process
	out          *os.File // its standard output; Output has only its standard error
	tmp, userDir string
}

func startDemo(t *testing.T, args ...string) *demoRun {
	t.Helper()
	// A path this long forces the relay's socket out of the store's folder, so that clean-up
	// could miss it.
	tmp, err := os.MkdirTemp("", strings.Repeat("d", max(1, 58-len(os.TempDir()))))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(tmp) })
	d := &demoRun{tmp: tmp, userDir: t.TempDir()}
	env := []string{"TMPDIR=" + d.tmp, "HOME=" + d.userDir, "MBX_HOME=" + filepath.Join(d.userDir, "other"), "MBX_RELAY_URL=http://127.0.0.1:1",
		"MBX_RELAY_DIR=" + filepath.Join(d.userDir, "store"), "MBX_RELAY_KEY=not a key", "MBX_RELAY_PORT=1", "MBX_RELAY_NO_SUCH=1", "MBX_LOG_FORMAT=json"}
	cmd := plainProgram(t, env, append([]string{"demo"}, args...)...)
	reader, writer, err := os.Pipe()
	testkit.NoError(t, err)
	t.Cleanup(func() { reader.Close() })
	defer writer.Close() // only the demo keeps it open
	cmd.Stdout = writer
	d.process, d.out = launch(t, cmd), reader
	return d
}

func TestDemo(t *testing.T) {
	t.Parallel()
	const n = 24
	began := time.Now()
	d := startDemo(t, "--messages", "24", "--json")
	out, err := io.ReadAll(d.out)
	if err != nil {
		t.Fatal(err)
	}
	if d.Wait() != 0 {
		t.Fatalf("got %v; want exit 0\n%s%s", d.Err, out, d.Output)
	}
	var got demo.Result
	dec := json.NewDecoder(bytes.NewReader(out))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&got); err != nil {
		t.Fatalf("stdout %q: %v", out, err)
	}
	want := demo.Result{Counts: demo.Counts{Sent: n, Delivered: n, Confirmed: n}, RelayKills: 3, HostKills: 1, Rotations: 1, Backups: 1, Restores: 1, Seconds: got.Seconds}
	if got != want {
		t.Errorf("got %+v; want %+v", got, want)
	}
	if got.Seconds <= 0 || got.Seconds > time.Since(began).Seconds()+1 {
		t.Errorf("got %.1f seconds; want the time that the demo took", got.Seconds)
	}
	if dec.More() || d.Output.String() != "" {
		t.Errorf("got stdout %q, stderr %q; want one value and silence", out, d.Output)
	}
	clitest.WantEmptyDir(t, d.tmp)
	clitest.WantEmptyDir(t, d.userDir)
}

// When a signal ends the demo, its relay must exit too.
func TestDemoEndsItsChildren(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		signal syscall.Signal
		clean  bool // the temporary folder must be removed
	}{
		{"interrupt", syscall.SIGINT, true},
		{"SIGTERM", syscall.SIGTERM, true},
		{"SIGKILL", syscall.SIGKILL, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if tt.signal == syscall.SIGKILL && runtime.GOOS != "linux" {
				t.Skip("only Linux ends the children of a process that was killed")
			}
			d := startDemo(t, "--messages", "2000")
			output := regexp.MustCompile(`http://(127\.0\.0\.1:\d+)`)
			relay, story := "", ""
			for sc := bufio.NewScanner(d.out); sc.Scan(); {
				story += sc.Text() + "\n"
				if m := output.FindStringSubmatch(sc.Text()); m != nil {
					relay = m[1]
				}
				if strings.HasPrefix(sc.Text(), "4. ") { // both daemons are running by step 4
					d.Signal(tt.signal)
				}
			}
			code := d.Wait()
			if !strings.Contains(story, "\n4. ") || relay == "" {
				t.Fatalf("got %v\n%s%s; want step 4 with a relay", d.Err, story, d.Output)
			}
			if tt.clean {
				if code != 1 || !strings.Contains(d.Output.String(), "interrupted") {
					t.Errorf("got code %d, stderr %q; want 1 and that it was interrupted", code, d.Output)
				}
				clitest.WantEmptyDir(t, d.tmp)
			}
			testkit.WaitUntil(t, "the relay is gone", func() bool {
				c, err := net.Dial("tcp", relay)
				if err == nil {
					c.Close()
				}
				return err != nil
			})
		})
	}
}

// Even with the minimum number of messages, every kill happens with mail in flight. Output
// to a pipe has no carriage returns.
func TestDemoKillsInFlight(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make test-full")
	}
	t.Parallel()
	d := startDemo(t, "--messages", "14")
	out, err := io.ReadAll(d.out)
	if err != nil {
		t.Fatal(err)
	}
	if d.Wait() != 0 {
		t.Fatalf("got %v; want exit 0\n%s%s", d.Err, out, d.Output)
	}
	kills := regexp.MustCompile(`kill -9 of .*; in flight: (\d+)`).FindAllStringSubmatch(string(out), -1)
	if len(kills) != 3 {
		t.Errorf("got %d kills; want 3\n%s", len(kills), out)
	}
	for _, k := range kills {
		if k[1] == "0" {
			t.Errorf("got %q; want mail on its way", k[0])
		}
	}
	if bytes.ContainsRune(out, '\r') || d.Output.String() != "" {
		t.Errorf("got stdout %q, stderr %q; want lines and silence", out, d.Output)
	}
}

// If its stdout is closed, the demo exits with an error and removes its files.
func TestDemoWithoutAReader(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	if _, err := bufio.NewReader(d.out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	if err := d.out.Close(); err != nil {
		t.Fatal(err)
	}
	if code := d.Wait(); code != 1 || !strings.Contains(d.Output.String(), "print the demo's output") {
		t.Errorf("got %s, stderr %q; want code 1 and why", d.Cmd.ProcessState, d.Output)
	}
	clitest.WantEmptyDir(t, d.tmp)
}

func TestDemoFlags(t *testing.T) {
	t.Parallel()
	for _, bad := range []string{"13", "2001", "-1"} {
		var out, errw bytes.Buffer
		if code := runMain([]string{"demo", "--messages", bad}, strings.NewReader(""), &out, &errw); code != 2 {
			t.Errorf("--messages %s: got code %d, stderr %q; want 2", bad, code, errw.String())
		}
	}
}
