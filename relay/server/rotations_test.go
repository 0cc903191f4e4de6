package server_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
	former := slices.Repeat(keys[:1], 1001)
	r.call(b, "POST", lookup, m{"keys": keys[:100], "former": former[:1000]}).wantStatus(200)
	r.call(b, "POST", lookup, m{"keys": keys[:1], "former": former}).wantStatus(400, "BAD_BATCH")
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

// updateCounter counts a store's write transactions, including those that are rolled back.
type updateCounter struct {
	store.Store
	updates atomic.Int64
}

func (s *updateCounter) Update(ctx context.Context, fn func(store.Tx) error) error {
	s.updates.Add(1)
	return s.Store.Update(ctx, fn)
}

func TestRepeatedRotationsLeaveTheAddressLimit(t *testing.T) {
	const path, perMinute = "/v2/relay/rotate", 1
	st := &updateCounter{}
	r := newRig(t, noRates, func(s *setup) {
		s.Wrap = func(inner store.Store) store.Store { st.Store = inner; return st }
	})
	r.direct = true
	rotation := func(from, to *wiretest.Host) m {
		return m{"rotation": json.RawMessage(wire.MakeRotation(from.Key, to.Key, "alpha", to.Enc.Public(), r.Clock.Now()))}
	}
	a, b, c := r.enrol("alpha"), wiretest.NewHost("alpha"), wiretest.NewHost("alpha")
	recorded, fresh, unknown := rotation(a, b), rotation(b, c), rotation(wiretest.NewHost("alpha"), c)
	r.call(nil, "POST", path, recorded).wantStatus(200)
	r.Limits.EnrolPerMinute = perMinute
	r.Relay.SetLimits(r.Limits)
	r.Clock.Advance(time.Minute)
	repeat := func(times int, body m, reason string) {
		t.Helper()
		st.updates.Store(0)
		for range times {
			testkit.Equal(t, "reason", r.call(nil, "POST", path, body).wantStatus(404, "NOT_ENROLLED").json()["reason"], any(reason))
		}
		testkit.Equal(t, "write transactions", st.updates.Load(), 0)
	}

	repeat(200*perMinute, recorded, wire.ReasonRotationApplied)
	r.challenge(c) // uses up the address's limit
	r.Clock.Advance(20 * time.Second)
	testkit.Equal(t, "Retry-After", r.call(nil, "POST", path, fresh).wantStatus(429, "RATE").header.Get("Retry-After"), "40")
	r.call(nil, "POST", path, rotation(a, c)).wantStatus(429, "RATE") // another copy of the host
	forged := strings.Replace(string(encode(recorded)), "new_enc_pub", `x":1,"new_enc_pub`, 1)
	r.call(nil, "POST", path, forged).wantStatus(429, "RATE")

	repeat(100*perMinute-3, unknown, wire.ReasonKeyUnknown)
	r.call(nil, "POST", path, unknown).wantStatus(429, "RATE")
	repeat(700*perMinute-1, recorded, wire.ReasonRotationApplied)
	r.call(nil, "POST", path, recorded).wantStatus(429, "RATE")

	r.Clock.Advance(time.Minute)
	r.call(nil, "POST", path, fresh).wantStatus(200)
}
