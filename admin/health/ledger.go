package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	repeatEvery = 24 * time.Hour
	// flapMemory is how long a resolved alert makes the next episode count as a return.
	flapMemory = 6 * time.Hour
)

// Ledger records which alerts are open: sent, and not yet resolved. The store has one for all
// replicas. If that is malformed, it counts as empty, which at worst repeats some alerts.
//
// Its maps are keyed by an alert's kind and subject. Its JSON is a stored format, and a
// replica of 0.8.0 that writes it drops Episodes. One of 0.9.0 drops Failing.
type Ledger struct {
	Alerted  map[string]time.Time      `json:"told,omitempty"` // when each open alert was last raised
	Episodes map[string]AlertedEpisode `json:"episodes,omitempty"`
	Failing  map[string][]string       `json:"failing,omitempty"` // see failingIn
	Baselines
}

// AlertedEpisode describes the condition behind an alert that is open or recently resolved.
type AlertedEpisode struct {
	ID         string    `json:"id"`
	Subject    string    `json:"subject,omitempty"`
	Since      time.Time `json:"since"`
	Reported   bool      `json:"reported,omitempty"`  // by an operation, not found by a check
	RaisedBy   string    `json:"raised_by,omitempty"` // a replica's ID, which changes at each start
	Returns    int       `json:"returns,omitempty"`   // earlier episodes, each within flapMemory of the next
	ResolvedAt time.Time `json:"resolved_at,omitzero"`
}

func (e AlertedEpisode) condition() Condition { return Lookup(e.ID).Because(e.Subject, "") }

// holdTime returns how long the condition must stay away before its alert is resolved. It
// grows with each return, which bounds the messages of a fault that flaps.
func (e AlertedEpisode) holdTime() time.Duration {
	return backoff.Step(e.Returns, 15*time.Second, time.Minute, 10*time.Minute, time.Hour)
}

// Baselines are the earlier results that some checks compare with.
type Baselines struct {
	Backlog    BacklogCount `json:"crowd,omitzero"`
	FullQueues []string     `json:"full,omitempty"` // the queues that the queue-full alert covers, sorted
	AwayHosts  []string     `json:"away,omitempty"` // the keys of the hosts that the alert of HostAway covers, sorted
}

func (b Baselines) equal(other Baselines) bool {
	return b.Backlog == other.Backlog && slices.Equal(b.FullQueues, other.FullQueues) && slices.Equal(b.AwayHosts, other.AwayHosts)
}

// ReadLedger returns the store's Ledger.
func ReadLedger(r store.Reader) (Ledger, error) {
	return store.StateJSON[Ledger](r, state.AlertLedger)
}

// IsOpen reports whether the alert of c has been raised and not resolved.
func (l Ledger) IsOpen(c Condition) bool {
	_, open := l.Alerted[c.alertKey()]
	return open
}

// Began returns when the condition behind the alert of c began, or zero if that is unknown.
func (l Ledger) Began(c Condition) time.Time { return l.Episodes[c.alertKey()].Since }

// filter returns a copy of l with the alerts that keep selects.
func (l Ledger) filter(keep func(key string) bool) Ledger {
	return Ledger{filterKeys(l.Alerted, keep), filterKeys(l.Episodes, keep), filterKeys(l.Failing, keep), l.Baselines}
}

func filterKeys[V any](all map[string]V, keep func(string) bool) map[string]V {
	kept := map[string]V{}
	for key, v := range all {
		if keep(key) {
			kept[key] = v
		}
	}
	return kept
}

// Update is a change of a Ledger. Applying it twice has no further effect, so replicas that
// see the same condition raise one alert.
type Update struct {
	now       time.Time
	replica   string // the ID of the one that makes the change
	adopt     Ledger // alerts that were sent without the store
	raise     []observation
	repeat    time.Duration // how long after its last message an open alert is raised again
	confirm   []confirmation
	resolve   []endedAlert
	baselines *Baselines // nil leaves them unchanged
}

// endedAlert is an open alert whose condition has stayed away for long enough.
type endedAlert struct {
	key          string
	at           time.Time // when the condition ended
	acknowledged bool      // by the operator, so it needs no success
	note         string    // see Survey.EndNotes
}

