package offsite

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestCountLacked(t *testing.T) {
	// invite returns a record with an invite for three hosts, which has admitted a host for each letter.
	invite := func(hosts, ended string) (a revocation.Record) {
		value := store.Invite{MaxUses: 3, Uses: len(hosts), CreatedAt: created, ExpiresAt: created.Add(day), Ended: ended}
		a.Policies = []revocation.Policy{{Kind: state.PolicyInvite, Subject: "id", Value: string(testkit.Must(json.Marshal(value))), ChangedAt: created}}
		for _, host := range hosts {
			a.Policies = append(a.Policies, revocation.Policy{Kind: state.PolicyAdmission, Subject: string(host), Value: `{"state":"approved","invite":"id"}`, ChangedAt: created})
		}
		return a
	}
	const left, forgotten = `{"routine":true}`, "{}"
	ended := func(how string, at time.Time) revocation.Record {
		return revocation.Record{Policies: []revocation.Policy{{Kind: state.PolicyForgotten, Subject: "a", Value: how, ChangedAt: at}}}
	}
	revoked := invite("", store.InviteRevoked)
	published := revocation.Record{Published: []revocation.PublishedLink{{Rotation: revocation.Rotation{Old: wire.PublicKey{'a'}, New: wire.PublicKey{'b'}}}}}
	for _, c := range []struct {
		name string
		divergence
		want int
	}{
		{"an invite was used", divergence{ours: invite("a", ""), theirs: invite("ab", "")}, 1},
		{"each side used it once", divergence{ours: invite("a", ""), theirs: invite("b", "")}, 1},
		{"only we used it again", divergence{ours: invite("ab", ""), theirs: invite("a", "")}, 0},
		{"a recovery closed it", divergence{ours: invite("a", ""), theirs: invite("a", store.InviteClosed)}, 0},
		{"they revoked it, and we used it", divergence{ours: invite("a", ""), theirs: revoked}, 1},
		{"they revoked it, and we spent it", divergence{ours: invite("abc", ""), theirs: revoked}, 0},
		{"it has expired since", divergence{ours: invite("", ""), theirs: revoked, now: created.Add(day)}, 0},
		{"they created it", divergence{theirs: revoked, since: created.Add(-time.Hour)}, 0},
		{"we may not have uploaded it", divergence{theirs: revoked, since: created.Add(time.Hour)}, 1},
		{"its origin is unknown", divergence{theirs: revoked}, 1},
		{"a host left", divergence{theirs: ended(left, created)}, 0},
		{"it freed a name in an account", divergence{theirs: ended(`{"account":"acme","routine":true}`, created)}, 1},
		{"they forgot it after it left", divergence{ours: ended(left, created), theirs: ended(forgotten, created.Add(day))}, 1},
		{"it was forgotten, returned and left", divergence{ours: ended(left, created.Add(day)), theirs: ended(forgotten, created)}, 0},
		{"a rotation was published", divergence{theirs: published}, 1},
		{"it was published to both", divergence{ours: published, theirs: published}, 0},
		{"we had retired its key", divergence{ours: revocation.Record{Revoked: []revocation.Enrolment{revocationOf('a')}}, theirs: published}, 0},
	} {
		c.ours, c.theirs = combineAccess([]revocation.Record{c.ours}), combineAccess([]revocation.Record{c.theirs})
		if got := c.countLacked(); got != c.want {
			t.Errorf("%s: got %d; want %d", c.name, got, c.want)
		}
	}
}
