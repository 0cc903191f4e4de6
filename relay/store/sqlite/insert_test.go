package sqlite

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

func insertMail(id string, size int) func(store.Tx) error {
	return func(tx store.Tx) error {
		_, err := tx.Insert(storetest.Mail(key("t"), key("s"), id, size))
		return err
	}
}

// Counts up to two full buffers are stored whole, with a dedup row for each item.
// Large items bypass the buffer, and the caller overwrites its slice after each insert.
func TestBufferedInsertsAreStored(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	const full = tables.BufferedRows
	for _, n := range []int{1, 2, 3, 40, 41, 42, 41 + full - 1, 41 + full, 41 + 2*full + 1} {
		target := key(fmt.Sprint("t", n))
		mail := func(i int) store.Item {
			size := 100 + i
			if i == 40 {
				size = tables.BufferedBytes
			}
			return storetest.Mail(target, key("s"), fmt.Sprint("id", i), size)
		}
		err := s.serveAll(func(tx store.Tx) error {
			for i := range n {
				it := mail(i)
				seq, err := tx.Insert(it)
				if err != nil {
					return err
				}
				clear(it.Wire)
				if d, err := tx.Dedup(it.Sender, it.ID, target); err != nil || d.Seq != seq || d.Hash != it.Hash || !d.AcceptedAt.Equal(it.AcceptedAt) {
					return fmt.Errorf("dedup of item %d in its transaction: %+v, %w", i, d, err)
				}
			}
			return nil
		})[0]
		got := 0
		err = errors.Join(err, s.View(t.Context(), func(v store.Reader) error {
			return v.Page(target, 0, 2*n, func(it store.Item) bool {
				want := mail(got)
				got++
				d, err := v.Dedup(want.Sender, want.ID, target)
				return err == nil && d.Seq == it.Seq && it.ID == want.ID && bytes.Equal(it.Wire, want.Wire)
			})
		}))
		if err != nil || got != n {
			t.Fatalf("%d items: the page ended at item %d, %v", n, got, err)
		}
	}
}

func TestACallSeesTheBufferedItemsOfItsGroup(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	var acked int64
	errs := s.serveAll(insertMail("a", 100), insertMail("b", 100), func(tx store.Tx) error {
		head, err := tx.Head(key("t"))
		if err == nil {
			acked, err = tx.AckThrough(key("t"), head)
		}
		return err
	}, insertMail("c", 100))
	if got := queued(t, s, "t"); errors.Join(errs...) != nil || acked != 2 || !slices.Equal(got, []string{"c"}) {
		t.Errorf("got %v, %d acked, queue %v; want 2 acked and c queued", errs, acked, got)
	}
}

func TestABadBufferedItemFailsOnlyItsCall(t *testing.T) {
	t.Parallel()
	read := func(tx store.Tx) error { return tx.Page(key("t"), 0, 1, func(store.Item) bool { return true }) }
	for name, next := range map[string]func(store.Tx) error{"at the commit": func(store.Tx) error { return nil }, "in a later call": read} {
		s := openWithoutWriter(t, testOptions(t.TempDir()))
		errs := s.serveAll(insertMail("a", 100), insertMail("a", 100), next, insertMail("b", 100))
		if errs[1] == nil || errors.Join(errs[0], errs[2], errs[3]) != nil {
			t.Errorf("%s: got %v; want only the duplicate to fail", name, errs)
		}
		if got := queued(t, s, "t"); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("%s: queue %v; want a and b", name, got)
		}
	}
}

func TestBufferedItemsEndWithARollback(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	failed := s.serveAll(func(tx store.Tx) error { return errors.Join(insertMail("a", 100)(tx), errOwn) })[0]
	err := s.serveAll(insertMail("b", 100))[0]
	if got := queued(t, s, "t"); !errors.Is(failed, errOwn) || err != nil || !slices.Equal(got, []string{"b"}) {
		t.Errorf("got %v, %v and queue %v; want only b", failed, err, got)
	}
}

func TestLargeCommitIsCheckpointedInTheBackground(t *testing.T) {
	t.Parallel()
	for free, want := range map[int64]bool{4 * ampleSpace: true, ampleSpace / 2: false} {
		o := testOptions(t.TempDir())
		o.Free = func(string) (int64, int64, error) { return free, 8 * ampleSpace, nil }
		s, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		err = s.Update(t.Context(), insertMail("a", 2*largeCommit))
		// The writer has started the checkpoint when it takes the next call.
		err = errors.Join(err, s.Update(t.Context(), func(tx store.Tx) error { return tx.SetHeartbeat(time.Unix(1, 0)) }))
		s.writer.checkpointer.running.Lock()
		size := dbfile.Size(s.path)
		s.writer.checkpointer.running.Unlock()
		if err != nil || size > 2*largeCommit != want {
			t.Errorf("%d bytes free: the database has %d bytes, %v; want a checkpoint: %v", free, size, err, want)
		}
		checkedClose(t, s)
	}
}

func TestRolledBackMailKeepsTheHostVersion(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	s.writer.conn.MakeWriter(&s.hostVersion)
	before, _ := s.HostVersion()
	err := s.serveAll(func(tx store.Tx) error { return errors.Join(insertMail("a", 100)(tx), errOwn) })[0]
	if after, stable := s.HostVersion(); !errors.Is(err, errOwn) || after != before || !stable {
		t.Errorf("got %v and version %d (stable: %v); want the call's error and version %d", err, after, stable, before)
	}
}
