package server_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// writeCounter counts write transactions, including those that are rolled back.
type writeCounter struct {
	*postgres.Store
	writes atomic.Int64
}

func (s *writeCounter) Update(ctx context.Context, fn func(store.Tx) error) error {
	s.writes.Add(1)
	return s.Store.Update(ctx, fn)
}

//test:slow
func TestRefusedCallersStartNoWrite(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]relay.Options{
		"open and full": {Authority: authority.HostKey{}},
		"approval":      {Authority: authority.HostKey{}, RequireApproval: true},
		"accounts":      {Authority: stubIssuer{}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, operator := t.Context(), relay.Action{Actor: "operator", Reason: "a test"}
			r := newReplicaRig(t)
			st := &writeCounter{Store: pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: r.Key.Public()})}
			r.Authority, r.RequireApproval, r.Limits.EnrolPerMinute = o.Authority, o.RequireApproval, 1e6
			r.startOn(st)

			token := r.Clock.Now().Add(time.Hour).UnixMilli()
			live, revoked, blocked := wiretest.NewHost("live"), wiretest.NewHost("revoked"), wiretest.NewHost("blocked")
			unknown, rejected, next := wiretest.NewHost("unknown"), wiretest.NewHost("rejected"), wiretest.NewHost("next")
			var replay m
			for _, h := range []*wiretest.Host{revoked, blocked, live} {
				testkit.Must(r.Relay.Approve(ctx, []wire.PublicKey{h.Pub()}, nil, operator))
				replay = enrolBody(h, r.challenge(h))
				replay["proof"] = token
				r.call(nil, "POST", "/v1/relay/enrol", replay).wantStatus(200)
			}
			testkit.Must(r.Relay.RevokeHost(ctx, revoked.Pub(), operator))
			testkit.Must(r.Relay.Block(ctx, blocked.Pub(), time.Time{}, operator))
			testkit.Must(r.Relay.Reject(ctx, []wire.PublicKey{rejected.Pub()}, operator))
			refused, list := []*wiretest.Host{unknown, revoked, blocked, rejected}, denyList("one", r.Clock.Now())
			switch name {
			case "accounts":
				r.deny(list).wantStatus(200)
				testkit.Must(r.Relay.BlockAccount(ctx, "acme", operator))
				refused = append(refused, live)
			case "approval":
				r.tryEnrol(unknown).wantStatus(403) // the first request adds the key to the pending list
			default:
				r.Limits.Enrolments = 1
				r.Relay.SetLimits(r.Limits)
			}

			testkit.Equal(t, "writes are counted", st.writes.Swap(0) > 0, true)
			check := func(who string, p *reply) {
				t.Helper()
				if n := st.writes.Swap(0); n > 0 || p.status == 500 {
					t.Errorf("%s: %s: got %d writes and %d %s; want no write", who, p.what, n, p.status, p.body)
				}
			}
			for _, route := range append(server.Routes(), "GET /nothing") {
				method, path, _ := strings.Cut(route, " ")
				check("replayed", r.call(nil, method, path, replay))
				for _, h := range refused {
					// One body has the fields of every route that needs no signed request.
					body := enrolBody(h, r.challenge(h))
					body["proof"], body["token"] = token, list
					body["rotation"] = json.RawMessage(wire.MakeRotation(h.Key, next.Key, h.Name, next.Enc.Public(), r.Clock.Now()))
					check(h.Name, r.call(h, method, path, body))
					body["proof"], body["token"] = wire.InviteProof{Token: wire.NewInvite().Token()}, "TOKEN_SIGNATURE"
					check(h.Name+" with a bad token", r.call(nil, method, path, body))
				}
				q := r.request(unknown, method, path, enrolBody(live, "made up"))
				q.Header.Set("X-Mbx-Key", live.Pub().String())
				check("bad signature", r.do(q))
			}
			_, err := r.Relay.VerifyAdminToken(ctx, "mbxa_wrong")
			testkit.Equal(t, "a wrong admin token is refused without a write", err != nil && st.writes.Load() == 0, true)
		})
	}
}
