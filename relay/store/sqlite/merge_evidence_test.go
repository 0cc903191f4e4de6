package sqlite

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// putEvent adds an event if it is missing, and moves it to state. An empty state leaves it
// unclaimed.
func putEvent(about, state string, at time.Time) storeChange {
	return func(tx store.Tx) error {
		list, err := eventsIn(tx)
		i := slices.IndexFunc(list, func(e store.Evidence) bool { return e.Aggregate == about })
		if i < 0 && err == nil {
			if err = tx.AddEvidence(event(about, early)); err == nil {
				list, err = eventsIn(tx)
				i = slices.IndexFunc(list, func(e store.Evidence) bool { return e.Aggregate == about })
			}
		}
		if err != nil || state == "" {
			return err
		}
		return tx.MoveEvidence(withState(list[i], state, at))
	}
}

// eventsIn lists the undelivered events.
func eventsIn(r store.Reader) ([]store.Evidence, error) {
	due, err := r.DueEvidence(restoreTime, 1000)
	stale, err2 := r.StaleEvidence(restoreTime.Add(time.Hour), 1000)
	poison, err3 := r.PoisonEvidence(0, 1000)
	return slices.Concat(due, stale, poison), errors.Join(err, err2, err3)
}

// wantEvents checks the undelivered events and the number of delivered ones.
func wantEvents(t *testing.T, s *Store, delivered int64, want ...string) {
	t.Helper()
	var got []string
	mustView(t, s, func(r store.Reader) error {
		list, err := eventsIn(r)
		ids := map[int64]bool{}
		for _, e := range list {
			got = append(got, fmt.Sprintf("%s %s %d", e.Aggregate, e.State, e.Attempts))
			ids[e.ID] = true
		}
		counts, err2 := r.EvidenceCounts()
		if n := counts.ByState[store.EvidenceDelivered]; n != delivered || len(ids) != len(list) {
			t.Errorf("got %d delivered, %d numbers of %d events; want %d, and one for each", n, len(ids), len(list), delivered)
		}
		return errors.Join(err, err2)
	})
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

// A copy, even a redacted one, keeps undelivered events in their current state. The source
// store does not change.
func TestCopyOmitsDeliveredEvidence(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolThreeHosts, putEvent("a", "", early), putEvent("b", store.EvidenceInFlight, early), putEvent("c", store.EvidenceFailed, early), putEvent("d", store.EvidencePoison, early),
		putEvent("e", store.EvidenceDelivered, early), putEvent("f", store.EvidencePending, early))
	left := []string{"a pending 0", "b in_flight 1", "c failed 1", "d poison 1", "f pending 1"}
	for _, redact := range []bool{false, true} {
		path := mustCopy(t, s, CopyOptions{Redact: redact})
		if err := openFile(t, path).Check(t.Context()); err != nil {
			t.Errorf("redact %v: check: %v", redact, err)
		}
		copied, _ := mustRenew(t, path, "", RestoreOptions{})
		wantEvents(t, copied, 0, left...)
	}
	wantEvents(t, s, 1, left...)
}

// After a restore, delivered events are not projected again, and poison events still wait
// for the operator.
func TestMergeEvidence(t *testing.T) {
	t.Parallel()
	const failed, poison, delivered = store.EvidenceFailed, store.EvidencePoison, store.EvidenceDelivered
	before := inSequence(enrolThreeHosts, appendLog("backup", "{}", early), putEvent("a", "", early), putEvent("b", "", early), putEvent("c", failed, early), putEvent("d", poison, early), putEvent("e", delivered, early))
	pruned := func(tx store.Tx) error { _, err := tx.PruneEvidence(restoreTime, 1000); return err }
	for _, c := range []struct {
		name    string
		after   storeChange
		current func(t *testing.T, current string) string // nil uses the store that the backup came from
		want    []string
		merged  int
	}{
		{name: "as it was", want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}, merged: 4},
		{name: "delivered since", after: inSequence(putEvent("a", delivered, late), putEvent("c", delivered, late), putEvent("d", delivered, late)), want: []string{"b pending 0"}, merged: 1},
		{name: "delivered and pruned since", after: inSequence(putEvent("a", delivered, late), putEvent("c", delivered, late), pruned), want: []string{"b pending 0", "d poison 1"}, merged: 2},
		{name: "poison since, and new", after: inSequence(putEvent("b", poison, late), putEvent("c", poison, late), putEvent("f", "", late), putEvent("g", poison, late)),
			want: []string{"a pending 0", "b poison 1", "c poison 2", "d poison 1", "f pending 0", "g poison 1"}, merged: 6},
		{name: "over another store", current: func(t *testing.T, _ string) string {
			return unrelatedStore(t, late, inSequence(putEvent("its own", poison, late), putEvent("its new", "", late)))
		}, want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1", "its new pending 0", "its own poison 1"}, merged: 2},
		{name: "over no store", current: func(*testing.T, string) string { return "" }, want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}},
		{name: "over a store of schema 5", current: func(t *testing.T, _ string) string { return modifiedDump(t, "testdata/schema_005.sql") },
			want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, before, c.after)
			if c.current != nil {
				current = c.current(t, current)
			}
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			wantEvents(t, s, 0, c.want...)
			if done.Evidence != c.merged {
				t.Errorf("merged: got %d; want %d", done.Evidence, c.merged)
			}
		})
	}
}

