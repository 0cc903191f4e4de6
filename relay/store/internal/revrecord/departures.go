package revrecord

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/staterow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RecentPolicies returns the policies without the hosts that left before the latest store.KeepDepartures.
func (rec Record) RecentPolicies() []Policy {
	return rec.withoutDepartures(rec.departureCutoff())
}

// departureCutoff returns the time up to which rec may have dropped the hosts that left.
func (rec Record) departureCutoff() time.Time {
	var times []time.Time
	for _, p := range rec.Policies {
		if p.Kind == store.PolicyLeft { // also a removed one, so that the cutoff never moves back
			times = append(times, p.ChangedAt)
		}
	}
	if len(times) < store.KeepDepartures {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-store.KeepDepartures]
}

// withoutDepartures returns the policies without the hosts that left before the given time. It
// keeps the sign-ins of those that are revoked or denied.
func (rec Record) withoutDepartures(before time.Time) []Policy {
	old := map[string]bool{}
	for _, p := range rec.Policies {
		if p.Kind == store.PolicyLeft && p.Value != "" && p.ChangedAt.Before(before) {
			old[p.Subject] = true
		}
	}
	revoked, denied := rec.revokedByKey(), map[string]bool{}
	for _, d := range rec.Denials {
		denied[d.HostFP] = true
	}
	return slices.DeleteFunc(slices.Clone(rec.Policies), func(p Policy) bool {
		if !old[p.Subject] {
			return false
		}
		if p.Kind == staterow.PolicySignIns {
			key, err := wire.ParsePublicKey(p.Subject)
			_, isRevoked := revoked[key]
			return err == nil && !isRevoked && !denied[key.Fingerprint()]
		}
		return p.Kind == store.PolicyLeft || p.Kind == store.PolicyForgotten
	})
}
