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

// happened is an event of the relay's own about something, brought to a state; of no
// state it is one that nobody has claimed.
func happened(about, state string, at time.Time) story {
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
		return tx.MoveEvidence(moved(list[i], state, at))
	}
}

// eventsIn lists all that is not delivered.
func eventsIn(r store.Reader) ([]store.Evidence, error) {
	due, err := r.DueEvidence(restored, 1000)
	stale, err2 := r.StaleEvidence(restored.Add(time.Hour), 1000)
	poison, err3 := r.PoisonEvidence(0, 1000)
	return slices.Concat(due, stale, poison), errors.Join(err, err2, err3)
}

// wantEvents compares what is not delivered, and how many events are.
func wantEvents(t *testing.T, s *Store, delivered int64, want ...string) {
	t.Helper()
	var got []string
	looks(t, s, func(r store.Reader) error {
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

// A copy keeps what was not delivered, as it stands, also one without alerts. Nothing
// changes in the store that is copied.
func TestACopyLeavesOutWhatWasDelivered(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	tell(t, s, hosts, happened("a", "", early), happened("b", store.EvidenceInFlight, early), happened("c", store.EvidenceFailed, early), happened("d", store.EvidencePoison, early),
		happened("e", store.EvidenceDelivered, early), happened("f", store.EvidencePending, early))
	left := []string{"a pending 0", "b in_flight 1", "c failed 1", "d poison 1", "f pending 1"}
	for _, redact := range []bool{false, true} {
		path := mustCopy(t, s, CopyOptions{Redact: redact})
		if err := openFile(t, path).Check(t.Context()); err != nil {
			t.Errorf("redact %v: check: %v", redact, err)
		}
		copied, _ := renewed(t, path, "", Renewal{})
		wantEvents(t, copied, 0, left...)
	}
	wantEvents(t, s, 1, left...)
}

// What was delivered is not projected again after a restore, and what waited for a
// person still does.
func TestCarryEvidence(t *testing.T) {
	t.Parallel()
	const failed, poison, delivered = store.EvidenceFailed, store.EvidencePoison, store.EvidenceDelivered
	before := all(hosts, logged("backup", "{}", early), happened("a", "", early), happened("b", "", early), happened("c", failed, early), happened("d", poison, early), happened("e", delivered, early))
	pruned := func(tx store.Tx) error { _, err := tx.PruneEvidence(restored, 1000); return err }
	for _, c := range []struct {
		name    string
		after   story
		current func(t *testing.T, current string) string // nil: the store that went on
		want    []string
		carried int
	}{
		{name: "as it was", want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}, carried: 4},
		{name: "delivered since", after: all(happened("a", delivered, late), happened("c", delivered, late), happened("d", delivered, late)), want: []string{"b pending 0"}, carried: 1},
		{name: "delivered and pruned since", after: all(happened("a", delivered, late), happened("c", delivered, late), pruned), want: []string{"b pending 0", "d poison 1"}, carried: 2},
		{name: "poison since, and new", after: all(happened("b", poison, late), happened("c", poison, late), happened("f", "", late), happened("g", poison, late)),
			want: []string{"a pending 0", "b poison 1", "c poison 2", "d poison 1", "f pending 0", "g poison 1"}, carried: 6},
		{name: "over another store", current: func(t *testing.T, _ string) string {
			return another(t, late, all(happened("its own", poison, late), happened("its new", "", late)))
		}, want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1", "its new pending 0", "its own poison 1"}, carried: 2},
		{name: "over no store", current: func(*testing.T, string) string { return "" }, want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}},
		{name: "over a store of schema 5", current: func(t *testing.T, _ string) string { return changed(t, "testdata/schema_005.sql") },
			want: []string{"a pending 0", "b pending 0", "c failed 1", "d poison 1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := replaced(t, before, c.after)
			if c.current != nil {
				current = c.current(t, current)
			}
			s, done := renewed(t, copied, current, Renewal{})
			wantEvents(t, s, 0, c.want...)
			if done.Evidence != c.carried {
				t.Errorf("carried: got %d; want %d", done.Evidence, c.carried)
			}
		})
	}
}

// What is about a host that only the replaced store knew is the relay's from then on: it
// would be taken for deleted until the host enrols again. What was deleted stays so.
func TestCarryEvidenceOfUnknownHosts(t *testing.T) {
	t.Parallel()
	about := func(labels ...string) story {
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
	copied, current := replaced(t, all(enrol("there"), enrol("moved"), enrol("gone"), logged("backup", "{}", early)),
		all(rotated("moved", "moved 2", late), revoke("gone", late), enrol("new"), enrol("new, moved"), rotated("new, moved", "new, moved 2", late), enrol("new, gone"), revoke("new, gone", late),
			about("there", "moved", "moved 2", "gone", "new", "new, moved", "new, moved 2", "new, gone", "relay")))
	s, _ := renewed(t, copied, current, Renewal{})
	looks(t, s, func(r store.Reader) error {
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

// A backup of an earlier schema has none, and takes over all there is.
func TestCarryEvidenceIntoAnOlderBackup(t *testing.T) {
	t.Parallel()
	current := another(t, late, all(happened("a", "", late), happened("b", store.EvidencePoison, late)))
	for _, dump := range releasedSchemas(t) {
		s, _ := renewed(t, changed(t, dump), current, Renewal{})
		wantEvents(t, s, 0, "a pending 0", "b poison 1")
	}
}

// The store that a restore replaced can be restored itself: what it had to project was
// projected since, or stands in the store that took it over. The restore is an event.
func TestCarryEvidenceBack(t *testing.T) {
	t.Parallel()
	copied, old := replaced(t, all(hosts, logged("backup", "{}", early)), all(happened("a", "", late), happened("b", "", late), happened("c", store.EvidenceDelivered, late)))
	s, _ := renewed(t, copied, old, Renewal{Evidence: func(_ wire.PublicKey, done Carried) (store.Evidence, error) {
		return event(fmt.Sprintf("the restore of %d", done.Evidence), restored), nil
	}})
	wantEvents(t, s, 0, "a pending 0", "b pending 0", "the restore of 2 pending 0")
	tell(t, s, happened("a", store.EvidenceDelivered, restored), happened("b", store.EvidencePoison, restored))
	checkedClose(t, s)
	for _, lost := range []bool{false, true} {
		path, current := filepath.Join(t.TempDir(), "back.db"), foldedAt(t, s.dir)
		writeFile(t, path, readFile(t, old))
		if lost {
			current = ""
		}
		back, _ := renewed(t, path, current, Renewal{Epoch: "back"})
		if lost { // nobody knows what was projected: the sink does
			wantEvents(t, back, 0, "a pending 0", "b pending 0")
			continue
		}
		wantEvents(t, back, 0, "b poison 1", "the restore of 2 pending 0")
	}
}
