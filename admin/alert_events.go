package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Kinds of alert that report an event. Package health declares those of conditions.
const (
	alertItemDamaged = "item-damaged"
	alertKeyMismatch = "key-mismatch"
	alertEpoch       = "epoch-rotated"
	alertDenyList    = "deny-list"
	alertCrashed     = "crashed"
)

// AlertObserver is a [relay.Observer] that stores an alert when the epoch is rotated, an item
// is found damaged or a deny list is applied.
type AlertObserver struct{}

var _ relay.Observer = AlertObserver{}

// Observe implements [relay.Observer].
func (AlertObserver) Observe(tx store.Tx, e relay.Effect) error {
	switch e.Kind {
	case relay.EpochRotated:
		if e.Actor != relay.ActorStart { // a start cannot distinguish a copied store from a long downtime
			if err := delivery.MarkStoreReplaced(tx, e.At); err != nil {
				return err
			}
		}
		why := ""
		if e.Reason != "" {
			why = ": " + e.Reason
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertEpoch,
			Text: fmt.Sprintf("the store has a new epoch, %s, set by %s%s; hosts will resend unconfirmed mail", e.Epoch, e.Actor, why)})
	case relay.Damaged:
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertItemDamaged,
			Text: fmt.Sprintf("item %d for host %s is damaged on disk and was quarantined; check the disk, and see agentmbx relay admin quarantine", e.Seq, e.Host.Fingerprint())})
	case relay.DenyListed:
		how := "pushed"
		if e.Actor == relay.SourceIssuerList {
			how = "pulled"
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertDenyList, Subject: e.Actor,
			Text: fmt.Sprintf("the accounts issuer's deny list was applied (%s): %s; see: agentmbx relay admin deny", how, display.PluralOf(e.Count, "entry is new", "entries are new"))})
	}
	return nil
}

// keyMismatch is a start that was refused because of a wrong key.
type keyMismatch struct {
	Fingerprint string    `json:"fingerprint"`
	At          time.Time `json:"at"`
}

// RecordKeyMismatch stores an alert that a start was refused because of a wrong key, at most once
// a day while that key is tried. It is sent when a relay next serves the store.
func RecordKeyMismatch(ctx context.Context, st jobs.Store, given, own wire.PublicKey, now time.Time) error {
	event := keyMismatch{given.Fingerprint(), storeio.Time(now)}
	return st.Update(ctx, func(tx store.Tx) error {
		last, err := storeio.StateJSON[keyMismatch](tx, store.StateKeyMismatch)
		repeated := last.Fingerprint == event.Fingerprint && event.At.Sub(last.At).Abs() < 24*time.Hour
		if err != nil || repeated {
			return err
		}
		if err := storeio.SetStateJSON(tx, store.StateKeyMismatch, event); err != nil {
			return err
		}
		return tx.AddAlert(store.Alert{At: event.At, Kind: alertKeyMismatch, Subject: event.Fingerprint,
			Text: fmt.Sprintf("a start at %s was refused: it used the relay key %s, but the store belongs to %s; the relay is now running with the correct key",
				display.Time(event.At), event.Fingerprint, own.Fingerprint())})
	})
}
