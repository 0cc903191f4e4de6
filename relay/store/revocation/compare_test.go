package revocation

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestAccessLacks(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	block := Denial{ID: 1, HostFP: "a", Until: now.Add(time.Hour)}
	revoked := func(host byte) []Enrolment { return []Enrolment{{Key: wire.PublicKey{host}}} }
	old := Record{Revoked: revoked(1), Denials: []Denial{block}, LastDenial: 1}
	for _, c := range []struct {
		name  string
		a     Record
		after time.Duration
		want  int
	}{
		{"unchanged", old, 0, 0},
		{"empty", Record{}, 0, 2},
		{"another host revoked", Record{Revoked: revoked(2), Denials: old.Denials}, 0, 1},
		{"block lost", Record{Revoked: revoked(1)}, 0, 1},
		{"block expired", Record{Revoked: revoked(1)}, 2 * time.Hour, 0},
		{"block lifted", Record{Revoked: revoked(1), Lifted: []store.LiftedDenial{{ID: 1, Digest: block.digest()}}}, 0, 0},
		{"block renumbered", Record{Revoked: revoked(1), Denials: []Denial{{ID: 7, HostFP: "a"}}}, 0, 0},
		{"bulk unblock", Record{Revoked: revoked(1), Lifted: make([]store.LiftedDenial, tables.KeepLifted), LastDenial: 2000}, 0, 0},
	} {
		if got := c.a.Lacks(old, now.Add(c.after)); got != c.want {
			t.Errorf("%s: got %d; want %d", c.name, got, c.want)
		}
	}
}

func TestPrunedDeparturesAreNotLacked(t *testing.T) {
	var all Record
	for i := range int64(store.KeepDepartures + 5) {
		for _, kind := range []string{state.PolicyLeft, state.PolicyForgotten} {
			all.Policies = append(all.Policies, Policy{kind, fmt.Sprint(i), `{"routine":true}`, time.Unix(i, 0)})
		}
	}
	pruned, rolledBack := Record{Policies: all.RecentPolicies()}, Record{Policies: all.Policies[:len(all.Policies)-2]}
	testkit.Equal(t, "kept", len(pruned.Policies), 2*store.KeepDepartures)
	testkit.Equal(t, "lacked after pruning", pruned.Lacks(all, time.Time{}), 0)
	testkit.Equal(t, "lacked after a rollback", rolledBack.Lacks(all, time.Time{}), 2)

	key, longAgo := wire.PublicKey{1}, time.Unix(1, 0)
	for _, kind := range []string{state.PolicyLeft, state.PolicyForgotten, state.PolicySignIns} {
		all.Policies = append(all.Policies, Policy{kind, key.String(), `{"routine":true}`, longAgo})
	}
	all.Denials = []Denial{{ID: 1, HostFP: key.Fingerprint(), Until: longAgo}}
	uploaded := Record{Policies: all.RecentPolicies(), Denials: all.Denials}
	testkit.Equal(t, "kept of a denied host", len(uploaded.Policies)-len(pruned.Policies), 3)
	testkit.Equal(t, "lacked after its denial expired", pruned.Lacks(uploaded, longAgo), 0)
}
