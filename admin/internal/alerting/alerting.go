// Package alerting raises the alerts of conditions that have health.Kind.OwnAlert. A condition
// alerts when it starts, then once a day. The store remembers what has been alerted, in the
// same transaction as the alerts.
package alerting

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

const (
	stateName   = "alarm"
	repeatEvery = 24 * time.Hour
)

// State is what the store remembers between checks. If it is malformed, it is treated as
// empty, which at worst repeats some alerts.
type State struct {
	Alerted    map[string]time.Time `json:"told,omitempty"` // the last alert, by kind and subject
	Backlog    Backlog              `json:"crowd,omitzero"`
	FullQueues []string             `json:"full,omitempty"` // queues that a queue-full alert has covered, sorted
}

// Check finds conditions in one snapshot. It may replace s.Backlog and s.FullQueues. A
// condition that it omits keeps its state. It may be called more than once.
type Check func(r store.Reader, s *State) ([]health.Condition, error)

// Known returns a Check for conditions that the caller has already determined.
func Known(list ...health.Condition) Check {
	return func(store.Reader, *State) ([]health.Condition, error) { return list, nil }
}

// Raise stores the alerts that check makes due. It commits nothing if nothing has changed.
func Raise(ctx context.Context, st capability.Backend, now time.Time, check Check) error {
	due, err := storeio.View(ctx, st, func(r store.Reader) (bool, error) { return Due(r, now, check) })
	if err != nil || !due {
		return err
	}
	return st.Update(ctx, func(tx store.Tx) error { return RaiseIn(tx, now, check) })
}

// RaiseIn is [Raise] within the transaction tx.
func RaiseIn(tx store.Tx, now time.Time, check Check) error {
	alerts, next, changed, err := evaluate(tx, now, check)
	if err != nil || !changed {
		return err
	}
	for _, a := range alerts {
		if err := tx.AddAlert(a); err != nil {
			return err
		}
	}
	return storeio.SetStateJSON(tx, stateName, next)
}

// Due reports whether [Raise] would write anything.
func Due(r store.Reader, now time.Time, check Check) (bool, error) {
	_, _, changed, err := evaluate(r, now, check)
	return changed, err
}

func evaluate(r store.Reader, now time.Time, check Check) (alerts []store.Alert, next State, changed bool, err error) {
	old, err := Read(r)
	if err != nil {
		return nil, old, false, err
	}
	next = old
	list, err := check(r, &next)
	if err != nil {
		return nil, old, false, err
	}
	alerts, next, changed = next.applyConditions(now, list)
	return alerts, next, changed || next.Backlog != old.Backlog || !slices.Equal(next.FullQueues, old.FullQueues), nil
}

// Read returns the stored State.
func Read(r store.Reader) (State, error) { return storeio.StateJSON[State](r, stateName) }

// Active reports whether a condition has alerted and has not ended since.
func (s State) Active(c health.Condition) bool {
	_, active := s.Alerted[stateKey(c)]
	return active
}

// Changes reports whether c starts, repeats or ends an alert.
func (s State) Changes(c health.Condition, now time.Time) bool {
	last, active := s.Alerted[stateKey(c)]
	switch {
	case !c.Active():
		return active
	case !active, last.After(now): // the clock may have been set back
		return true
	case !c.RepeatAt.IsZero():
		return last.Before(c.RepeatAt)
	}
	return now.Sub(last) >= repeatEvery
}

func subjectOf(c health.Condition) string { return cmp.Or(c.AlertSubject, c.Subject) }

func stateKey(c health.Condition) string { return c.Alert + " " + subjectOf(c) }

// applyConditions returns the alerts that are due, and the state to store with them.
func (s State) applyConditions(now time.Time, list []health.Condition) (alerts []store.Alert, next State, changed bool) {
	next = s
	next.Alerted = map[string]time.Time{}
	maps.Copy(next.Alerted, s.Alerted)
	for _, c := range list {
		if !next.Changes(c, now) {
			continue
		}
		changed = true
		delete(next.Alerted, stateKey(c))
		if c.Active() {
			next.Alerted[stateKey(c)] = now
			alerts = append(alerts, store.Alert{At: now, Kind: c.Alert, Subject: subjectOf(c), Text: c.Message()})
		}
	}
	if changed { // an entry this old no longer delays an alert
		maps.DeleteFunc(next.Alerted, func(_ string, at time.Time) bool { return now.Sub(at) > repeatEvery })
	}
	return alerts, next, changed
}
