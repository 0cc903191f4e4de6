package admintest

import (
	"context"
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func smallDisk(string) (free, size int64, err error) { return 40 << 20, 40 << 20, nil }

// OpenSQLite opens a store, in a new folder unless o.Dir is set. The end of a test checks
// and closes the store, if it is still open. A benchmark gets the real disk's reserve, and
// no check, because its store may be very large.
func OpenSQLite(t testing.TB, o sqlite.Options) *sqlite.Store {
	t.Helper()
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	open := testdb.Open
	_, isBenchmark := t.(*testing.B)
	if isBenchmark {
		open = sqlite.Open
	}
	st, err := open(t.Context(), o)
	testkit.Succeeds(t, "open the store", err)
	t.Cleanup(func() {
		var checkErr error
		if !isBenchmark {
			checkErr = st.Check(context.Background())
		}
		for _, err := range []error{checkErr, st.Close()} {
			if err != nil && !errors.Is(err, store.ErrClosed) {
				t.Errorf("check and close the store: %v", err)
			}
		}
	})
	return st
}

// Update runs fn in a transaction of the rig's store, and ends the test if that fails.
func (r *Rig) Update(fn func(tx store.Tx) error) {
	r.T.Helper()
	testkit.NoError(r.T, r.Store.Update(r.T.Context(), fn))
}
