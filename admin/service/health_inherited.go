package service

import (
	"cmp"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// This file separates what a staging copy has inherited from production from what it did itself.
// The checks leave out the former. Lists and totals still show both.

// inheritance describes a staging copy's store at its first start, or its first since a restore.
// The zero value includes nothing. Its JSON is a stored format.
type inheritance struct {
	At     time.Time                 `json:"at"`
	Queues map[string]inheritedQueue `json:"queues,omitempty"` // those near their quotas, by name
	Poison int64                     `json:"poison,omitempty"` // evidence events
}

type inheritedQueue struct {
	Items int64 `json:"items"`
	Bytes int64 `json:"bytes"`
	Full  bool  `json:"full,omitempty"`
}

// includes reports whether something that happened at t happened to production.
func (in inheritance) includes(t time.Time) bool { return t.Before(in.At) }

func (l *Local) isCopy() bool { return l.o.IsCopy || l.o.ReadOnlyBucket != "" }

func (l *Local) isRehearsal() bool {
	return cmp.Or(l.ownSetup(), &admin.Setup{}).Rehearsal
}

// isStaging is false for a rehearsal, which may be production with a setting left on.
func (l *Local) isStaging() bool { return l.isCopy() && !l.isRehearsal() }

// readInheritance returns the zero value unless the relay is a staging copy. A command's settings
// alone do not make it one.
func (l *Local) readInheritance(r store.Reader) (inheritance, error) {
	if !l.isStaging() {
		return inheritance{}, nil
	}
	in, err := store.StateJSON[inheritance](r, state.Inherited)
	if in.At.IsZero() && l.serving.Load() { // as when a reload has turned a rehearsal into a staging copy
		in.At = store.Time(l.started)
	}
	return in, err
}

// recordInheritance updates the stored inheritance when the relay starts.
func (l *Local) recordInheritance(tx store.Tx) error {
	saved, err := store.StateJSON[inheritance](tx, state.Inherited)
	if err != nil {
		return err
	}
	if !l.isCopy() && !saved.At.IsZero() { // a promoted copy is responsible for all of its store
		return tx.SetState(state.Inherited, nil)
	}
	if !l.isStaging() {
		return nil
	}
	restores, err := tx.Log("restore", 0, 1)
	if err != nil {
		return err
	}
	wasRestored := len(restores) > 0 && restores[0].At.After(saved.At)
	clockWasAhead := saved.At.After(l.now())
	if !saved.At.IsZero() && !wasRestored && !clockWasAhead {
		return nil
	}
	in, err := l.measureInheritance(tx)
	if err != nil {
		return err
	}
	// Production's open alerts are not the copy's to resolve, and its process has not crashed.
	return errors.Join(tx.SetState(state.AlertLedger, nil), tx.SetState(state.Serving, nil), store.SetStateJSON(tx, state.Inherited, in))
}

// measureInheritance takes all that the store has now for inherited.
func (l *Local) measureInheritance(r store.Reader) (inheritance, error) {
	in := inheritance{At: store.Time(l.started), Queues: map[string]inheritedQueue{}}
	queues, err := l.o.Relay.FullQueues(r)
	if err != nil {
		return in, err
	}
	for _, u := range queues {
		in.Queues[u.Name()] = inheritedQueue{u.Items, u.Bytes, u.Full}
	}
	counts, err := l.evidenceCounts(r)
	if counts != nil {
		in.Poison = counts.ByState[evidence.Poison]
	}
	return in, err
}

// omitQueues returns list without the queues that only inherited mail fills.
func (in inheritance) omitQueues(r store.Reader, list []relay.QuotaUsage) (own []relay.QuotaUsage, _ error) {
	for _, u := range list {
		if inherited, err := in.includesQueue(r, u); err != nil {
			return nil, err
		} else if !inherited {
			own = append(own, u)
		}
	}
	return own, nil
}

// includesQueue reports whether u is no fuller than it was inherited, and has not drained since.
func (in inheritance) includesQueue(r store.Reader, u relay.QuotaUsage) (bool, error) {
	was, known := in.Queues[u.Name()]
	beganToReject := u.Full && !was.Full
	if !known || u.Items > was.Items || u.Bytes > was.Bytes || beganToReject {
		return false, nil
	}
	if u.Kind != relay.QuotaOfAccount {
		q, err := r.Queue(u.Host.Key)
		return in.includes(q.Oldest), translateNotFound(err, nil)
	}
	var oldest time.Time // of any queue, because an account has many
	err := r.Queues(store.ByOldest, nil, func(q store.Queue) bool { oldest = q.Oldest; return false })
	return in.includes(oldest), err
}

// omitRuns returns j without production's runs.
func (in inheritance) omitRuns(j jobs.State) jobs.State {
	if j.Last != nil && in.includes(j.Last.StartedAt) {
		j.Last = nil
	}
	if j.LastOK != nil && in.includes(j.LastOK.StartedAt) {
		j.LastOK = nil
	}
	return j
}

// countOwnHeld counts the items that this relay has held.
func (s *survey) countOwnHeld(r store.Reader) (n int64, err error) {
	if s.inherited.At.IsZero() || s.Totals.Held == 0 {
		return s.Totals.Held, nil
	}
	err = r.Held(func(it store.HeldItem) bool {
		if !s.inherited.includes(it.HeldAt) {
			n++
		}
		return true
	})
	return n, err
}

// countOwnUnresolved counts this relay's failed and doubtful alert deliveries by state. since is
// when the first of them ended, or zero if there are none.
func (s *survey) countOwnUnresolved(r store.Reader) (counts map[string]int64, since time.Time, _ error) {
	if s.Waiting == nil {
		return nil, since, nil
	}
	if s.inherited.At.IsZero() {
		return s.Deliveries, s.Waiting.EndedAt, nil
	}
	counts = map[string]int64{}
	for _, state := range []string{store.DeliveryReview, store.DeliveryFailed} {
		if err := r.Deliveries(state, nil, func(d store.Delivery) bool { // newest first
			if s.inherited.includes(d.CreatedAt) {
				return false
			}
			counts[state]++
			since = earliest(since, d.EndedAt)
			return true
		}); err != nil {
			return nil, since, err
		}
	}
	return counts, since, nil
}
