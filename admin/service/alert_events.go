package service

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AlertObserver is a [relay.Observer] that stores an alert when the epoch is rotated, an item
// is found damaged, a deny list is applied or an admin token is created remotely.
type AlertObserver struct{}

var _ relay.Observer = AlertObserver{}

// Observe implements [relay.Observer].
func (AlertObserver) Observe(tx store.Tx, e relay.Effect) error {
	switch e.Kind {
	case relay.EpochRotated:
		if e.Actor != relay.ActorStart { // a start cannot distinguish a copied store from a long downtime
			if err := alert.MarkStoreReplaced(tx, e.At); err != nil {
				return err
			}
		}
		why := ""
		if e.Reason != "" {
			why = ": " + e.Reason
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alert.KindEpochRotated,
			Text: fmt.Sprintf("the store has a new epoch, %s, set by %s%s; hosts will resend unconfirmed mail", e.Epoch, e.Actor, why)})
	case relay.Damaged:
		return tx.AddAlert(store.Alert{At: e.At, Kind: alert.KindItemDamaged,
			Text: fmt.Sprintf("item %d for host %s is damaged on disk and was quarantined; check the disk, and see agentmbx relay admin quarantine", e.Seq, e.Host.Fingerprint())})
	case relay.DenyListed:
		how := "pushed"
		if e.Actor == relay.SourceIssuerList {
			how = "pulled"
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alert.KindDenyList, Subject: e.Actor,
			Text: fmt.Sprintf("the accounts issuer's deny list was applied (%s): %s; see: agentmbx relay admin deny", how, display.PluralOf(e.Count, "entry is new", "entries are new"))})
	case relay.TokenCreated:
		return alertForToken(tx, e.At, e.Token)
	}
	return nil
}

// alertForToken reports a token that was created from another machine. These alerts have no
// subject, so the dispatcher collects all that follow one for an hour, and sends them together.
func alertForToken(tx store.Tx, at time.Time, t relay.TokenGrant) error {
	creator, isRemote := describeRemoteActor(t.CreatedBy)
	if !isRemote || t.IsShortLived() {
		return nil
	}
	expiry := "never expires"
	if !t.ExpiresAt.IsZero() {
		expiry = "expires at " + display.Time(t.ExpiresAt)
	}
	return tx.AddAlert(store.Alert{At: at, Kind: alert.KindTokenCreated,
		Text: fmt.Sprintf("the admin token %s was created with %s; it has %s access, and %s; if you did not expect that, see docs/operate/stolen-laptop.md",
			t.Name, creator, t.Permission(), expiry)})
}

// describeRemoteActor names the token and the address of an actor on the TCP listener, or the user of
// an SSH context. It omits the rest, which the caller has chosen.
func describeRemoteActor(actor string) (_ string, isRemote bool) {
	if rest, isSSH := strings.CutPrefix(actor, admin.SSHActor); isSSH {
		user, _, _ := strings.Cut(rest, " ")
		return "the SSH login " + user, true
	}
	token := "a configured token"
	if rest, isNamed := strings.CutPrefix(actor, "token:"); isNamed {
		token, actor, _ = strings.Cut(rest, " ")
		token = "the token " + token
	}
	rest, isRemote := strings.CutPrefix(actor, "tcp:")
	address, _, _ := strings.Cut(rest, " ")
	return token + " from " + address, isRemote
}

// keyMismatch is a start that was refused because of a wrong key.
type keyMismatch struct {
	Fingerprint string    `json:"fingerprint"`
	At          time.Time `json:"at"`
}

// RecordKeyMismatch stores an alert that a start was refused because of a wrong key, at most once
// a day while that key is tried. It is sent when a relay next serves the store.
func RecordKeyMismatch(ctx context.Context, st store.Store, given, own wire.PublicKey, now time.Time) error {
	event := keyMismatch{given.Fingerprint(), store.Time(now)}
	return st.Update(ctx, func(tx store.Tx) error {
		last, err := store.StateJSON[keyMismatch](tx, state.KeyMismatch)
		repeated := last.Fingerprint == event.Fingerprint && event.At.Sub(last.At).Abs() < 24*time.Hour
		if err != nil || repeated {
			return err
		}
		if err := store.SetStateJSON(tx, state.KeyMismatch, event); err != nil {
			return err
		}
		return tx.AddAlert(store.Alert{At: event.At, Kind: alert.KindKeyMismatch, Subject: event.Fingerprint,
			Text: fmt.Sprintf("a start at %s was refused: it used the relay key %s, but the store belongs to %s; the relay is now running with the correct key",
				display.Time(event.At), event.Fingerprint, own.Fingerprint())})
	})
}
