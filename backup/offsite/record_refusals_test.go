package offsite

import (
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRefusalsAdmitNobody(t *testing.T) {
	key := func(b byte) wire.PublicKey { return wire.PublicKey{b} }
	r := Record{Access: revocation.Record{
		Revoked:   []revocation.Enrolment{{Key: key('a')}, {Key: key('b')}, {Key: key('x')}},
		Rotations: []revocation.Rotation{{Old: key('a'), New: key('b')}, {Old: key('x'), New: key('y')}},
		Lifted:    []store.LiftedDenial{{ID: 1}},
		Policies: []revocation.Policy{
			{Kind: "admin-token-revoked", Value: `{}`}, {Kind: "withheld", Value: "[]"}, {Kind: "admission", Value: `{"state":"rejected"}`}, {Kind: "authority", Value: `{"name":"approval"}`},
			{Kind: "withheld"}, {Kind: "admission", Value: `{"state":"approved"}`}, {Kind: "authority", Value: `{"name":"host-key"}`},
			{Kind: "authority"}, {Kind: "invite", Value: `{}`}, {Kind: "admin-token", Value: `{}`}, {Kind: "admin-token-revoked"},
		},
	}}
	got := r.Refusals()
	if len(got.Revoked) != 2 || len(got.Rotations) != 1 || got.Rotations[0].New != key('b') || len(got.Lifted) != 0 || !slices.Equal(got.Policies, r.Access.Policies[:4]) {
		t.Errorf("got %+v; want the two keys of the revoked host, and the first four policies", got)
	}
}
