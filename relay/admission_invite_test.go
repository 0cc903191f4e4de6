package relay_test

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// invite creates an invite that lasts a day and returns its token.
func (r *rig) invite(uses int) string {
	r.t.Helper()
	_, token, err := r.Relay.CreateInvite(r.t.Context(), uses, day, operator)
	testkit.Succeeds(r.t, "create an invite", err)
	return token
}

func (r *rig) revokeInvite(token string) {
	r.t.Helper()
	_, _, err := r.Relay.RevokeInvite(r.t.Context(), testkit.Must(wire.ParseInvite(token)).ID(), operator)
	testkit.Succeeds(r.t, "revoke an invite", err)
}

func (r *rig) onlyInvite() relay.Invite {
	r.t.Helper()
	var list []relay.Invite
	r.View(func(v store.Reader) (err error) { list, err = r.Relay.Invites(v); return err })
	if len(list) != 1 {
		r.t.Fatalf("got %d invites; want 1", len(list))
	}
	return list[0]
}

func TestInviteUsesAreCountedOnce(t *testing.T) {
	r := newRig(t, withApproval)
	token, first := r.invite(3), wiretest.NewHost("first")
	for range 2 { // as after a lost response
		testkit.Succeeds(t, "enrol", r.join(first, "", token))
	}
	testkit.Equal(t, "uses", r.onlyInvite().Uses, 1)
	testkit.Equal(t, "authorized by", r.caller(first).AuthorizedBy, "invite "+r.onlyInvite().ID)

	var enrolled atomic.Int64
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if r.join(wiretest.NewHost("runner"), "", token) == nil {
				enrolled.Add(1)
			}
		})
	}
	wg.Wait()
	testkit.Equal(t, "enrolled", enrolled.Load(), 2)
	testkit.Equal(t, "pending", len(r.pendingHosts()), 18)
	testkit.Equal(t, "state", r.onlyInvite().State, store.InviteSpent)

	secret := strings.TrimPrefix(token, wire.InvitePrefix)
	testkit.Equal(t, "token in the store", strings.Contains(string(testkit.Must(os.ReadFile(r.snapshot()))), secret), false)
}

func TestUnusableInvites(t *testing.T) {
	r := newRig(t, withApproval)
	expired := r.invite(1)
	r.Clock.Advance(day)
	revoked := r.invite(1)
	r.revokeInvite(revoked)
	for state, token := range map[string]string{"expired": expired, "revoked": revoked, "unknown": wire.NewInvite().Token(), "malformed": "mbxi_'"} {
		testkit.HasPrefix(t, "refusal", r.wantRefusedJoin(wiretest.NewHost(state), token, wire.ReasonBadInvite), "the invite is "+state)
	}
	r.Clock.Advance(32 * day)
	r.invite(1)
	testkit.Equal(t, "the invite that is left", r.onlyInvite().State, store.InviteOpen)
}

func TestClockJumpKeepsInvites(t *testing.T) {
	r := newRig(t, withApproval)
	token := r.invite(1)
	r.Clock.Advance(40 * day)
	testkit.NoError(t, r.Relay.SuspectClock(t.Context(), "it is ahead"))
	r.invite(1)
	r.Clock.Set(t0)
	testkit.Succeeds(t, "enrol once the clock is corrected", r.join(wiretest.NewHost("laptop"), "", token))
}

