package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const benchWriters = 8

// writeUntilDone simulates hosts that push and pull until ctx ends. It returns the duration of each write.
func writeUntilDone(ctx context.Context, b *testing.B, s *sqlite.Store, first int) (took []time.Duration, n int) {
	var mu sync.Mutex
	var writers sync.WaitGroup
	n = first
	for range benchWriters {
		writers.Go(func() {
			for ctx.Err() == nil {
				mu.Lock()
				it := backuptest.BenchMail(n, n)
				n++
				mu.Unlock()
				began := time.Now()
				err := s.Update(context.Background(), func(tx store.Tx) error {
					if _, err := tx.Insert(it); err != nil {
						return err
					}
					acked, err := tx.Acked(it.Target)
					if err != nil {
						return err
					}
					return tx.Page(it.Target, acked, 1, func(old store.Item) bool {
						_, err = tx.AckThrough(it.Target, old.Seq) // keeps the store's size constant
						return false
					})
				})
				if err != nil {
					b.Error(err)
					return
				}
				mu.Lock()
				took = append(took, time.Since(began))
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	return took, n
}

func p99(took []time.Duration) time.Duration {
	slices.Sort(took)
	return took[len(took)*99/100]
}

// BenchmarkBackupOnline measures how long a backup of a large store takes, and how much it
// slows concurrent writers.
func BenchmarkBackupOnline(b *testing.B) {
	s, n := backuptest.BigStore(b, b.TempDir(), backuptest.BenchMiB())
	f := &Folder{Dir: b.TempDir(), StoreDir: s.Dir(), Key: backuptest.RelayKey, Keep: 1, Log: slog.New(slog.DiscardHandler), Now: time.Now}
	var alone, during []time.Duration
	var backups time.Duration
	count := 0
	for b.Loop() {
		began := time.Now()
		ctx, stop := context.WithCancel(b.Context())
		var err error
		var done sync.WaitGroup
		done.Go(func() {
			defer stop()
			_, err = f.Create(ctx, s, "", nil)
		})
		var took []time.Duration
		took, n = writeUntilDone(ctx, b, s, n)
		done.Wait()
		if err != nil {
			b.Fatal(err)
		}
		backups += time.Since(began)
		during = append(during, took...)
		// Measure the same store for a similar time without a backup, as a baseline.
		b.StopTimer()
		ctx, stop = context.WithTimeout(b.Context(), min(max(time.Since(began), 2*time.Second), 20*time.Second))
		took, n = writeUntilDone(ctx, b, s, n)
		stop()
		alone = append(alone, took...)
		if _, err := f.Prune(b.Context()); err != nil {
			b.Fatal(err)
		}
		count++
		b.StartTimer()
	}
	with, without := p99(during), p99(alone)
	b.ReportMetric(backups.Seconds()/float64(count), "s/backup")
	b.ReportMetric(float64(without.Microseconds())/1000, "p99-alone-ms")
	b.ReportMetric(float64(with.Microseconds())/1000, "p99-during-ms")
	b.ReportMetric(float64(with)/float64(without), "p99-ratio")
	b.ReportMetric(float64(len(during))/backups.Seconds(), "writes/s")
}

// BenchmarkBackupCPU measures the CPU time of a backup of a store that has delivered most of its
// mail. Many of its pages have unused bytes to clear.
func BenchmarkBackupCPU(b *testing.B) {
	s, _ := backuptest.BigStore(b, b.TempDir(), backuptest.BenchMiB())
	testkit.NoError(b, s.Update(b.Context(), func(tx store.Tx) (err error) {
		for queue := range backuptest.BenchQueues {
			target := backuptest.BenchMail(queue, 0).Target
			var seqs []int64
			pageErr := tx.Page(target, 0, 1<<30, func(it store.Item) bool { seqs = append(seqs, it.Seq); return true })
			if acked := len(seqs) * (5 + queue%5) / 10; acked > 0 {
				_, ackErr := tx.AckThrough(target, seqs[acked-1])
				err = errors.Join(err, ackErr)
			}
			err = errors.Join(err, pageErr)
		}
		return err
	}), s.Maintain(b.Context()))
	f := &Folder{Dir: b.TempDir(), StoreDir: s.Dir(), Key: backuptest.RelayKey, Keep: 1, Log: slog.New(slog.DiscardHandler), Now: time.Now}
	cpuTime := func() time.Duration {
		var usage syscall.Rusage
		testkit.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	began := cpuTime()
	for b.Loop() {
		b.SetBytes(testkit.Must(f.Create(b.Context(), s, "", nil)).Bytes)
		testkit.Must(f.Prune(b.Context()))
	}
	b.ReportMetric((cpuTime()-began).Seconds()/float64(b.N), "cpu-s/backup")
}

// BenchmarkBackupVerify measures the time and peak memory of verifying a large backup.
func BenchmarkBackupVerify(b *testing.B) {
	_, file := backuptest.BigBackup(b)
	backuptest.BenchmarkChild(b, "verify and measure", file)
}

// measureChild verifies a file and prints this process's peak memory in KiB.
func measureChild(args []string) error {
	r, err := Verify(context.Background(), args[0], VerifyOptions{Key: backuptest.RelayKey})
	if err != nil || !r.Good {
		return fmt.Errorf("%w: %s", err, r.Fault())
	}
	fmt.Println(backuptest.PeakMemoryKiB())
	return nil
}
