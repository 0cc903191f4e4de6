package revocation

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RecentPolicies returns the policies without the hosts that left before the latest
// store.KeepDepartures. It keeps those that are revoked or denied, whose sign-ins are not free.
func (rec Record) RecentPolicies() []Policy {
	revoked, denied := rec.revokedByKey(), map[string]bool{}
	for _, d := range rec.Denials {
		denied[d.HostFP] = true
	}
	old := rec.departedBefore(rec.departureCutoff())
	maps.DeleteFunc(old, func(subject string, _ bool) bool {
		key, err := wire.ParsePublicKey(subject)
		if err != nil {
			return false
		}
		_, isRevoked := revoked[key]
		return isRevoked || denied[key.Fingerprint()]
	})
	return rec.withoutDepartures(old)
}

// departureCutoff returns the time up to which rec may have dropped the hosts that left.
func (rec Record) departureCutoff() time.Time {
	var times []time.Time
	for _, p := range rec.Policies {
		if p.Kind == state.PolicyLeft { // also a removed one, so that the cutoff never moves back
			times = append(times, p.ChangedAt)
		}
	}
	if len(times) < store.KeepDepartures {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-store.KeepDepartures]
}

// isRoutineRemoval reports whether the value of a state.PolicyForgotten is that of a host that has
// left, or that had no approval when the sweep forgot it.
func isRoutineRemoval(value []byte) bool {
	var host struct{ Routine bool }
	return json.Unmarshal(value, &host) == nil && host.Routine
}

// RecordRoutineRemoval records that a key has no enrolment, as the sweep does for a host without an
// approval. The key may enrol again, and until then its rows are pruned like those of a host that has left.
func (m *Merger) RecordRoutineRemoval(key wire.PublicKey) error {
	if _, err := m.Tx.Policy(state.PolicyForgotten, key.String()); !errors.Is(err, store.ErrNotFound) {
		return err
	}
	errLeft := m.Tx.SetPolicy(store.Policy{Kind: state.PolicyLeft, Subject: key.String(), ChangedAt: m.At}) // see departureCutoff
	errForgotten := m.Tx.SetPolicy(store.Policy{Kind: state.PolicyForgotten, Subject: key.String(), Value: []byte(`{"routine":true}`), ChangedAt: m.At})
	return errors.Join(errLeft, errForgotten)
}

// departedBefore returns the keys whose routine removal, by leaving or by the sweep, was before the given time.
func (rec Record) departedBefore(before time.Time) map[string]bool {
	routine, old := map[string]bool{}, map[string]bool{}
	for _, p := range rec.Policies {
		if p.Kind == state.PolicyForgotten {
			routine[p.Subject] = isRoutineRemoval([]byte(p.Value))
		}
	}
	for _, p := range rec.Policies {
		if p.Kind == state.PolicyLeft && routine[p.Subject] && p.ChangedAt.Before(before) {
			old[p.Subject] = true
		}
	}
	return old
}

// withoutDepartures returns the policies without those that pruning these keys deletes.
func (rec Record) withoutDepartures(keys map[string]bool) []Policy {
	return slices.DeleteFunc(slices.Clone(rec.Policies), func(p Policy) bool {
		return keys[p.Subject] && state.PolicyKindOf(p.Kind).Prune == state.WithDeparture
	})
}