// Commit applies u to the store's Ledger, and returns the alerts that tx must store with it.
func (u *Update) Commit(tx store.Tx) ([]store.Alert, error) {
	old, err := ReadLedger(tx)
	if err != nil {
		return nil, err
	}
	next, alerts, changed := u.apply(old)
	if !changed {
		return nil, nil
	}
	return alerts, store.SetStateJSON(tx, state.AlertLedger, next)
}

// apply returns the ledger after u, and the alerts that this makes due. It does not change old.
func (u *Update) apply(old Ledger) (next Ledger, alerts []store.Alert, changed bool) {
	next = old.filter(func(key string) bool {
		_, open := old.Alerted[key]
		return open || u.now.Sub(old.Episodes[key].ResolvedAt).Abs() <= flapMemory
	})
	for key, at := range u.adopt.Alerted {
		if _, open := next.Alerted[key]; !open {
			next.Alerted[key], next.Episodes[key] = at, u.adopt.Episodes[key]
		}
	}
	for _, c := range u.confirm {
		next.confirm(c)
	}
	for _, o := range u.raise {
		if next.raise(o, u) {
			alerts = append(alerts, o.alert(u.now))
		}
	}
	for _, ended := range u.resolve {
		if a, ok := next.resolve(ended, u.now); ok {
			alerts = append(alerts, a)
		}
	}
	if u.baselines != nil {
		next.Baselines = *u.baselines
	}
	changed = !maps.Equal(old.Alerted, next.Alerted) || !maps.Equal(old.Episodes, next.Episodes) ||
		!maps.EqualFunc(old.Failing, next.Failing, slices.Equal) || !old.Baselines.equal(next.Baselines)
	return next, alerts, changed
}

// raise records a condition as alerted, and reports whether an alert must be sent for it.
func (l *Ledger) raise(o observation, u *Update) (send bool) {
	key, replica, now := o.alertKey(), u.replica, u.now
	last, open := l.Alerted[key]
	e, known := l.Episodes[key]
	worsened := known && o.Severity == Critical && Lookup(e.ID).Severity != Critical
	send = !open || worsened || o.mustRepeat(last, now, u.repeat)
	if send {
		l.Alerted[key] = now
	}
	if !open && known {
		e.Returns++
	}
	if !open || !known || worsened {
		l.Episodes[key] = AlertedEpisode{ID: o.ID, Subject: o.Subject, Since: o.Since, Reported: o.reported, RaisedBy: replica, Returns: e.Returns}
	}
	if failing := l.failingIn(key); o.reported && o.ID == l.Episodes[key].ID && !slices.Contains(failing, replica) {
		l.Failing[key] = append(slices.Clone(failing), replica)
	}
	return send
}

// mustRepeat reports whether an open alert that was last raised at the given time is due again.
func (c Condition) mustRepeat(last, now time.Time, every time.Duration) bool {
	switch {
	case last.Sub(now) > time.Hour: // the clock was set back; less may be another replica's skew
		return true
	case !c.RepeatAt.IsZero():
		return last.Before(c.RepeatAt)
	}
	return now.Sub(last) >= every
}

// resolve closes an alert, and returns the message that says so. There is none if the alert is
// not open, or if an earlier release raised it and its condition has not been seen since.
func (l *Ledger) resolve(ended endedAlert, now time.Time) (a store.Alert, send bool) {
	if len(l.failingIn(ended.key)) > 0 && !ended.acknowledged { // it has just failed in another replica
		return a, false
	}
	_, open := l.Alerted[ended.key]
	e, known := l.Episodes[ended.key]
	delete(l.Alerted, ended.key)
	delete(l.Failing, ended.key)
	if !open || !known {
		return a, false
	}
	e.ResolvedAt = now
	l.Episodes[ended.key] = e
	lasted := max(ended.at.Sub(e.Since), time.Second).Round(time.Second)
	text := fmt.Sprintf("resolved after %s: %s", display.Duration(lasted), e.condition().Cause)
	if note := cmp.Or(ended.note, Lookup(e.ID).Ended); note != "" {
		text += "; " + note
	}
	if ended.acknowledged {
		text = "resolved by the operator's acknowledgement: " + e.condition().Cause
	}
	kind, subject, _ := strings.Cut(ended.key, " ")
	return alert.Resolved(kind, subject, text, now), true
}
