package health

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// A reported condition can disappear without a repair: its process stops, it expires, or its
// replica no longer leads. So the Ledger lists the processes in which the operation has failed,
// and the alert is resolved only once that list is empty.
//
// A process takes itself off the list when the operation succeeds there. If no process has the
// condition but the list is not empty, the alert is unconfirmed. The next success in any process
// then empties the list, and so does the operator's acknowledgement.

// failingIn returns the processes in which the operation of an alert has not succeeded since it failed.
func (l Ledger) failingIn(alert string) []string {
	if _, open := l.Alerted[alert]; !open || !l.Episodes[alert].Reported {
		return nil
	}
	if list, known := l.Failing[alert]; known {
		return list
	}
	return []string{l.Episodes[alert].RaisedBy}
}

// confirmation takes processes off the list of an alert.
type confirmation struct {
	key       string
	processes []string
}

func (l *Ledger) confirm(c confirmation) {
	if list := l.failingIn(c.key); len(list) > 0 {
		l.Failing[c.key] = slices.DeleteFunc(slices.Clone(list), func(id string) bool { return slices.Contains(c.processes, id) })
	}
}

// planConfirmations adds the successes of this process to p, and updates a.unconfirmed.
func (a *alerter) planConfirmations(s situation, p *plan) {
	present, unconfirmed := s.present(), map[string]bool{}
	list := func(l Ledger) (list []confirmation) {
		for alert, e := range l.Episodes {
			failing, operation := l.failingIn(alert), e.condition().key()
			if len(failing) == 0 {
				continue
			}
			if slices.Contains(failing, s.Self) { // it takes the place of the processes that have gone
				isLive := func(id string) bool { return id == s.Self || slices.Contains(s.Replicas, id) }
				list = append(list, confirmation{alert, slices.DeleteFunc(slices.Clone(failing), isLive)})
			}
			succeeded := a.registry.awaitSuccess(operation)
			absent := !slices.ContainsFunc(present, func(c Condition) bool { return c.key() == operation })
			switch {
			case absent && a.unconfirmed[alert]:
				unconfirmed[alert] = true
				if succeeded {
					list = append(list, confirmation{alert, failing})
				}
			case succeeded && slices.Contains(failing, s.Self):
				list = append(list, confirmation{alert, []string{s.Self}})
				if len(failing) > 1 { // the alert may now be unconfirmed
					a.registry.Wake()
				}
			case absent:
				unconfirmed[alert] = true
				if succeeded { // it may be older than the failure
					a.registry.forgetSuccess(operation)
				}
			}
		}
		return list
	}
	p.stored.confirm, p.direct.confirm = list(a.stored), list(a.direct)
	a.unconfirmed = unconfirmed
}

// inheritAlerts lets every success since the start of this process confirm the alerts of l.
func (a *alerter) inheritAlerts(l Ledger) {
	if a.unconfirmed == nil {
		a.unconfirmed = map[string]bool{}
	}
	for alert := range l.Alerted {
		a.unconfirmed[alert] = true
	}
}

// listHandovers returns the unconfirmed direct alerts that have been sent. They move to the store,
// where other replicas and the operator can end them.
func (a *alerter) listHandovers() Ledger {
	return a.direct.filter(func(alert string) bool { return a.unconfirmed[alert] && a.isSent(alert) })
}

// awaitSuccess reports whether the last outcome of an operation was a success. If not, the next
// success wakes the Monitor.
func (r *Registry) awaitSuccess(operation key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	succeeded := r.succeeded[operation]
	r.succeeded[operation] = succeeded
	return succeeded
}

func (r *Registry) forgetSuccess(operation key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.succeeded[operation] = false
}

func (r *Registry) recordSuccess(operation key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if succeeded, awaited := r.succeeded[operation]; awaited && !succeeded {
		r.Wake()
	}
	r.succeeded[operation] = true
	r.end(r.episodes[operation])
}

// Unconfirmed returns the conditions behind the open alerts of l that only wait for a success.
// active lists the conditions of all replicas.
func (r *Registry) Unconfirmed(l Ledger, active []Condition) []Condition {
	return slices.DeleteFunc(l.ListAbsent(active), func(c Condition) bool {
		return len(l.failingIn(c.ledgerKey)) == 0 || r.awaitSuccess(c.key())
	})
}

// ListAbsent returns the conditions behind the open alerts that no active condition keeps open.
func (l Ledger) ListAbsent(active []Condition) (list []Condition) {
	for _, alert := range slices.Sorted(maps.Keys(l.Alerted)) {
		e, known := l.Episodes[alert]
		if known && !slices.ContainsFunc(active, func(c Condition) bool { return c.alertKey() == alert }) {
			c := e.condition()
			c.Since, c.ledgerKey = e.Since, alert
			list = append(list, c)
		}
	}
	return list
}

// DescribeUnconfirmed returns the notice for conditions from a Ledger. It is absent if there are none.
func DescribeUnconfirmed(list []Condition) Condition {
	if len(list) == 0 {
		return AlertUnconfirmed.If(false)
	}
	var names []string
	for _, c := range list {
		names = append(names, strings.TrimSpace(c.ID+" "+c.Subject))
	}
	notice := AlertUnconfirmed.Because("", strings.Join(names, ", "))
	notice.Since = slices.MinFunc(list, func(a, b Condition) int { return a.Since.Compare(b.Since) }).Since
	return notice
}

// Acknowledge returns the update that resolves the alerts of conditions from a Ledger without a success.
func Acknowledge(list []Condition, now time.Time) *Update {
	u := &Update{now: now}
	for _, c := range list {
		u.resolve = append(u.resolve, endedAlert{key: c.ledgerKey, at: now, acknowledged: true})
	}
	return u
}
