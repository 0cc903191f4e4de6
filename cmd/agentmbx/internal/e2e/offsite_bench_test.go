package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// BenchmarkOffsite measures a relay that backs up a store of MBX_BENCH_MIB MiB to a bucket
// while hosts push, and then restores it to an empty volume.
func BenchmarkOffsite(b *testing.B) {
	mib, err := strconv.Atoi(os.Getenv("MBX_BENCH_MIB"))
	if err != nil {
		mib = 64
	}
	key, id := testkit.Must(wire.GenerateKey()), testkit.AgeIdentity()
	dir := filepath.Join(b.TempDir(), "volume")
	fillStore(b, dir, key.Public(), mib)
	env := append(s3test.Start(b).Env(), "MBX_RELAY_DIR="+dir, "MBX_RELAY_PORT=0", "MBX_RELAY_KEY="+key.Seed(),
		"MBX_BACKUP_URL="+bucketURL, "MBX_RELAY_RESTORE_IF_EMPTY=true", "MBX_BACKUP_SCHEDULE=off", "MBX_BACKUP_KEEP=1", "MBX_DRILL_SCHEDULE=off",
		"MBX_BACKUP_AGE_RECIPIENT="+id.Recipient().String(), "MBX_BACKUP_AGE_IDENTITY="+id.String())
	relay := func(args ...string) *exec.Cmd {
		cmd := program(b, append([]string{"relay"}, args...)...)
		cmd.Env = append(cmd.Env, env...)
		return cmd
	}
	for b.Loop() {
		p, m := spawn(b, relay("serve"), startupLines)
		pushes := func(during func()) []time.Duration { return timePushes(b, m[1], key.Public(), during) }
		idle := func() { <-time.After(10 * time.Second) }
		alone := pushes(idle)
		var upload time.Duration
		during := pushes(func() {
			began := time.Now()
			if out, err := relay("backup").CombinedOutput(); err != nil {
				b.Errorf("backup: %v\n%s", err, out)
			}
			upload = time.Since(began)
		})
		alone = append(alone, pushes(idle)...)
		b.ReportMetric(upload.Seconds(), "up-s")
		b.ReportMetric(peakMiB(b, p), "up-peak-MiB")
		b.ReportMetric(p99(alone), "p99-alone-ms")
		b.ReportMetric(p99(during), "p99-during-ms")
		b.ReportMetric(p99(during)/p99(alone), "p99-ratio")

		p.Kill()
		if err := os.RemoveAll(dir); err != nil {
			b.Fatal(err)
		}
		began := time.Now()
		p = launch(b, relay("serve"))
		testkit.WaitWithin(b, time.Hour, "the relay serves or exits", func() bool { return p.isServing() || p.Exited() })
		if p.Exited() {
			b.Fatalf("the relay ended:\n%s", p.Output)
		}
		if !strings.Contains(p.Output.String(), "store restored") {
			b.Fatalf("the relay did not restore:\n%s", p.Output)
		}
		b.ReportMetric(time.Since(began).Seconds(), "down-s")
		b.ReportMetric(peakMiB(b, p), "down-peak-MiB")
		p.Kill()
	}
}

func fillStore(b testing.TB, dir string, key wire.PublicKey, mib int) {
	s, err := sqlite.Open(b.Context(), sqlite.Options{Dir: dir, Key: key})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	for batch := range mib {
		if err := s.Update(b.Context(), func(tx store.Tx) error {
			for i := range 256 { // two items fill a database page
				body := make([]byte, 3700)
				_, _ = rand.Read(body)
				if _, err := tx.Insert(store.Item{Target: wire.PublicKey{1, byte(i)}, Kind: store.KindEnvelope, ID: fmt.Sprint(batch, "-", i), Sender: wire.PublicKey{2},
					SenderHost: "alpha", Hash: wire.Hash(body), AcceptedAt: time.Now(), ExpiresAt: time.Now().AddDate(0, 0, 14), Wire: body}); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			b.Fatal(err)
		}
	}
}

// timePushes has eight hosts push continuously until during returns. It returns the latency
// of each push.
func timePushes(b *testing.B, url string, key wire.PublicKey, during func()) (took []time.Duration) {
	ctx, stop := context.WithCancel(b.Context())
	var mu sync.Mutex
	var hosts sync.WaitGroup
	for range 8 {
		from, to := newClient(strings.ToLower(rand.Text())), newClient(strings.ToLower(rand.Text()))
		if err := from.enrolAt(url); err != nil || to.enrolAt(url) != nil {
			b.Fatal("enrol: ", err)
		}
		hosts.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				item, began := from.item(to), time.Now()
				got, err := from.push(url, key, item)
				d := time.Since(began)
				if err == nil && n%100 == 0 { // keep the queue below its quota
					page, _, _ := to.pull(url, 0, "&limit=1")
					err = to.ack(url, page.Epoch, page.Head)
				}
				if err != nil || got[0].Status != "accepted" {
					b.Errorf("push: got %+v, %v", got, err)
					return
				}
				mu.Lock()
				took = append(took, d)
				mu.Unlock()
			}
		})
	}
	during()
	stop()
	hosts.Wait()
	return took
}

func p99(took []time.Duration) (ms float64) {
	slices.Sort(took)
	return took[len(took)*99/100].Seconds() * 1000
}

func peakMiB(b *testing.B, p *process) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Cmd.Process.Pid))
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if m == nil {
		b.Skip("the peak memory of a process is read from /proc")
	}
	kib, _ := strconv.Atoi(string(m[1])) // the pattern matches only digits
	return float64(kib) / 1024
}
