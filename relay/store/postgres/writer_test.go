package postgres

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func currentSetting(t *testing.T, x store.Tx, name string) (value string) {
	if _, err := x.(*tx).conn.One(func(r tables.Row) { value = r.Text(0) }, "SELECT current_setting(?)", name); err != nil {
		t.Error(err)
	}
	return value
}

// A host that acks what it has pulled must never lose an item that committed later with a
// lower seq.
func TestAcksNeverRemoveUnseenItems(t *testing.T) {
	t.Parallel()
	const senders, each = 9, 40
	url := sharedURL(t)
	stores := []*Store{open(t, url), open(t, url), open(t, url)}
	var pushes sync.WaitGroup
	defer pushes.Wait()
	for i := range senders {
		pushes.Go(func() {
			for n := range each {
				if err := stores[i%3].Update(t.Context(), push(fmt.Sprint(i, "-", n))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	pulled := map[string]int{}
	testkit.WaitUntil(t, "all items arrive", func() bool {
		var last, seen int64
		view(t, stores[len(pulled)%3], func(r store.Reader) (bool, error) {
			return true, r.Page(bob, 0, 1000, func(it store.Item) bool { pulled[it.ID]++; last, seen = it.Seq, seen+1; return true })
		})
		ctx := store.WithPrefetch(t.Context(), func(r store.Reader) { r.PrefetchAck(bob, last) })
		var deleted int64
		err := stores[0].Update(ctx, func(tx store.Tx) (err error) { deleted, err = tx.AckThrough(bob, last); return err })
		if err != nil || deleted != seen {
			t.Fatalf("an ack of %d items removed %d: %v", seen, deleted, err)
		}
		return len(pulled) == senders*each
	})
	if err := stores[1].Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestFailingCallsDoNotAffectTheirGroup(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	errOwn := errors.New("the call's own error")
	group := []*call{
		{fn: push("a")},
		{fn: func(tx store.Tx) error { return errors.Join(push("undone")(tx), errOwn) }},
		{fn: push("a")}, // fails only when its insert is sent
		{fn: func(tx store.Tx) error { _ = push("panicked")(tx); panic("test") }},
		{fn: func(tx store.Tx) error { _ = tx.SetState("s", []byte("not JSON")); return nil }},
		{fn: push("b")},
	}
	w := newWriter(s, func() int64 { return 0 })
	defer w.session.rollback()
	_ = w.runInNewTx(group)
	for i, c := range group {
		if wantErr := i != 0 && i != 5; (c.err != nil) != wantErr || isOutage(c.err) || errors.Is(c.err, errOwn) != (i == 1) {
			t.Errorf("call %d: got %v", i, c.err)
		}
	}
	if got := queued(t, s); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("got %q; want a and b", got)
	}
	if err := s.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestLargeGroupsAreSplit(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	var group []*call
	for i := range 5 {
		group = append(group, &call{fn: func(tx store.Tx) error {
			_, err := tx.Insert(storetest.Mail(bob, alice, fmt.Sprint(i), groupBytes/2))
			return err
		}})
	}
	w := newWriter(s, func() int64 { return 0 })
	defer w.session.rollback()
	queued(t, s)
	before := s.seenCommits.Load()
	if err := w.runInNewTx(group); err != nil || s.seenCommits.Load()-before != 3 || len(queued(t, s)) != 5 {
		t.Errorf("got %v, %d commits and items %q; want 3 commits and 5 items", err, s.seenCommits.Load()-before, queued(t, s))
	}
}

func TestLongPagesAndLists(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	const count = 3*firstFetch + 1
	update(t, s, func(tx store.Tx) error {
		for i := range count {
			if _, err := tx.Insert(storetest.Mail(bob, alice, fmt.Sprint(i), 40<<10)); err != nil {
				return err
			}
		}
		return nil
	})
	view(t, s, func(r store.Reader) (bool, error) {
		var paged, listed int64
		err := errors.Join(
			r.Page(bob, 0, count-1, func(it store.Item) bool { paged++; return it.Seq == paged && it.Intact() }),
			r.Items(store.ItemMark{}, func(it store.Item) bool { listed++; return it.Seq == listed }))
		if paged != count-1 || listed != count {
			t.Errorf("got %d items in the page and %d in the list; want %d and %d", paged, listed, count-1, count)
		}
		return true, err
	})
}

// step is a random write, and the lookups that precede it in a prefetch.
type step struct {
	reads  func(store.Reader)
	lookUp func(store.Reader) string
	do     func(store.Tx) (int64, error)
}

func randomStep(rnd *rand.Rand, keys []wire.PublicKey, ids []string) step {
	a, b, id := keys[rnd.IntN(len(keys))], keys[rnd.IntN(len(keys))], ids[rnd.IntN(len(ids))]
	seq, at := rnd.Int64N(8), time.UnixMilli(1e12).UTC()
	// lookUp describes what a push, a rotation and a sender list read.
	lookUp := func(r store.Reader) string {
		var out strings.Builder
		note := func(results ...any) { fmt.Fprintln(&out, results...) }
		note(r.Dedup(b, id, a))
		note(r.WasAcked(store.DedupKey{Sender: b, ItemID: id, Target: a}))
		note(r.ShareUsage(a, b))
		note(r.FormerShareUsage(a, b))
		note(r.RotatedFrom(a, 9))
		note(r.RotatedTo(a, 9))
		note(r.Accepts(a, b))
		note(r.State(id))
		return out.String()
	}
	reads := func(r store.Reader) {
		lookUp(r)
		r.PrefetchAck(a, seq)
	}
	insert := func(tx store.Tx) (int64, error) {
		if d, err := tx.Dedup(b, id, a); !errors.Is(err, store.ErrNotFound) {
			return d.Seq, err
		}
		return tx.Insert(storetest.Mail(a, b, id, 10))
	}
	ack := func(tx store.Tx) (int64, error) {
		if head, err := tx.Head(a); err != nil || seq > head {
			return 0, err
		}
		deleted, err := tx.AckThrough(a, seq)
		through, _ := tx.Acked(a)
		return 100*through + deleted, err
	}
	writes := []func(store.Tx) (int64, error){
		insert, insert, insert, insert, insert, insert, ack, ack,
		func(tx store.Tx) (int64, error) { return 0, tx.SetState(id, fmt.Append(nil, seq)) },
		func(tx store.Tx) (int64, error) {
			return 0, tx.PutSenderList(store.SenderList{Target: a, Senders: []wire.PublicKey{b}, IAT: at, Record: []byte("{}"), Sig: "sig"})
		},
		func(tx store.Tx) (int64, error) { return 0, tx.Hold(a, seq, at, "operator", "") },
		func(tx store.Tx) (int64, error) { return tx.Release(a, seq) },
		func(tx store.Tx) (int64, error) { return 0, tx.Drop(store.Item{Target: a, Seq: seq}) },
		func(tx store.Tx) (int64, error) {
			return tx.Forget([]store.DedupKey{{Sender: b, ItemID: id, Target: a}}, at.AddDate(99, 0, 0))
		},
		func(tx store.Tx) (int64, error) {
			return 0, tx.ForgetAcked(store.DedupKey{Sender: b, ItemID: id, Target: a})
		},
		func(tx store.Tx) (int64, error) {
			from, _ := tx.Enrolment(a)
			if to, _ := tx.Enrolment(b); a == b || !from.Live() || !to.Live() {
				return 0, nil
			}
			return tx.Rotate(store.Rotation{Old: a, New: b, Record: []byte("{}"), At: at})
		},
	}
	return step{reads, lookUp, writes[rnd.IntN(len(writes))]}
}

// Prefetched rows must stay correct through every write that follows them.
//
//test:slow
func TestPrefetchedWritesAgreeWithSQLite(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(storetest.Seed(t), 0))
	url := sharedURL(t)
	remote := &pair{Store: open(t, url), other: open(t, url)}
	local, err := testdb.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: storetest.RelayKey, SeqNow: func() int64 { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	for round := range 15 {
		scope := storetest.Scope{Hosts: map[string]wire.PublicKey{}, Items: []string{"1", "2", "3", "4", "5"}, Accounts: []string{"acme"}}
		var keys []wire.PublicKey
		for i := range 3 {
			name := fmt.Sprint("h", round, "-", i)
			keys, scope.Hosts[name] = append(keys, storetest.Key(name)), storetest.Key(name)
			for _, s := range []store.Store{local, remote} {
				update(t, s, func(tx store.Tx) error {
					return tx.PutEnrolment(store.Enrolment{Key: keys[i], Name: name, Account: "acme", EnrolledAt: time.UnixMilli(1)})
				})
			}
		}
		for range 5 {
			steps := make([]step, 12)
			for i := range steps {
				steps[i] = randomStep(rnd, keys, scope.Items)
			}
			ctx := store.WithPrefetch(t.Context(), func(r store.Reader) {
				for _, s := range steps {
					s.reads(r)
				}
			})
			run := func(s store.Store) (results string) {
				if err := s.Update(ctx, func(tx store.Tx) error {
					results = ""
					for _, step := range steps {
						results += fmt.Sprintln(step.do(tx)) + step.lookUp(tx)
					}
					return nil
				}); err != nil {
					t.Fatal(err)
				}
				return results + view(t, s, func(r store.Reader) (string, error) { return storetest.Facts(r, scope) })
			}
			if got, want := run(remote), run(local); got != want {
				t.Fatalf("round %d: %s", round, storetest.FirstDifference(got, want))
			}
		}
	}
	if err := remote.Check(t.Context()); err != nil {
		t.Error(err)
	}
}
