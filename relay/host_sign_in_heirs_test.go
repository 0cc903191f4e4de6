package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// passSignIn has h leave, and enrols a new key with its name and sign-in.
func (r *rig) passSignIn(h *wiretest.Host) *wiretest.Host {
	r.leave(h)
	return r.Enrol(h.Name, signIn(h.Name))
}

var waysToEndAHost = map[string]func(*rig, *wiretest.Host){
	"revoked": (*rig).revoke,
	"by-both": denySignIn,
	"by-key":  func(r *rig, h *wiretest.Host) { r.denyBriefly(relay.SourceIssuerList, byKey(h)) },
}

//test:slow
func TestHeirOfASignInEndsWithItsFirstHost(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		backup, first, heirs := r.snapshot(), map[string]*wiretest.Host{}, map[string]*wiretest.Host{}
		for name := range waysToEndAHost {
			first[name] = r.Enrol(name, signIn(name))
			left := r.rotated(first[name])
			heirs[name] = r.rotated(r.passSignIn(r.passSignIn(r.passSignIn(left))))
			r.rotated(left)
		}
		r.restore(backup, withRecord)
		for name, end := range waysToEndAHost {
			r.wantEnrolment(heirs[name], signIn(name), "")
			end(r, first[name])
			_, err := r.authenticate(heirs[name])
			testkit.Equal(t, name+": the heir is served", err == nil, false)
			r.wantEnrolment(wiretest.NewHost("copy"), signIn(name), wire.ReasonSignInUsed)
			r.wantReplaceable(heirs[name], true)
		}
	}, manyEnrolments)
}

func TestHeirKeepsOnlyASignInOfItsOwn(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		for name, end := range waysToEndAHost {
			first := r.Enrol(name, signIn(name))
			heir := r.passSignIn(first)
			r.wantEnrolment(heir, signIn("own-"+name), "")
			end(r, first)
			r.caller(heir)
			r.wantEnrolment(heir, signIn(name), wire.ReasonSignInUsed)
			r.leave(heir)
			r.wantEnrolment(wiretest.NewHost("copy"), signIn(name), wire.ReasonSignInUsed)
		}
	}, manyEnrolments)
}

func TestHeirOfABlockedOrStolenHost(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		stolen := r.passSignIn(r.Enrol("laptop", signIn("laptop")))
		thief := r.passSignIn(stolen)
		r.pushed(thief, relaytest.Mail(thief, r.Enrol("desk", signIn("desk"))), "accepted")
		r.block(stolen.Pub(), time.Time{}, operator)
		r.wantEnrolment(thief, signIn("laptop"), wire.ReasonSignInUsed)
		r.liftNewestDenial()
		r.wantEnrolment(thief, signIn("laptop"), "")
		done, err := r.Relay.RevokeStolen(t.Context(), stolen.Pub(), operator)
		testkit.NoError(t, err)
		testkit.Equal(t, "held", done.Held, 1)
		testkit.Equal(t, "log entries", len(r.log("revoke")), 2)
	})
}
