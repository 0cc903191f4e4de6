package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Without Options.Remember, a relay stores no authority, like those before 0.8.0.
//
//test:slow
func TestUpgradeInfersTheAuthority(t *testing.T) {
	t.Parallel()
	type step func(*rig)
	logEntry := func(op string, entry func(now time.Time) any) step {
		return func(r *rig) {
			now := r.Clock.Now()
			testkit.Succeeds(r.t, "log "+op, r.Store.Update(r.t.Context(), func(tx store.Tx) error { return store.AppendLog(tx, now, op, entry(now)) }))
		}
	}
	var (
		private  step = func(r *rig) { r.requireApproval(true) }
		open     step = func(r *rig) { r.requireApproval(false) }
		host     step = func(r *rig) { r.Enrol("laptop") }
		invite   step = func(r *rig) { r.invite(1) }
		approve  step = func(r *rig) { r.approve(wiretest.NewHost("expected")) }
		reject   step = func(r *rig) { r.reject(wiretest.NewHost("unwanted")) }
		admitted step = func(r *rig) { r.admitted("approved") }
		invited  step = func(r *rig) { testkit.Succeeds(r.t, "join", r.join(wiretest.NewHost("guest"), "", r.invite(1))) }
		asks     step = func(r *rig) { r.wantRefusedJoin(wiretest.NewHost("waiting"), "", wire.ReasonPending) }
		hosted   step = func(r *rig) {
			testkit.Succeeds(r.t, "save keys", r.Store.Update(r.t.Context(), func(tx store.Tx) error {
				return store.SetStateJSON(tx, "jwks", map[string]any{"issuer": "https://accounts.example", "fetched_at": r.Clock.Now()})
			}))
		}
		started  = logEntry("start", func(time.Time) any { return struct{}{} })
		restored = logEntry("restore", func(now time.Time) any {
			return map[string]time.Time{"at": now, "taken_at": now.Add(-2 * time.Second)} // before the previous step
		})
	)
	for _, c := range []struct {
		name  string
		steps []step
		want  string
	}{
		{"open", []step{host, reject}, ""},
		{"open with an unused invite", []step{host, invite}, ""},
		{"open with an approval in advance", []step{approve, host}, ""},
		{"open under 0.8.0 with an invite and no host", []step{started, invite}, ""},
		{"that store restored", []step{started, invite, reject, restored}, ""},
		{"only an invite", []step{invite}, relay.AuthorityApproval},
		{"restored over an empty, open store", []step{private, invite, started, restored}, relay.AuthorityApproval},
		{"private with a pending host", []step{private, asks}, relay.AuthorityApproval},
		{"private with an approved host", []step{private, admitted}, relay.AuthorityApproval},
		{"private with an invited host", []step{private, invited}, relay.AuthorityApproval},
		{"made private", []step{started, host, private}, relay.AuthorityApproval},
		{"private, then entered while its setting was lost", []step{private, admitted, open, host}, relay.AuthorityApproval},
		{"made hosted", []step{started, host, hosted}, relay.AuthorityJWKS},
		{"open after it was hosted", []step{hosted, host}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			for _, do := range c.steps {
				r.Clock.Advance(time.Second)
				do(r)
			}
			for range 2 {
				r.restartWith("")
				got := r.storedAuthority()
				testkit.Equal(t, "authority", got.Name, c.want)
				testkit.Equal(t, "unconfirmed", got.Inferred, c.want != "")
			}
			if c.want == "" {
				r.Enrol("visitor")
			}
		})
	}
}

func TestSettingConfirmsAnInferredAuthority(t *testing.T) {
	t.Parallel()
	for _, unsetFirst := range []bool{true, false} {
		r := newRig(t, withApproval)
		r.admitted("laptop")
		if unsetFirst {
			r.restartWith("")
		}
		for _, name := range []string{relay.AuthorityApproval, ""} {
			r.restartWith(name)
			testkit.Equal(t, "unconfirmed", r.storedAuthority().Inferred, false)
			r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
		}
		testkit.Equal(t, "logged changes", len(r.log("authority")), 0)
	}
}
