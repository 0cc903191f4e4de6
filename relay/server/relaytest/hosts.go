package relaytest

import (
	"context"
	"encoding/json"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Enrol creates a host and enrols it. The authority gets proof, if there is one,
// as a JSON string.
func (r *Rig) Enrol(name string, proof ...string) *wiretest.Host {
	r.t.Helper()
	h := wiretest.NewHost(name)
	testkit.Succeeds(r.t, "enrol "+name, r.TryEnrol(h, "", proof...))
	return h
}

// TryEnrol requests a challenge for h and submits it.
func (r *Rig) TryEnrol(h *wiretest.Host, ownerFP string, proof ...string) error {
	challenge, err := r.Relay.Challenge(r.t.Context(), h.Name, h.Pub().String())
	if err != nil {
		return err
	}
	return r.SubmitChallenge(h, challenge, ownerFP, proof...)
}

// SubmitChallenge signs a challenge and completes an enrolment with it.
func (r *Rig) SubmitChallenge(h *wiretest.Host, challenge, ownerFP string, proof ...string) error {
	q := EnrolRequest(h, challenge, ownerFP)
	if len(proof) > 0 {
		q.Proof = testkit.Must(json.Marshal(proof[0]))
	}
	return r.Relay.Enrol(context.Background(), q)
}

// EnrolRequest returns h's signed response to a challenge.
func EnrolRequest(h *wiretest.Host, challenge, ownerFP string) relay.EnrolRequest {
	return relay.EnrolRequest{
		Host: h.Name, Key: h.Pub().String(), OwnerFP: ownerFP,
		Sig: h.Key.Sign(wire.EnrolPayload(challenge, h.Name, h.Pub(), ownerFP)),
	}
}

// Caller returns h as a caller, without authenticating it.
func Caller(h *wiretest.Host) relay.Caller {
	return relay.Caller{Enrolment: store.Enrolment{Key: h.Pub(), Name: h.Name}}
}