// Events about a host that only the replaced store knew are fenced by the relay's key.
// Otherwise the host would count as deleted until it enrols again. Revoked hosts stay
// deleted.
func TestMergeEvidenceOfUnknownHosts(t *testing.T) {
	t.Parallel()
	about := func(labels ...string) storeChange {
		return func(tx store.Tx) error {
			in, err := tx.Info()
			for _, l := range labels {
				e := event(l, late)
				e.ResourceID = key(l).String()
				if l == "relay" {
					e.ResourceID = in.RelayKey.String()
				}
				err = errors.Join(err, tx.AddEvidence(e))
			}
			return err
		}
	}
	copied, current := backupAndStore(t, inSequence(enrolHost("there"), enrolHost("moved"), enrolHost("gone"), appendLog("backup", "{}", early)),
		inSequence(rotateKey("moved", "moved 2", late), revokeHost("gone", late), enrolHost("new"), enrolHost("new, moved"), rotateKey("new, moved", "new, moved 2", late), enrolHost("new, gone"), revokeHost("new, gone", late),
			about("there", "moved", "moved 2", "gone", "new", "new, moved", "new, moved 2", "new, gone", "relay")))
	s, _ := mustRenew(t, copied, current, RestoreOptions{})
	mustView(t, s, func(r store.Reader) error {
		in, err := r.Info()
		list, err2 := eventsIn(r)
		for _, e := range list {
			want := key(e.Aggregate)
			switch e.Aggregate {
			case "new", "new, moved", "new, moved 2", "relay":
				want = in.RelayKey
			}
			if e.ResourceID != want.String() {
				t.Errorf("%s: got the fence %s; want %s", e.Aggregate, e.ResourceID, want)
			}
		}
		if len(list) != 9 {
			t.Errorf("got %d events; want 9", len(list))
		}
		return errors.Join(err, err2)
	})
}

// A backup whose schema has no evidence gets all that of the replaced store.
func TestMergeEvidenceIntoAnOlderBackup(t *testing.T) {
	t.Parallel()
	current := unrelatedStore(t, late, inSequence(putEvent("a", "", late), putEvent("b", store.EvidencePoison, late)))
	for _, dump := range releasedSchemas(t) {
		s, _ := mustRenew(t, modifiedDump(t, dump), current, RestoreOptions{})
		wantEvents(t, s, 0, "a pending 0", "b poison 1")
	}
}

// Restoring the store that an earlier restore replaced takes each event's state from the
// current store, including the event that records the first restore.
func TestMergeEvidenceOnRollback(t *testing.T) {
	t.Parallel()
	copied, old := backupAndStore(t, inSequence(enrolThreeHosts, appendLog("backup", "{}", early)), inSequence(putEvent("a", "", late), putEvent("b", "", late), putEvent("c", store.EvidenceDelivered, late)))
	s, _ := mustRenew(t, copied, old, RestoreOptions{Evidence: func(_ wire.PublicKey, done MergeResult) (store.Evidence, error) {
		return event(fmt.Sprintf("the restore of %d", done.Evidence), restoreTime), nil
	}})
	wantEvents(t, s, 0, "a pending 0", "b pending 0", "the restore of 2 pending 0")
	applyChanges(t, s, putEvent("a", store.EvidenceDelivered, restoreTime), putEvent("b", store.EvidencePoison, restoreTime))
	checkedClose(t, s)
	for _, lost := range []bool{false, true} {
		path, current := filepath.Join(t.TempDir(), "back.db"), checkpointedFile(t, s.dir)
		writeFile(t, path, readFile(t, old))
		if lost {
			current = ""
		}
		back, _ := mustRenew(t, path, current, RestoreOptions{Epoch: "back"})
		if lost { // every event is projected again, because a sink ignores duplicates
			wantEvents(t, back, 0, "a pending 0", "b pending 0")
			continue
		}
		wantEvents(t, back, 0, "b poison 1", "the restore of 2 pending 0")
	}
}
