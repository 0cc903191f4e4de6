package relay_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// signIn returns a proof for a cloud key. All hosts share a client ID, as they may with Keycloak.
// Without a cloud key, the relay stores what 0.9.0 did.
func signIn(cloudKey string) string {
	return session{Account: "acme", Client: "shared", CloudKey: cloudKey, For: 15 * time.Minute}.proof()
}

// wantEnrolment checks the reason for which h is refused, or that it enrols if reason is "".
func (r *rig) wantEnrolment(h *wiretest.Host, proof, reason string) {
	r.t.Helper()
	err := r.TryEnrol(h, "", proof)
	if reason == "" {
		testkit.Succeeds(r.t, "enrol "+h.Name, err)
		return
	}
	e := refused(r.t, "enrol "+h.Name, err, relay.Forbidden, "DENIED")
	testkit.Equal(r.t, "reason for "+h.Name, e.Reason, reason)
	testkit.Equal(r.t, "the advice is complete", len(e.Text) < 200, true)
}

func denySignIn(r *rig, h *wiretest.Host) {
	r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{HostFP: h.Pub().Fingerprint(), ClientID: "shared"})
}

// signInCases start with a host whose cloud key is its name. reason refuses a copy of that sign-in.
var signInCases = []struct {
	name, reason string
	prepare      func(*rig, *wiretest.Host)
}{
	{"live", wire.ReasonSignInUsed, func(*rig, *wiretest.Host) {}},
	{"rotated", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) { r.rotated(r.rotated(h)) }},
	{"revoked", wire.ReasonSignInUsed, (*rig).revoke},
	{"denied", wire.ReasonSignInUsed, denySignIn},
	{"left", "", func(r *rig, h *wiretest.Host) { r.leave(r.rotated(h)) }},
	{"forgotten", "", func(r *rig, h *wiretest.Host) { r.forget(h) }},
	{"left-revoked", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) {
		r.leave(h)
		r.revoke(h)
	}},
	{"denied-forgotten", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) {
		denySignIn(r, h)
		r.forget(h)
	}},
	{"merged", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) {
		testkit.Must(r.rotate(h, r.Enrol("successor", signIn("successor"))))
	}},
	{"taken-over", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) {
		r.leave(h)
		r.Enrol("heir", signIn(h.Name))
		r.wantEnrolment(h, signIn(h.Name), wire.ReasonSignInUsed)
	}},
	{"denied-moved-on", wire.ReasonSignInUsed, func(r *rig, h *wiretest.Host) {
		denySignIn(r, h)
		for i := range 6 {
			r.wantEnrolment(h, session{Account: "other", Client: "other", CloudKey: fmt.Sprint(i), For: time.Minute}.proof(), "")
		}
		next := r.rotated(h)
		r.wantEnrolment(next, signIn(h.Name), wire.ReasonSignInUsed)
		r.leave(next)
	}},
}

func (r *rig) prepareSignInCases() {
	for _, c := range signInCases {
		c.prepare(r, r.Enrol(c.name, signIn(c.name)))
	}
}

func (r *rig) checkSignInCases() {
	for _, c := range signInCases {
		r.wantEnrolment(wiretest.NewHost(c.name), signIn(c.name), c.reason)
		r.wantEnrolment(wiretest.NewHost(c.name+"-2"), signIn(c.name), wire.ReasonSignInUsed)
	}
}

func manyEnrolments(s *setup) { s.Limits.EnrolPerMinute = 1000 }

func TestSignInEnrolsOneHost(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		r.prepareSignInCases()
		r.checkSignInCases()
		r.wantEnrolment(r.Enrol("mover", signIn("mover")), signIn("live"), wire.ReasonSignInUsed)
	}, manyEnrolments)
}

//test:slow
func TestSignInsSurviveARestore(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		first := r.Enrol("first", signIn(""))
		backup := r.snapshot()
		second, blocked := r.Enrol("second", signIn("")), r.Enrol("blocked", signIn("blocked"))
		r.wantEnrolment(first, signIn("image"), "")
		r.wantEnrolment(second, signIn("image"), "")
		denySignIn(r, blocked)
		r.prepareSignInCases()

		r.restore(backup, source)
		r.checkSignInCases()
		_, err := r.rotate(blocked, wiretest.NewHost(blocked.Name))
		refused(t, "a denied host rotates", err, relay.BadRequest, "DENIED")
		r.limitHosts(1)
		for _, h := range []*wiretest.Host{first, second} {
			r.wantEnrolment(r.rotated(r.rotated(h)), signIn("image"), "")
		}
		r.wantEnrolment(wiretest.NewHost("third"), signIn("image"), wire.ReasonSignInUsed)
	}, hosted, manyEnrolments)
}

func TestSignInsAreMergedFromTheBucket(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		lost := newRig(t, hosted)
		h := lost.Enrol("laptop", signIn("laptop"))
		records := []revocation.Record{testkit.Must(lost.Store.RevocationRecord(t.Context()))}
		testkit.Succeeds(t, "merge", r.Relay.MergeAccess(t.Context(), func(tx store.Tx) (int, []string, error) {
			return revocation.Merge(t.Context(), tx, records, r.Clock.Now())
		}))
		r.wantEnrolment(wiretest.NewHost("copy"), signIn("laptop"), wire.ReasonSignInUsed)
		next := r.rotated(h)
		_, err := r.authenticate(next)
		refused(t, "before it presents a token", err, relay.Unauthorized, "SESSION_EXPIRED")
		r.wantEnrolment(next, signIn("laptop"), "")
	})
}

