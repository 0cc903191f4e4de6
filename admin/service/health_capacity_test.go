package service

import (
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// On a device of any size, the low-disk alert starts while there is still twice the free
// space at which the store refuses new mail.
func TestDiskIsLowBeforeItIsFull(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{20 << 20, 300 << 20, 5 << 30, 2 << 40} {
		refusedAt := freeSpaceAtRefusal(t, size)
		if !isDiskLow(store.Size{Free: 2 * refusedAt, Disk: size}) {
			t.Errorf("a disk of %d MiB refuses mail at %d MiB: got no alert at twice that", size>>20, refusedAt>>20)
		}
		if isDiskLow(store.Size{Free: size / 4, Disk: size}) {
			t.Errorf("a quarter of %d MiB: got low", size>>20)
		}
	}
}

// freeSpaceAtRefusal shrinks a store's free space until it refuses new mail, and returns
// a value just below that point.
func freeSpaceAtRefusal(t *testing.T, size int64) int64 {
	t.Helper()
	var free atomic.Int64
	free.Store(size)
	st, err := sqlite.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: wire.PublicKey{1},
		Free: func(string) (int64, int64, error) { return free.Load(), size, nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	}()
	for step, left := min(size, 1<<30)/500, min(size, 1<<30); left > 0; left -= step {
		free.Store(left)
		if err := st.Update(t.Context(), func(store.Tx) error { return nil }); err != nil {
			t.Fatal(err)
		}
		size, err := st.Size(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if size.Low {
			return left - step
		}
	}
	t.Fatalf("a disk of %d MiB: the store never refused new mail", size>>20)
	return 0
}
