package host

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The benchmarks run a host against a real relay in the same process, over loopback and
// with real files, so both share the processor as on a small machine. Each has a baseline
// variant, so that a single run gives a ratio. They fail if mail is lost or duplicated,
// never because of timing.

func BenchmarkHostSeal(b *testing.B) {
	for _, size := range []int{2 << 10, 256 << 10} {
		b.Run(kib(size), func(b *testing.B) {
			home, work := wiretest.NewHost("home"), wiretest.NewHost("work")
			env := home.Draft(work, "report", strings.Repeat("x", size))
			b.SetBytes(int64(size))
			for b.Loop() {
				if _, err := wire.Seal(env, work.Enc.Public(), home.Key, home.Name); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkHostOpen(b *testing.B) {
	for _, size := range []int{2 << 10, 256 << 10} {
		b.Run(kib(size), func(b *testing.B) {
			home, work := wiretest.NewHost("home"), wiretest.NewHost("work")
			_, sealed := home.Envelope(work, "report", strings.Repeat("x", size))
			b.SetBytes(int64(size))
			for b.Loop() {
				if err := wire.VerifyEnvelope(sealed, home.Pub()); err != nil {
					b.Fatal(err)
				}
				if _, err := wire.Open(sealed, work.Enc); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func kib(n int) string { return fmt.Sprintf("%dKiB", n>>10) }

// benchBody is a message body that takes 3 KiB once sealed, encoded and signed.
var benchBody = strings.Repeat("The build is green. ", 42)

// queueMessages queues n messages for beta in alpha's outbox.
func queueMessages(b *testing.B, alpha, beta *testHost, n int) {
	b.Helper()
	err := alpha.db.Write(context.Background(), func(t *hostdb.Tx) error {
		for i := range n {
			d := Draft{From: "builder", To: []string{"reviewer@" + beta.Name()}, Subject: fmt.Sprint("report ", i), Body: benchBody}
			if _, err := alpha.Host.queueMessage(t, d); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		b.Fatal(err)
	}
}

func generousLimits(l *relay.Limits) {
	l.MaxQueueItems, l.MaxSenderItems, l.MaxOwnerItems = 1e6, 1e6, 1e6
	l.MaxQueueBytes, l.MaxSenderBytes, l.MaxOwnerBytes = 1<<40, 1<<40, 1<<40
}

// untilDone ticks until the host has no more work.
func untilDone(h *testHost) {
	for h.tick().More {
	}
}

const many = 10_000

// BenchmarkHostPush pushes 10,000 outbox rows to a relay. The naive variant sends one row
// per request.
func BenchmarkHostPush(b *testing.B) {
	for _, v := range []struct {
		name  string
		batch int64
		rows  int
	}{{"batches", 200, many}, {"naive", 1, many / 20}} {
		b.Run(v.name, func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				w := newWorld(b, generousLimits, func(l *relay.Limits) { l.MaxBatch = v.batch })
				alpha, beta := w.enrolledPair()
				alpha.tick()
				queueMessages(b, alpha, beta, v.rows)
				alpha.lanFailedTwice()
				b.StartTimer()
				untilDone(alpha)
				b.StopTimer()
				if n := w.relay.queued(beta); n != v.rows || alpha.outbox() != 0 {
					b.Fatalf("got %d items at the relay and %d rows in the outbox; want %d and none", n, alpha.outbox(), v.rows)
				}
			}
			b.ReportMetric(float64(v.rows*b.N)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}

// BenchmarkHostDrain receives 10,000 queued items with one ack per page. The naive variant
// uses one transaction per item.
func BenchmarkHostDrain(b *testing.B) {
	for _, v := range []struct {
		name        string
		group, rows int
	}{{"pages", 100, many}, {"naive", 1, many / 10}} {
		b.Run(v.name, func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				w := newWorld(b, generousLimits)
				alpha, beta := w.enrolledPair()
				alpha.tick()
				queueMessages(b, alpha, beta, v.rows)
				alpha.lanFailedTwice()
				untilDone(alpha)
				beta.itemsPerTx = v.group
				acks, calls := 0, w.relay.listen(nil)
				beta.crashPoint = func(point string) {
					if point == "receive:acked" {
						acks++
					}
				}
				b.StartTimer()
				for beta.inbox() < v.rows {
					if _, _, err := beta.relay.runPass(context.Background(), nil, nil, true); err != nil {
						b.Fatal(err)
					}
				}
				b.StopTimer()
				if n := beta.inbox(); n != v.rows {
					b.Fatalf("got %d messages; want %d", n, v.rows)
				}
				if pages := calls.count("GET " + itemsPath); acks != pages {
					b.Fatalf("got %d acks; want %d, one a page", acks, pages)
				}
			}
			b.ReportMetric(float64(v.rows*b.N)/b.Elapsed().Seconds(), "items/s")
		})
	}
}

// BenchmarkHostRow measures sending, selecting and postponing one outbox row while 10 or
// 100,000 other rows are waiting.
func BenchmarkHostRow(b *testing.B) {
	for _, depth := range []int{10, 100_000} {
		b.Run(fmt.Sprintf("beside%d", depth), func(b *testing.B) {
			w := newWorld(b)
			alpha, beta := w.pairedHosts(false)
			queueMessages(b, alpha, beta, depth)
			alpha.sql("UPDATE outbox SET next_at = ?", w.clock.Now().UnixMilli()+time.Hour.Milliseconds()/2)
			alpha.SwitchLANOff()
			testkit.NoError(b, alpha.db.File.QueryRow("PRAGMA wal_checkpoint(TRUNCATE)").Err()) // keep the setup's writes out of the timing
			b.ResetTimer()
			before := processorTime()
			for b.Loop() {
				alpha.send(beta, "one more")
				err := alpha.db.Write(context.Background(), func(t *hostdb.Tx) error {
					d := newDispatcher(alpha.Host)
					d.lastURL = alpha.relayURL()
					due, err := d.relayBatch(t)
					if err == nil && len(due.rows) != 2 {
						return fmt.Errorf("got %d rows; want the first in line and the new one", len(due.rows))
					}
					if err != nil {
						return err
					}
					return postponeMail(t, errLANOff, due.rows...)
				})
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((processorTime()-before).Microseconds())/float64(b.N), "cpu-µs/op")
		})
	}
}

// processorTime returns the CPU time that this process has used. It shows the cost of a row
// without the wait for the disk, which dominates a small write.
func processorTime() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// peakMemory returns a process's peak resident memory, or 0 if the system does not report
// it. It avoids rusage, where a child's peak starts at its parent's.
func peakMemory(pid int) (bytes int64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(status)) {
		if kb, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			n, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(kb), " kB"), 10, 64)
			return n << 10
		}
	}
	return 0
}

// BenchmarkHostMemory measures the peak memory of the real binary as it receives 1,000 or
// 10,000 items that another host has pushed.
func BenchmarkHostMemory(b *testing.B) {
	bin := filepath.Join(b.TempDir(), "agentmbx")
	if out, err := exec.Command("go", "build", "-o", bin, "github.com/agentmbx/agentmbx/cmd/agentmbx").CombinedOutput(); err != nil {
		b.Fatalf("build: %v\n%s", err, out)
	}
	for _, depth := range []int{1000, many} {
		b.Run(fmt.Sprintf("queue%d", depth), func(b *testing.B) {
			limit := int64(0)
			for range b.N {
				b.StopTimer()
				w := newWorld(b, generousLimits)
				w.clock.Set(time.Now()) // the child process uses the real clock
				alpha, beta := w.enrolledPair()
				alpha.tick()
				queueMessages(b, alpha, beta, depth)
				alpha.lanFailedTwice()
				untilDone(alpha)
				w.clock.Set(time.Now())
				cmd := exec.Command(bin, "daemon", "--once", "--no-lan")
				cmd.Env = append(os.Environ(), "MBX_HOME="+beta.opts.Home, "MBX_RELAY_URL="+w.relay.url)
				var out bytes.Buffer
				cmd.Stdout, cmd.Stderr = &out, &out
				b.StartTimer()
				testkit.NoError(b, cmd.Start())
				done := make(chan error, 1)
				go func() { done <- cmd.Wait() }()
				err := error(nil)
				for running := true; running; {
					limit = max(limit, peakMemory(cmd.Process.Pid))
					select {
					case err = <-done:
						running = false
					case <-time.After(5 * time.Millisecond):
					}
				}
				b.StopTimer()
				if err != nil {
					b.Fatalf("daemon --once: %v\n%s", err, out.String())
				}
				if n := beta.inbox(); n != depth {
					b.Fatalf("got %d messages; want %d\n%s", n, depth, out.String())
				}
			}
			b.ReportMetric(float64(limit)/(1<<20), "MiB-peak")
		})
	}
}
