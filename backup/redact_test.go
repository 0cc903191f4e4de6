package backup

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// addAlerts adds an alert and one alert delivery in each state to s. Each text names its state.
func addAlerts(t testing.TB, s *sqlite.Store) {
	t.Helper()
	update(t, s, func(tx store.Tx) error {
		for _, state := range store.DeliveryStates {
			d := store.Delivery{ID: state, Channel: "ops", Kind: "test", Text: strings.Repeat("the text of a "+state+" one ", 500), Alerts: 1, State: state, CreatedAt: day0}
			switch state {
			case store.DeliveryPending:
				d.NextAt = day0
			case store.DeliverySending:
				d.StartedAt = day0
			default:
				d.StartedAt, d.EndedAt = day0, day0
			}
			if err := tx.PutDelivery(d); err != nil {
				return err
			}
		}
		return tx.AddAlert(store.Alert{At: day0, Kind: "test", Text: "the text of a new one"})
	})
}

// A backup contains only the alert deliveries that need the operator's attention, with no
// trace of the others. A redacted backup contains none, is marked as redacted and still
// verifies.
func TestCreateRedacted(t *testing.T) {
	t.Parallel()
	s := filledStore(t, t.TempDir())
	addAlerts(t, s)
	f := folderOf(t, s)
	redacting := *f
	redacting.Redact = true
	for _, c := range []struct {
		folder *Folder
		want   string
	}{
		{f, "sending failed needs-review"},
		{&redacting, ""},
	} {
		r := takeBackup(t, c.folder, s)
		if was, err := ReadReceipt(r.File); err != nil || was.Redacted != c.folder.Redact || r.Redacted != c.folder.Redact {
			t.Errorf("redact %v: got the receipt %+v, %v; want it to say so", c.folder.Redact, was, err)
		}
		rep, err := Verify(t.Context(), r.File, Want{Key: relayKey})
		if err != nil || !rep.Good || rep.Rows["deliveries"] != int64(len(strings.Fields(c.want))) || rep.Rows["alerts"] != 0 {
			t.Errorf("redact %v: got %s, %v, %d deliveries and %d alerts; want a good backup with %q", c.folder.Redact, rep.Fault(), err,
				rep.Rows["deliveries"], rep.Rows["alerts"], c.want)
		}
		b, found := mustRead(t, r.File), []string{}
		for _, state := range append([]string{"new"}, store.DeliveryStates...) {
			if bytes.Contains(b, []byte("the text of a "+state+" one")) {
				found = append(found, state)
			}
		}
		if got := strings.Join(found, " "); got != c.want {
			t.Errorf("redact %v: got the texts of %q in its bytes; want %q", c.folder.Redact, got, c.want)
		}
	}
}

// A restore keeps the replaced store's alert deliveries, even from a redacted backup, and
// raises an alert.
func TestRestoreRaisesAlert(t *testing.T) {
	t.Parallel()
	for _, redact := range []bool{false, true} {
		dir := t.TempDir()
		s := filledStore(t, dir)
		addAlerts(t, s)
		f := folderOf(t, s)
		f.Redact = redact
		file := filepath.Join(t.TempDir(), "backup.db")
		if _, err := f.Create(t.Context(), s, file, nil); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			into, carried string
			deliveries    int64
		}{
			{dir, fmt.Sprintf("merged from the replaced store: 0 revocations, 0 denials, %d held items, 1 alerts and %d alert deliveries",
				map[bool]int{true: 1}[redact], map[bool]int{false: 3, true: 6}[redact]), 6},
			{t.TempDir(), "nothing was merged", map[bool]int64{false: 3}[redact]},
		} {
			r, err := restoreInto(t, c.into, file, nil)
			if err != nil {
				t.Fatal(err)
			}
			if warned := strings.Contains(strings.Join(r.Warnings, "\n"), "redacted"); warned != redact {
				t.Errorf("redact %v: got the warnings %q", redact, r.Warnings)
			}
			update(t, openStore(t, c.into), func(tx store.Tx) error {
				alerts, err := tx.Alerts(9)
				if err != nil || len(alerts) == 0 {
					t.Fatalf("got %v, %v; want an alert of the restore", alerts, err)
				}
				want := store.Alert{ID: alerts[len(alerts)-1].ID, At: day2, Kind: "restored",
					Text: "restored from a backup of 2026-11-30T03:17:00.000Z, 48h0m0s old; the new epoch is " + r.To + "; " + c.carried}
				if got := alerts[len(alerts)-1]; got != want {
					t.Errorf("redact %v: got %+v; want %+v", redact, got, want)
				}
				counts, err := tx.DeliveryCounts()
				all := int64(0)
				for _, n := range counts {
					all += n
				}
				if all != c.deliveries {
					t.Errorf("redact %v: got %v; want %d deliveries", redact, counts, c.deliveries)
				}
				return err
			})
		}
	}
}
