package postgres

import (
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func shared(fn func(store.Tx) error) func(store.Tx) error {
	return func(tx store.Tx) error { return fn(tx) }
}

func TestWakeupsReachOtherReplicas(t *testing.T) {
	t.Parallel()
	url := sharedURL(t)
	a, b := join(t, url), join(t, url)
	testkit.WaitUntil(t, "the watcher listens", func() bool { return b.watcher.listening.Load() != *pgbouncer })
	_, before := b.wakeups(bob)
	update(t, a, shared(func(tx store.Tx) error { tx.Wake(bob); return nil }))
	testkit.WaitUntil(t, "bob is woken", func() bool { n, _ := b.wakeups(bob); return n == 1 })
	a.HostVersion()
	if own, _ := a.wakeups(bob); own != 0 {
		t.Errorf("the writer got %d of its own wake-ups; want none", own)
	}
	if others, all := b.wakeups(alice); others != 0 || all != before {
		t.Errorf("got %d wake-ups of alice and %d of all; want none", others, all-before)
	}
	update(t, a, shared(func(tx store.Tx) error { // too many for a notification
		for i := range 2 * notifiedHosts {
			tx.Wake(storetest.Key(fmt.Sprint(i)))
		}
		return nil
	}))
	testkit.WaitUntil(t, "many hosts are woken", func() bool { n, _ := b.wakeups(storetest.Key("0")); return n == 1 })
	if n, _ := b.wakeups(bob); n != 1 {
		t.Errorf("bob was woken %d times after the ring was read; want once", n)
	}
	update(t, a, shared(func(tx store.Tx) error { tx.Wake(bob); tx.WakeAll(); return nil }))
	testkit.WaitUntil(t, "all hosts are woken", func() bool { _, all := b.wakeups(bob); return all == before+1 })

	// A replica that is a whole ring behind cannot know which hosts it missed.
	update(t, a, func(x store.Tx) error { x.(*tx).state.commits += ringSize; return push("m")(x) })
	testkit.WaitUntil(t, "all hosts are woken after a gap", func() bool { _, all := b.wakeups(bob); return all == before+2 })
}

func TestHostVersionIsCurrent(t *testing.T) {
	t.Parallel()
	url := sharedURL(t)
	a, b := open(t, url), join(t, url)
	if _, stable := a.HostVersion(); stable {
		t.Error("a store that has not joined reports a stable version")
	}
	for i := range 20 {
		before, _ := b.HostVersion()
		update(t, a, push(fmt.Sprint(i)))
		if after, stable := b.HostVersion(); after != before || !stable {
			t.Fatalf("a push changed the version (stable: %v)", stable)
		}
		update(t, a, func(tx store.Tx) error { return tx.AddDenial(store.Denial{HostFP: "fp", AddedAt: time.Now()}) })
		if after, _ := b.HostVersion(); after == before {
			t.Fatal("a denial did not change the version")
		}
	}
}

func TestTermFencesWrites(t *testing.T) {
	t.Parallel()
	url := sharedURL(t)
	a, b := open(t, url), open(t, url)
	lease := store.Lease{Holder: "a", Term: 1, Expires: time.UnixMilli(5000).UTC()}
	update(t, a, shared(func(tx store.Tx) error { return tx.SetLease(lease) }))
	leading := store.WithTerm(t.Context(), 1)
	if err := a.Update(leading, push("leading")); err != nil {
		t.Fatal(err)
	}
	if got := view(t, b, func(r store.Reader) (store.Lease, error) { return r.Lease() }); got != lease {
		t.Errorf("got %+v; want %+v", got, lease)
	}
	update(t, b, shared(func(tx store.Tx) error { return tx.SetLease(store.Lease{Holder: "b", Term: 2}) }))
	if err := a.Update(leading, push("deposed")); !errors.Is(err, store.ErrNotLeader) || len(queued(t, b)) != 1 {
		t.Errorf("got %v and items %q; want ErrNotLeader and one item", err, queued(t, b))
	}
}

func TestEntries(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	entry := func(key string, expires int64) store.Entry {
		return store.Entry{Kind: "k", Key: key, Value: []byte(key), Expires: time.UnixMilli(expires).UTC()}
	}
	update(t, s, shared(func(tx store.Tx) error {
		for _, e := range []store.Entry{entry("a", 9), entry("a", 1), entry("b", 2), entry("c", 3), entry("d", 4), entry("e", 5), {Kind: "other"}} {
			if err := tx.PutEntry(e); err != nil {
				return err
			}
		}
		if n, err := tx.PruneEntries("k", time.UnixMilli(4), 2); n != 2 || err != nil {
			t.Errorf("PruneEntries: got %d, %v; want 2", n, err)
		}
		return tx.RemoveEntry("k", "e")
	}))
	list := view(t, s, func(r store.Reader) ([]store.Entry, error) {
		if _, err := r.Entry("k", "a"); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("a pruned entry: got %v; want ErrNotFound", err)
		}
		return r.Entries("k", "", 10)
	})
	if want := []store.Entry{entry("c", 3), entry("d", 4)}; !reflect.DeepEqual(list, want) {
		t.Errorf("got %v; want %v", list, want)
	}
}

func TestScanItemsFindsDamage(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	update(t, s, func(x store.Tx) error {
		for i := range scanRows + 2 {
			if _, err := x.Insert(storetest.Mail(bob, alice, fmt.Sprint(i+1), 10)); err != nil {
				return err
			}
		}
		return errors.Join(x.(*tx).conn.Send("UPDATE items SET wire = 'other text' WHERE seq IN (1, 501)"), x.Hold(bob, 1, time.Now(), "operator", ""))
	})
	var found []string
	if err := s.ScanItems(t.Context(), func(it store.Item) error {
		found = append(found, fmt.Sprint(it.ID, " ", it.Held))
		return s.Update(t.Context(), func(x store.Tx) error { _, err := x.QuarantineDamaged(it, time.Now()); return err })
	}); err != nil || !reflect.DeepEqual(found, []string{"501 false", "1 true"}) {
		t.Errorf("got %q, %v; want the queued and the held item", found, err)
	}
	if err := s.Check(t.Context()); err != nil {
		t.Errorf("after the quarantine: %v", err)
	}
	update(t, s, func(x store.Tx) error { return x.(*tx).conn.Send("UPDATE shares SET items = items + 1") })
	if err := s.Check(t.Context()); err == nil {
		t.Error("Check accepts a wrong counter")
	}
}
