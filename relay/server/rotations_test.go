package server_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestRotationRoutes(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.RotationsPerDay = 1 }))
	a, b, c := r.enrol("alpha"), wiretest.NewHost("alpha"), wiretest.NewHost("alpha")
	link := func(from, to *wiretest.Host) json.RawMessage {
		return wire.MakeRotation(from.Key, to.Key, "alpha", to.Enc.Public(), r.Clock.Now())
	}
	first := link(a, b)
	r.call(nil, "POST", "/v2/relay/rotate", m{"rotation": first}).wantStatus(200)
	r.Clock.Advance(1500 * time.Millisecond)
	res := r.call(nil, "POST", "/v2/relay/rotate", m{"rotation": link(b, c)}).wantStatus(429, "ROTATION_LIMIT")
	testkit.Equal(t, "Retry-After", res.header.Get("Retry-After"), "86399")

	const lookup, publish = "/v2/relay/rotations/lookup", "/v2/relay/rotations"
	keys := slices.Repeat([]string{a.Pub().String()}, 101)
	r.call(b, "POST", lookup, m{"keys": keys[:100]}).wantStatus(200).wantBody(`{"rotations":[%s],"more":false}`, first)
	r.call(b, "POST", lookup, m{"keys": keys}).wantStatus(400, "BAD_BATCH")
	r.call(b, "POST", lookup, m{"keys": keys[:1], "former": keys}).wantStatus(400, "BAD_BATCH")
	r.call(b, "POST", lookup, m{"keys": keys[:1], "former": []string{"x"}}).wantStatus(400, "BAD_KEY")
	r.call(b, "POST", lookup, m{"keys": keys[:0], "former": keys[:1]}).wantStatus(200).wantBody(`{"rotations":[],"more":false}`)
	r.call(nil, "POST", lookup, m{"keys": keys[:1]}).wantStatus(401)
	r.call(b, "POST", publish, m{"rotations": make([]int, 1001)}).wantStatus(400, "BAD_BATCH")
	r.call(c, "POST", publish, m{"rotations": []any{link(b, c)}}).wantStatus(401)

	if _, err := r.Relay.RevokeHost(t.Context(), b.Pub(), relay.Action{Actor: "test"}); err != nil {
		t.Fatal(err)
	}
	r.call(r.enrol("peer"), "POST", lookup, m{"keys": []wire.PublicKey{b.Pub(), c.Pub()}, "former": keys[:1]}).
		wantStatus(200).wantBody(`{"rotations":[],"more":false,"revoked":["%s","%s"]}`, b.Pub(), a.Pub())
}