func TestInviteLimits(t *testing.T) {
	r := newRig(t, withApproval)
	for _, c := range []struct {
		uses int
		life time.Duration
	}{{0, day}, {relay.MaxInviteUses + 1, day}, {1, 0}, {1, relay.MaxInviteLife + 1}} {
		if _, _, err := r.Relay.CreateInvite(t.Context(), c.uses, c.life, operator); !errors.Is(err, relay.ErrBadAction) {
			t.Errorf("%+v: got %v; want a bad request", c, err)
		}
	}
	open := testkit.Must(json.Marshal(store.Invite{MaxUses: 1, ExpiresAt: t0.Add(day)}))
	testkit.Succeeds(t, "fill", r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for i := 0; i < 1000 && err == nil; i++ {
			err = tx.SetPolicy(store.Policy{Kind: state.PolicyInvite, Subject: wire.NewInvite().ID(), Value: open, ChangedAt: t0})
		}
		return err
	}))
	_, _, err := r.Relay.CreateInvite(t.Context(), 1, day, operator)
	refused(t, "invite 1,001", err, relay.Conflict, "FULL")
}

func TestRestoreRevivesNoInvite(t *testing.T) {
	for _, source := range restoreSources {
		t.Run(source, func(t *testing.T) {
			r := newRig(t, withApproval)
			spent, revoked, unused := r.invite(1), r.invite(1), r.invite(1)
			backup := r.snapshot()
			testkit.Succeeds(t, "enrol", r.join(wiretest.NewHost("first"), "", spent))
			r.revokeInvite(revoked)

			warnings := r.restore(backup, source)
			h := wiretest.NewHost("second")
			r.wantRefusedJoin(h, spent, wire.ReasonBadInvite)
			r.wantRefusedJoin(h, revoked, wire.ReasonBadInvite)
			if source == "store" {
				testkit.Equal(t, "warnings", warnings, "")
				testkit.Succeeds(t, "an unused invite", r.join(h, "", unused))
				return
			}
			testkit.Contains(t, "warnings", warnings, "open invite")
			testkit.HasPrefix(t, "refusal", r.wantRefusedJoin(h, unused, wire.ReasonBadInvite), "the invite is closed")
		})
	}
}

func FuzzEnrolProof(f *testing.F) {
	for _, seed := range []string{``, `null`, `[]`, `{"invite":1}`, `{"invite":"mbxi_"}`, `{"invite":"mbxi_` + strings.Repeat("0", 48) + `"}`} {
		f.Add([]byte(seed))
	}
	r := newRig(f, withApproval)
	r.invite(1)
	h := wiretest.NewHost("laptop")
	f.Fuzz(func(t *testing.T, proof []byte) {
		challenge := testkit.Must(r.Relay.Challenge(t.Context(), h.Name, h.Pub().String()))
		q := relaytest.EnrolRequest(h, challenge, "")
		q.Proof = proof
		refused(t, "enrol", r.Relay.Enrol(t.Context(), q), relay.Forbidden, "DENIED")
	})
}

func TestHostThatWillNotWaitIsNotPending(t *testing.T) {
	r := newRig(t, withApproval)
	withoutWaiting := func(h *wiretest.Host, token string) error {
		q := relaytest.EnrolRequest(h, testkit.Must(r.Relay.Challenge(t.Context(), h.Name, h.Pub().String())), "")
		q.Proof = testkit.Must(json.Marshal(wire.InviteProof{Token: token, NoWait: true}))
		return r.Relay.Enrol(t.Context(), q)
	}
	token, job, other := r.invite(1), wiretest.NewHost("job"), wiretest.NewHost("other")
	testkit.Succeeds(t, "an open invite", withoutWaiting(wiretest.NewHost("first"), token))
	testkit.Equal(t, "reason", refused(t, "a spent invite", withoutWaiting(job, token), relay.Forbidden, "DENIED").Reason, wire.ReasonBadInvite)
	testkit.Equal(t, "pending", len(r.pendingHosts()), 0)

	r.wantRefusedJoin(job, "", wire.ReasonPending)
	r.wantRefusedJoin(other, "", wire.ReasonPending)
	refused(t, "no invite", withoutWaiting(job, ""), relay.Forbidden, "DENIED")
	pending := r.pendingHosts()
	testkit.Equal(t, "pending after one has withdrawn", len(pending), 1)
	testkit.Equal(t, "the remaining host", pending[0].Name, "other")
}
