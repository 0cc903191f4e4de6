package sqlite

//test:file race

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

//test:gate
func TestContract(t *testing.T) {
	t.Parallel()
	storetest.Run(t, func(t *testing.T, c storetest.Config) func() (store.Store, error) {
		o := Options{Dir: t.TempDir(), Key: c.Key, Now: c.Now, SeqNow: c.SeqFloor, Free: ampleDisk}
		return func() (store.Store, error) { return openQuickly(t, o) }
	})
}

// ampleDisk reports plenty of free space, but a small total size to keep the reserve small.
func ampleDisk(string) (free, size int64, err error) { return 1 << 40, 1 << 20, nil }
