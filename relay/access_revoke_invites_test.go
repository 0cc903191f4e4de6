package relay_test

import (
	"fmt"
	"strings"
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

// invitedHost enrols a host with a new invite, and returns that invite's token too.
func (r *rig) invitedHost(name string, uses int) (h *wiretest.Host, token string) {
	r.t.Helper()
	h, token = wiretest.NewHost(name), r.invite(uses)
	testkit.Succeeds(r.t, "enrol "+name, r.join(h, "", token))
	return h, token
}

func idsOf(invites []relay.Invite) string {
	var ids []string
	for _, i := range invites {
		ids = append(ids, i.ID)
	}
	return strings.Join(ids, " ")
}

// logText returns the JSON of all log entries of a kind.
func (r *rig) logText(op string) (text string) {
	for _, entry := range r.log(op) {
		text += string(entry.Receipt)
	}
	return text
}

// addMalformedInvite stores an unreadable invite that is listed before all others.
func (r *rig) addMalformedInvite() {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: state.PolicyInvite, Subject: "000000000000", Value: []byte(`[]`), ChangedAt: t0})
	}))
}

func TestRevokeStolenEndsTheHostsOpenInvite(t *testing.T) {
	t.Parallel()
	type host = *wiretest.Host
	for _, tt := range []struct {
		name    string
		uses    int
		change  func(r *rig, h host, token string) host // returns the key to revoke
		revokes bool
	}{
		{"open", 2, func(_ *rig, h host, _ string) host { return h }, true},
		{"rotated twice", 2, func(r *rig, h host, _ string) host { return r.rotated(r.rotated(h)) }, true},
		{"by a former key", 2, func(r *rig, h host, _ string) host { r.rotated(h); return h }, true},
		{"approved later", 2, func(r *rig, h host, _ string) host { r.approve(h); return h }, true},
		{"host revoked", 2, func(r *rig, h host, _ string) host { r.revoke(h); return h }, true},
		{"host forgotten", 2, func(r *rig, h host, _ string) host { testkit.Equal(r.t, "forget", r.forget(h), ""); return h }, true},
		{"host left", 2, func(r *rig, h host, _ string) host { r.leave(h); return h }, true},
		{"another invite is malformed", 2, func(r *rig, h host, _ string) host { r.addMalformedInvite(); return h }, true},
		{"spent", 1, func(_ *rig, h host, _ string) host { return h }, false},
		{"invite revoked", 2, func(r *rig, h host, token string) host { r.revokeInvite(token); return h }, false},
		{"expired", 2, func(r *rig, h host, _ string) host { r.Clock.Advance(day - time.Minute); return h }, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, withApproval)
			h, token := r.invitedHost("laptop", tt.uses)
			r.Clock.Advance(time.Minute)
			_, unrelated := r.invitedHost("desk", 5)
			key, want := tt.change(r, h, token).Pub(), ""
			if tt.revokes {
				want = testkit.Must(wire.ParseInvite(token)).ID()
			}
			revoke := func(act relay.Action) string {
				return idsOf(testkit.Must(r.Relay.RevokeStolen(t.Context(), key, act)).Invites)
			}
			testkit.Equal(t, "planned", revoke(relay.Action{Actor: "ann", Dry: true}), want)
			testkit.Equal(t, "revoked", revoke(operator), want)
			testkit.Equal(t, "revoked by a repetition", revoke(operator), "")
			testkit.Equal(t, "logged", strings.Contains(r.logText("revoke"), `"invites":["`+want), tt.revokes)
			r.wantRefusedJoin(wiretest.NewHost("thief"), token, wire.ReasonBadInvite)
			testkit.Succeeds(t, "enrol with another host's invite", r.join(wiretest.NewHost("guest"), "", unrelated))
		})
	}
}

func TestPlainRevocationLeavesTheHostsInvite(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	h, token := r.invitedHost("retired", 2)
	r.revoke(h)
	testkit.Succeeds(t, "enrol", r.join(wiretest.NewHost("successor"), "", token))
}

func TestStolenHostsInviteEndsOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	thief, token := r.invitedHost("laptop", 2)
	r.pushed(thief, relaytest.Mail(thief, r.admitted("desk")), "accepted")
	r.full.Store(true)
	done, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
	refused(t, "revoke", err, relay.Unavailable, "STORE_FULL")
	testkit.Equal(t, "invites", len(done.Invites), 1)
	r.full.Store(false)
	r.wantRefusedJoin(wiretest.NewHost("thief"), token, wire.ReasonBadInvite)
}

func TestUnreadableInviteUseKeepsNoStolenHostIn(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	thief, token := r.invitedHost("laptop", 2)
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error { return store.AppendLog(tx, t0, "invite-use", []int{1}) }))
	_, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
	testkit.Contains(t, "the error", fmt.Sprint(err), "invites that the host used may still be open")
	r.wantShutOut(thief)
	r.wantRefusedJoin(wiretest.NewHost("thief"), token, wire.ReasonBadInvite)
}

func TestRestoreRevivesNoInviteOfAStolenHost(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		thief, token := r.invitedHost("laptop", 3)
		backup := r.snapshot()
		r.Clock.Advance(time.Second)
		testkit.Must(r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator))
		r.restore(backup, source)
		testkit.Equal(t, "state", r.onlyInvite().State, store.InviteRevoked)
		r.wantRefusedJoin(wiretest.NewHost("thief"), token, wire.ReasonBadInvite)
	}, withApproval)
}
