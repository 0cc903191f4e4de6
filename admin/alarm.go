package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
)

// What the operator is to hear of is stored as an alert, in the transaction of what
// caused it. Who writes one knows no channel and no rule: relay/delivery does, and
// tells what each kind is.

// Kinds of alert that are written here.
const (
	alertBackupFailed  = "backup-failed"
	alertBackupOverdue = "backup-overdue"
	alertBackupFolder  = "backup-folder"
	alertBackupSpace   = "backup-space"
	alertDrillFailed   = "drill-failed"
	alertDrillOverdue  = "drill-overdue"
	alertSweepStopped  = "sweep-stopped"
	alertDiskLow       = "disk-low"
	alertStoreFull     = "store-full"
	alertMaintenance   = "maintenance"
	alertCertificate   = "certificate"
	alertQueueFull     = "queue-full"
	alertStoreDamaged  = "store-damaged"
	alertItemDamaged   = "item-damaged"
	alertOtherKey      = "key-mismatch"
	alertEpoch         = "epoch-rotated"
	alertDenyList      = "deny-list"
	alertQuarantine    = "quarantine-growing"
	alertCrashed       = "crashed"
	alertSummary       = "summary"
)

// Alarm is a [relay.Observer] that stores an alert when the epoch is rotated, an item
// is found damaged or a deny list is applied.
type Alarm struct{}

var _ relay.Observer = Alarm{}

// Observe implements [relay.Observer].
func (Alarm) Observe(tx store.Tx, e relay.Effect) error {
	switch e.Kind {
	case relay.EpochRotated:
		if e.Actor != relay.ActorStart { // that can't tell a copy from a relay that was off for a while
			if err := delivery.Copied(tx, e.At); err != nil {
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
		return tx.AddAlert(damagedItemAlert(e))
	case relay.DenyListed:
		how := "pushed"
		if e.Actor == relay.SourceIssuerList {
			how = "pulled"
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertDenyList, Subject: e.Actor,
			Text: fmt.Sprintf("the accounts issuer's deny list was applied (%s): %d entries are new; see: agentmbx relay admin deny", how, e.Count)})
	}
	return nil
}

// toldAgain is when a trouble that lasts is told again.
const toldAgain = 24 * time.Hour

// trouble is something that lasts: it is told when it begins, and once a day while it
// does.
type trouble struct {
	kind, subject string
	text          string    // "" while there is none
	after         time.Time // when not zero, it is told again after this time instead
}

// alarmState is the name of the row that remembers what was told.
const alarmState = "alarm"

// alarm is that memory.
type alarm struct {
	Told  map[string]time.Time `json:"told,omitempty"` // by kind and subject, when last
	Crowd crowd                `json:"crowd,omitzero"`
	Full  []string             `json:"full,omitempty"` // queues that a queue-full alert has covered, sorted
}

func readAlarm(r store.Reader) (a alarm, err error) {
	b, err := r.State(alarmState)
	if errors.Is(err, store.ErrNotFound) {
		return a, nil
	}
	if err != nil {
		return a, err
	}
	if json.Unmarshal(b, &a) != nil {
		return alarm{}, nil // the worst of it: something is told twice
	}
	return a, nil
}

func toldKey(kind, subject string) string { return kind + " " + subject }

// knows reports whether a trouble was told and is not over.
func (a alarm) knows(kind, subject string) bool {
	_, told := a.Told[toldKey(kind, subject)]
	return told
}

// news are the alerts that troubles are worth at a time. next is what is to be
// remembered with them, changed whether it is anything new.
func (a alarm) news(now time.Time, list []trouble) (alerts []store.Alert, next alarm, changed bool) {
	next = alarm{Told: maps.Clone(a.Told), Crowd: a.Crowd, Full: a.Full}
	for _, t := range list {
		key := toldKey(t.kind, t.subject)
		last, told := next.Told[key]
		// A time in the future does not count, because the clock was set back since.
		recent := told && !last.After(now) && !t.again(last, now)
		switch {
		case t.text == "" && told:
			delete(next.Told, key)
			changed = true
		case t.text != "" && !recent:
			if next.Told == nil {
				next.Told = map[string]time.Time{}
			}
			next.Told[key] = now
			alerts = append(alerts, store.Alert{At: now, Kind: t.kind, Subject: t.subject, Text: t.text})
			changed = true
		}
	}
	if changed { // what was told so long ago is as good as never told
		maps.DeleteFunc(next.Told, func(_ string, at time.Time) bool { return now.Sub(at) > toldAgain })
	}
	return alerts, next, changed
}

func (t trouble) again(last, now time.Time) bool {
	if !t.after.IsZero() {
		return last.Before(t.after)
	}
	return now.Sub(last) >= toldAgain
}

// put writes alerts, and what is remembered with them.
func (a alarm) put(tx store.Tx, alerts []store.Alert) error {
	for _, it := range alerts {
		if err := tx.AddAlert(it); err != nil {
			return err
		}
	}
	b, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return tx.SetState(alarmState, b)
}

// report writes what is new of troubles in the transaction tx.
func report(tx store.Tx, now time.Time, list ...trouble) error {
	a, err := readAlarm(tx)
	if err != nil {
		return err
	}
	alerts, next, changed := a.news(now, list)
	if !changed {
		return nil
	}
	return next.put(tx, alerts)
}
