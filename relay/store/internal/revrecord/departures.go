package revrecord

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// RecentPolicies returns the policies without the hosts that left before the latest store.KeepDepartures.
func (rec Record) RecentPolicies() []Policy {
	return withoutDepartures(rec.Policies, rec.departureCutoff())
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

// withoutDepartures returns the policies without the hosts that left before the given time.
func withoutDepartures(policies []Policy, before time.Time) []Policy {
	old := map[string]bool{}
	for _, p := range policies {
		if p.Kind == store.PolicyLeft && p.Value != "" && p.ChangedAt.Before(before) {
			old[p.Subject] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(policies), func(p Policy) bool {
		isDeparture := p.Kind == store.PolicyLeft || p.Kind == store.PolicyForgotten
		return isDeparture && old[p.Subject]
	})
}
