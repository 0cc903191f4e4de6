package backuptest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	benchItem   = 3700 // bytes; two fit in a page
	BenchQueues = 500
)

// BenchMail returns an item with a unique ID and body.
func BenchMail(queue, n int) store.Item {
	body := bytes.Repeat([]byte(fmt.Sprintf("%08d ", n)), benchItem/9+1)[:benchItem]
	return store.Item{Target: Key(fmt.Sprint("queue ", queue%BenchQueues)).Public(), Kind: store.KindEnvelope, ID: fmt.Sprint("bench-", n),
		Sender: Key("alpha").Public(), SenderHost: "alpha", Hash: wire.Hash(body), AcceptedAt: Day0, ExpiresAt: Day0.AddDate(0, 0, 14), Wire: body}
}

// BigStore returns a store of about mib MiB and its number of items.
func BigStore(b *testing.B, dir string, mib int) (s *sqlite.Store, n int) {
	b.Helper()
	s, err := sqlite.Open(b.Context(), sqlite.Options{Dir: dir, Key: RelayKey})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = s.Close() })
	for total := mib << 20 / 8192 * 2; n < total; {
		first := n
		if err := s.Update(b.Context(), func(tx store.Tx) error {
			for n = first; n < min(first+1000, total); n++ {
				if _, err := tx.Insert(BenchMail(n, n)); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			b.Fatal(err)
		}
	}
	return s, n
}

// BigBackup returns the folder of a large, closed store and the path of a backup of it.
func BigBackup(b *testing.B) (dir, file string) {
	dir, file = b.TempDir(), filepath.Join(b.TempDir(), "big.db")
	s, _ := BigStore(b, dir, BenchMiB())
	if err := errors.Join(s.Copy(b.Context(), file, sqlite.CopyOptions{}), s.Close()); err != nil {
		b.Fatal(err)
	}
	st, err := os.Stat(file)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(st.Size())
	return dir, file
}

// BenchmarkChild runs a child process in each iteration and reports its peak memory.
func BenchmarkChild(b *testing.B, args ...string) {
	peak := 0
	for b.Loop() {
		lines, _ := StartChild(b, args...).Wait()
		peak = max(peak, testkit.Must(strconv.Atoi(lines[0])))
	}
	b.ReportMetric(float64(peak)/1024, "peak-RSS-MiB")
}

// BenchMiB returns the size of a benchmark's store.
func BenchMiB() int { return positiveEnv("MBX_BENCH_MIB", 64) }

// PeakMemoryKiB returns this process's peak resident memory, or 0 if the system does not
// report it. Only Linux does.
func PeakMemoryKiB() int {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(status)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "VmHWM:" {
			return testkit.Must(strconv.Atoi(fields[1]))
		}
	}
	return 0
}