func TestSignInSharedBeforeTheUpgrade(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		a, b, c := r.Enrol("a", signIn("")), r.Enrol("b", signIn("")), r.Enrol("c", signIn(""))
		separate := r.Enrol("separate", credential("separate"))
		r.Clock.Advance(time.Hour)
		b = r.rotated(b)
		for _, h := range []*wiretest.Host{a, b, c} {
			r.wantEnrolment(h, signIn("image"), "")
		}
		r.wantEnrolment(separate, signIn("image"), wire.ReasonSignInUsed)
		r.leave(a)
		r.wantEnrolment(wiretest.NewHost("d"), signIn("image"), wire.ReasonSignInUsed)
		r.wantEnrolment(c, signIn("own"), "")
		r.wantEnrolment(c, signIn("image"), wire.ReasonSignInUsed)
		r.revoke(c)
		r.wantEnrolment(r.rotated(b), signIn("image"), "")
	})
}

func TestSignInRowsAreBounded(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		stored := func() (rows string, changes int64) {
			r.View(func(v store.Reader) error {
				names, errNames := v.StateNames(state.SignInHosts, state.SignInHosts, 100)
				pending, err := relay.PendingAccessChange(v)
				rows, changes = strings.Join(names, " "), pending.Count
				return errors.Join(errNames, err)
			})
			return rows, changes
		}
		h := wiretest.NewHost("laptop")
		for i := range 8 {
			r.wantEnrolment(h, signIn(fmt.Sprint(i)), "")
		}
		h = r.rotated(h)
		_, before := stored()
		r.Clock.Advance(time.Minute)
		r.wantEnrolment(h, signIn("7"), "")
		rows, after := stored()
		testkit.Equal(t, "uploads for a renewal", after-before, 0)
		testkit.Equal(t, "rows", rows, "sign-in/4 sign-in/5 sign-in/6 sign-in/7")
		r.purge("acme")
		rows, _ = stored()
		testkit.Equal(t, "rows after a purge", rows, "")
	})
}

func TestReplicasAdmitOneOfTwoHosts(t *testing.T) {
	a, b := twoReplicas(t, hosted, limits(func(l *relay.Limits) { l.AccountHosts = 2 }))
	race := func(reason string, cloudKeys ...string) {
		results := make(chan error)
		for i, r := range []*rig{a, b} {
			go func() { results <- r.TryEnrol(wiretest.NewHost(fmt.Sprint(cloudKeys[i], i)), "", signIn(cloudKeys[i])) }()
		}
		winner, loser := <-results, <-results
		if winner != nil {
			winner, loser = loser, winner
		}
		testkit.Succeeds(t, "one host", winner)
		testkit.Equal(t, "reason", refused(t, "the other", loser, relay.Forbidden, "DENIED").Reason, reason)
	}
	race(wire.ReasonSignInUsed, "same", "same")
	race(wire.ReasonAccountFull, "one", "two")
}

//test:slow
func TestHostThatARestoreLostCanBeRevokedAndPurged(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		backup := r.snapshot()
		lost, rotated, stolen := r.Enrol("lost", signIn("lost")), r.Enrol("rotated", signIn("rotated")), r.Enrol("stolen", signIn("stolen"))
		mover, elsewhere := r.Enrol("mover", signIn("mover")), session{Account: "other", Client: "other", CloudKey: "other", For: time.Minute}.proof()
		r.wantEnrolment(mover, elsewhere, "")
		r.restore(backup, withRecord)
		rotated = r.rotated(rotated)
		revoked, err := r.Relay.RevokeHost(t.Context(), stolen.Pub(), operator)
		testkit.Equal(t, fmt.Sprint("revoked, with error ", err), revoked, true)
		r.View(func(v store.Reader) error {
			plan, err := relay.PlanPurge(v, "acme")
			testkit.Equal(t, "planned keys", plan.Keys, 4)
			return err
		})
		testkit.Equal(t, "purged keys", r.purge("acme").Keys, 4)
		for _, p := range testkit.Must(r.copyable().RevocationRecord(t.Context())).Policies {
			testkit.Equal(t, p.Value+" names the account", strings.Contains(p.Value, "acme"), false)
		}
		for _, h := range []*wiretest.Host{lost, rotated, stolen} {
			refused(t, h.Name, r.TryEnrol(h, "", elsewhere), relay.Forbidden, "REVOKED")
		}
		r.wantEnrolment(mover, elsewhere, "")
	})
}

func TestSignInDeniedBeforeItWasRecorded(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		old, desk := r.Enrol("laptop", signIn("")), r.Enrol("desk", signIn(""))
		r.deny(relay.SourceIssuer, r.issueList(0, relay.DenyEntry{HostFP: old.Pub().Fingerprint(), ClientID: "shared"}))
		for _, name := range []string{"copy", "laptop"} {
			refused(t, name, r.TryEnrol(wiretest.NewHost(name), "", signIn("stolen")), relay.Forbidden, "DENIED")
		}
		r.wantEnrolment(desk, signIn("desk"), "")
		r.Enrol("stranger", session{Account: "other", Client: "shared", CloudKey: "stranger"}.proof())
		r.Enrol("tablet", session{Account: "acme", Client: "tablet", CloudKey: "tablet"}.proof())
		r.Clock.Advance(16 * time.Minute)
		r.Enrol("laptop", signIn("new"))
	})
}
