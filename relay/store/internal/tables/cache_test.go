package tables

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// emptyDatabase is a Remote without rows.
type emptyDatabase struct{ Remote }

func (emptyDatabase) Query(list ...Statement) ([][]Row, error) { return make([][]Row, len(list)), nil }

func TestWriterCachesAreBounded(t *testing.T) {
	c := NewRemoteConn(emptyDatabase{})
	c.MakeWriter(new(HostVersion))
	tx := NewTx(c, func() int64 { return 0 }, nil)
	tx.Begin()
	for i := range memoSize + 1 {
		k := storetest.Key(fmt.Sprint(i))
		_, enrolment := tx.Enrolment(k)
		_, denial := tx.Denied(k.Fingerprint(), "", time.UnixMilli(1))
		if _, err := tx.QueueUsage(k); err != nil || !errors.Is(enrolment, store.ErrNotFound) || !errors.Is(denial, store.ErrNotFound) {
			t.Fatal(err, enrolment, denial)
		}
	}
	tx.Committed = true
	tx.Begin()
	if n := max(len(c.hosts.enrolments), len(c.hosts.undenied)); n == 0 || n > memoSize {
		t.Errorf("got %d cached lookups; want 1 to %d", n, memoSize)
	}
	if n := tx.counters.len(); n > maxCachedCounters {
		t.Errorf("got %d counters; want at most %d", n, maxCachedCounters)
	}
}
