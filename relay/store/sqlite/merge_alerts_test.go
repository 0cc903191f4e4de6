package sqlite

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func addAlert(text string) storeChange {
	return func(tx store.Tx) error { return tx.AddAlert(store.Alert{At: early, Kind: "kind", Text: text}) }
}

// putDelivery stores a delivery that entered state at the given time.
func putDelivery(id, state string, at time.Time) storeChange {
	d := store.Delivery{ID: id, Channel: "ops", Kind: "kind", Text: "text of " + id, Alerts: 1, State: state, CreatedAt: early}
	switch state {
	case store.DeliveryPending:
		d.NextAt = at
	case store.DeliverySending:
		d.StartedAt = at
	default:
		d.StartedAt, d.EndedAt = early, at
	}
	return func(tx store.Tx) error { return tx.PutDelivery(d) }
}

func pruneDeliveries(ids ...string) storeChange {
	return func(tx store.Tx) error {
		for _, id := range ids {
			if _, err := tx.(*rawTx).DropDeliveries("id = ?", id); err != nil {
				return err
			}
		}
		return nil
	}
}

// wantAlerts checks the alerts' texts, and each delivery's ID, state and time in minutes
// after early.
func wantAlerts(t *testing.T, s *Store, alerts string, want ...string) {
	t.Helper()
	var texts, got []string
	mustView(t, s, func(r store.Reader) error {
		list, err := r.Alerts(100)
		for _, a := range list {
			texts = append(texts, a.Text)
		}
		return errors.Join(err, r.Deliveries("", nil, func(d store.Delivery) bool {
			at := d.EndedAt
			switch d.State {
			case store.DeliveryPending:
				at = d.NextAt
			case store.DeliverySending:
				at = d.StartedAt
			}
			got = append(got, fmt.Sprintf("%s %s %g", d.ID, d.State, at.Sub(early).Minutes()))
			return true
		}))
	})
	slices.Sort(got)
	if strings.Join(texts, ", ") != alerts || !slices.Equal(got, want) {
		t.Errorf("got alerts %q, deliveries %q; want %q, %q", texts, got, alerts, want)
	}
}

// A restore loses no alert or delivery that needs attention, and brings back none that was
// settled.
func TestMergeAlerts(t *testing.T) {
	t.Parallel()
	const pending, sending, sent, failed, review, discarded = store.DeliveryPending, store.DeliverySending, store.DeliveryDelivered, store.DeliveryFailed, store.DeliveryReview, store.DeliveryDiscarded
	before := inSequence(enrolThreeHosts, appendLog("backup", "{}", early), addAlert("old"), putDelivery("a", review, early), putDelivery("b", failed, early), putDelivery("c", sending, early),
		putDelivery("d", pending, early), putDelivery("e", discarded, early), putDelivery("f", sent, early))
	for _, c := range []struct {
		name    string
		after   storeChange
		current func(t *testing.T, current string) string // nil uses the store that the backup came from
		alerts  string
		want    []string
		merged  [2]int // alerts, deliveries
	}{
		{name: "as it was", alerts: "old", merged: [2]int{1, 3},
			want: []string{"a needs-review 0", "b failed 0", "c sending 0", "d pending 0", "e discarded 0", "f delivered 0"}},
		{name: "settled and pruned since", after: inSequence(putDelivery("a", sent, late), pruneDeliveries("a", "b", "c", "d", "e", "f")), alerts: "old", merged: [2]int{1, 0}},
		{name: "in another state since", after: inSequence(putDelivery("a", sent, late), putDelivery("b", pending, late), putDelivery("c", review, late), putDelivery("d", failed, late), pruneDeliveries("e", "f")),
			alerts: "old", merged: [2]int{1, 4}, want: []string{"a delivered 60", "b pending 60", "c needs-review 60", "d failed 60"}},
		{name: "new since", after: inSequence(addAlert("new"), putDelivery("g", review, late), putDelivery("h", pending, late), pruneDeliveries("a", "c", "d", "e", "f")),
			alerts: "old, new", merged: [2]int{2, 2}, want: []string{"b failed 0", "g needs-review 60", "h pending 60"}},
		{name: "over another store", current: func(t *testing.T, _ string) string {
			return unrelatedStore(t, late, inSequence(addAlert("its own"), putDelivery("a", sent, late), putDelivery("x", failed, late)))
		}, alerts: "its own", merged: [2]int{1, 2}, want: []string{"a delivered 60", "b failed 0", "c sending 0", "x failed 60"}},
		{name: "over no store", current: func(*testing.T, string) string { return "" },
			want: []string{"a needs-review 0", "b failed 0", "c sending 0"}},
		{name: "over a store of schema 4", current: func(t *testing.T, _ string) string {
			return modifiedDump(t, "testdata/schema_004.sql")
		}, want: []string{"a needs-review 0", "b failed 0", "c sending 0"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, before, c.after)
			if c.current != nil {
				current = c.current(t, current)
			}
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			wantAlerts(t, s, c.alerts, c.want...)
			if got := [2]int{done.Alerts, done.Deliveries}; got != c.merged {
				t.Errorf("merged: got %v; want %v", got, c.merged)
			}
		})
	}
}

// A backup whose schema has no alerts gets all those of the replaced store.
func TestMergeAlertsIntoAnOlderBackup(t *testing.T) {
	t.Parallel()
	current := unrelatedStore(t, late, inSequence(addAlert("new"), putDelivery("a", store.DeliveryReview, late)))
	for _, dump := range releasedSchemas(t) {
		s, _ := mustRenew(t, modifiedDump(t, dump), current, RestoreOptions{})
		wantAlerts(t, s, "new", "a needs-review 60")
	}
}

// Restoring the store that an earlier restore replaced must not send its alerts again. They
// were either sent since, or are merged from the current store.
func TestMergeAlertsOnRollback(t *testing.T) {
	t.Parallel()
	before := inSequence(enrolThreeHosts, appendLog("backup", "{}", early))
	copied, old := backupAndStore(t, before, inSequence(addAlert("old"), putDelivery("a", store.DeliveryPending, late), putDelivery("b", store.DeliveryPending, late), putDelivery("c", store.DeliveryReview, late)))
	s, _ := mustRenew(t, copied, old, RestoreOptions{Alert: func(MergeResult) store.Alert { return store.Alert{At: restoreTime, Kind: "restored", Text: "restored"} }})
	wantAlerts(t, s, "old, restored", "a pending 60", "b pending 60", "c needs-review 60")
	applyChanges(t, s, putDelivery("a", store.DeliveryDelivered, restoreTime), pruneDeliveries("c"), func(tx store.Tx) error {
		list, err := tx.Alerts(9)
		return errors.Join(err, tx.DropAlerts([]int64{list[0].ID}))
	})
	checkedClose(t, s)
	for _, lost := range []bool{false, true} {
		path, current := filepath.Join(t.TempDir(), "back.db"), checkpointedFile(t, s.dir)
		writeFile(t, path, readFile(t, old))
		if lost {
			current = ""
		}
		back, _ := mustRenew(t, path, current, RestoreOptions{Epoch: "back"})
		if lost { // it is unknown which were sent
			wantAlerts(t, back, "", "c needs-review 60")
			continue
		}
		wantAlerts(t, back, "restored", "a delivered 2880", "b pending 60")
	}
}
