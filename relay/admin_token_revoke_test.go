package relay_test

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// withToken returns an action by the holder of a token, or by the operator for "".
func withToken(name string) relay.Action {
	if name == "" {
		return operator
	}
	return relay.Action{Actor: "token:" + name + " tcp:192.0.2.7 cli:ann", Reason: "test"}
}

// grant creates a token for a day, a second after the previous step. Its secret is label, and its
// name is the part of label before any "#".
func (r *rig) grant(label, creator string) relay.AdminToken {
	r.t.Helper()
	r.Clock.Advance(time.Second)
	name, _, _ := strings.Cut(label, "#")
	t, err := r.Relay.CreateAdminToken(r.t.Context(), label, name, false, day, withToken(creator))
	testkit.Succeeds(r.t, "create "+label, err)
	return t
}

func (r *rig) inviteWith(creator string) (id, token string) {
	r.t.Helper()
	r.Clock.Advance(time.Second)
	i, token, err := r.Relay.CreateInvite(r.t.Context(), 5, day, withToken(creator))
	testkit.Succeeds(r.t, "create an invite", err)
	return i.ID, token
}

func (r *rig) revokeAccess(name string, stolen bool, act relay.Action) relay.RevokedToken {
	r.t.Helper()
	r.Clock.Advance(time.Second)
	t, err := r.Relay.RevokeTokenAccess(r.t.Context(), name, stolen, act)
	testkit.Succeeds(r.t, "revoke "+name, err)
	return t
}

// workingTokens returns those among the labels whose tokens are active.
func (r *rig) workingTokens(labels ...string) string {
	return strings.Join(slices.DeleteFunc(labels, func(label string) bool {
		return testkit.Must(r.Relay.VerifyAdminToken(r.t.Context(), label)).State != relay.TokenActive
	}), " ")
}

func descendantsOf(t relay.RevokedToken) string {
	var names []string
	for _, d := range t.Descendants {
		names = append(names, d.Name+":"+d.State)
	}
	return strings.Join(names, " ")
}

func TestRevocationFollowsDescendantsThroughEndedTokens(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	r.grant("laptop", "")
	r.grant("other", "")
	r.grant("helper", "laptop")
	r.grant("second", "helper")
	r.Clock.Advance(day - time.Minute)
	r.grant("third", "second")
	r.grant("innocent", "other")
	id, theirs := r.inviteWith("second")
	_, innocent := r.inviteWith("other")
	r.revokeAccess("helper", false, operator)
	r.Clock.Advance(time.Minute)

	plain := r.revokeAccess("laptop", false, operator)
	testkit.Equal(t, "descendants", descendantsOf(plain), "helper:revoked second:expired third:active")
	testkit.Equal(t, "created directly, and active", len(plain.Created), 0)
	testkit.Equal(t, "invites", fmt.Sprint(len(plain.Invites), " ", plain.Invites[0].ID, " ", plain.Invites[0].State), "1 "+id+" open")

	const allRevoked = "helper:revoked second:revoked third:revoked"
	dry := r.revokeAccess("laptop", true, relay.Action{Actor: operator.Actor, Dry: true})
	testkit.Equal(t, "the dry run's descendants", descendantsOf(dry), allRevoked)
	testkit.Equal(t, "after the dry run", r.workingTokens("third", "innocent"), "third innocent")
	testkit.Succeeds(t, "enrol after the dry run", r.join(wiretest.NewHost("early"), "", theirs))

	stolen := r.revokeAccess("laptop", true, withToken("third"))
	testkit.Equal(t, "descendants of the stolen token", descendantsOf(stolen), allRevoked)
	testkit.Equal(t, "changed, and ends the caller's token", stolen.Changed && stolen.EndsCaller, true)
	testkit.Equal(t, "working", r.workingTokens("third", "innocent"), "innocent")
	r.wantRefusedJoin(wiretest.NewHost("late"), theirs, wire.ReasonBadInvite)
	testkit.Succeeds(t, "enrol with another token's invite", r.join(wiretest.NewHost("guest"), "", innocent))

	again := r.revokeAccess("laptop", true, withToken("innocent"))
	testkit.Equal(t, "a repetition changes or ends anything", again.Changed || again.EndsCaller, false)
}

func TestTokensOfOneNameAreToldApart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	former := r.grant("laptop#1", "")
	r.grant("cron", "laptop")
	r.revokeAccess("laptop", false, operator)
	r.grant("laptop#2", "")
	r.grant("helper#1", "laptop")
	r.grant("theirs", "helper")
	r.revokeAccess("helper", false, operator)
	r.grant("helper#2", "")
	r.grant("ours", "helper")
	r.inviteWith("helper")

	got := r.revokeAccess("laptop", true, operator)
	testkit.Equal(t, "working", r.workingTokens("cron", "theirs", "helper#2", "ours"), "cron helper#2 ours")
	testkit.Equal(t, "invites", len(got.Invites), 0)
	testkit.Equal(t, "created with the name", fmt.Sprint(got.Created), "[cron]")
	testkit.Equal(t, "namesakes", fmt.Sprint(len(got.Namesakes), " ", got.Namesakes[0].ID), "1 "+former.ID)

	r.grant("laptop#3", "")
	predecessors := r.revokeAccess("laptop", true, relay.Action{Actor: operator.Actor, Dry: true}).Namesakes
	testkit.Equal(t, "namesakes, with the predecessor that left no token", len(predecessors), 2)
	r.revokeAccess(former.ID, true, operator)
	testkit.Equal(t, "working after a revocation by ID", r.workingTokens("cron", "laptop#3"), "laptop#3")
}

func TestThiefCannotHideADescendant(t *testing.T) {
	t.Parallel()
	for name, hide := range map[string]func(r *rig){
		"a new token takes the stolen one's name": func(r *rig) {
			r.revokeAccess("laptop", false, withToken("hidden"))
			r.grant("laptop#2", "hidden")
		},
		"its creator is no longer listed": func(r *rig) {
			testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error {
				policies := tx.(store.PolicyTx)
				var link store.Policy
				if err := policies.Policies(store.PolicyAdminToken, "", func(p store.Policy) bool {
					link = p
					return !strings.Contains(string(p.Value), `"name":"link"`)
				}); err != nil {
					return err
				}
				link.Value = nil
				return policies.SetPolicy(link)
			}))
		},
		"an altered backup names another creator": func(r *rig) {
			backup := r.snapshot()
			db := testkit.Must(sql.Open("sqlite", "file:"+backup))
			done, err := db.Exec(`UPDATE policies SET value = replace(value, 'token:link', 'cli:root'), changed_at = changed_at + 60000 WHERE value LIKE '%"name":"hidden"%'`)
			testkit.NoError(r.t, err, db.Close())
			testkit.Equal(r.t, "altered rows", testkit.Must(done.RowsAffected()), 1)
			r.restore(backup, withOldStore)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.grant("laptop", "")
			r.grant("link", "laptop")
			r.grant("hidden", "link")
			r.grant("colleague", "")
			hide(r)
			r.revokeAccess("laptop", true, operator)
			testkit.Equal(t, "working", r.workingTokens("hidden", "colleague"), "colleague")
		})
	}
}

func TestNameCannotHideAnID(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stolen := r.grant("laptop", "")
	r.grant(stolen.ID, "laptop")
	r.revokeAccess(stolen.ID, true, operator)
	testkit.Equal(t, "working", r.workingTokens("laptop", stolen.ID), "")
}

func TestDescendantFromBeforeAClockWasCorrected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("laptop", "")
	r.Clock.Advance(-time.Hour)
	r.grant("helper", "laptop")
	testkit.Equal(t, "descendants", descendantsOf(r.revokeAccess("laptop", true, operator)), "helper:revoked")
}

// A request may have been authenticated just before the revocation.
func TestRevokedTokenGivesOutNoAccess(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("laptop", "")
	r.revokeAccess("laptop", true, operator)
	_, err := r.Relay.CreateAdminToken(t.Context(), "late", "late", false, day, withToken("laptop"))
	refused(t, "create a token", err, relay.Forbidden, "DENIED")
	_, _, err = r.Relay.CreateInvite(t.Context(), 1, day, withToken("laptop"))
	refused(t, "create an invite", err, relay.Forbidden, "DENIED")
}

func TestMalformedInviteStopsOnlyTheRevocationOfAStolenToken(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("laptop", "")
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.(store.PolicyTx).SetPolicy(store.Policy{Kind: store.PolicyInvite, Subject: wire.NewInvite().ID(), Value: []byte(`[]`), ChangedAt: t0})
	}))
	_, err := r.Relay.RevokeTokenAccess(t.Context(), "laptop", true, operator)
	testkit.Equal(t, "a stolen token's revocation fails", err != nil, true)
	testkit.Equal(t, "working after the failure", r.workingTokens("laptop"), "laptop")
	testkit.Equal(t, "an ordinary one reports the invite", r.revokeAccess("laptop", false, operator).InvitesErr != nil, true)
	testkit.Equal(t, "working", r.workingTokens("laptop"), "")
}

func TestHostsAdmittedByAStolenToken(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	r.grant("laptop", "")
	r.grant("helper", "laptop")
	_, theirs := r.inviteWith("helper")
	hosts := map[string]*wiretest.Host{}
	for _, name := range []string{"invited", "rotated", "revoked", "confirmed"} {
		hosts[name] = wiretest.NewHost(name)
		testkit.Succeeds(t, "enrol", r.join(hosts[name], "", theirs))
	}
	rotated := r.rotated(hosts["rotated"])
	r.revoke(hosts["revoked"])
	r.approve(hosts["confirmed"])
	approved := wiretest.NewHost("approved")
	r.wantRefusedJoin(approved, "", wire.ReasonPending)
	testkit.Must(r.Relay.Approve(t.Context(), []wire.PublicKey{approved.Pub()}, withToken("laptop")))
	testkit.Succeeds(t, "enrol with the operator's invite", r.join(wiretest.NewHost("ours"), "", r.invite(1)))

	r.Clock.Advance(40 * day)
	r.invite(1) // removes the old invites
	stolen := r.revokeAccess("laptop", true, operator)
	list := testkit.Must(storeio.View(t.Context(), r.Store, func(v store.Reader) ([]relay.JoinRequest, error) { return r.Relay.HostsAdmittedBy(v, stolen) }))
	var names []string
	for _, h := range list {
		names = append(names, h.Name)
	}
	slices.Sort(names)
	testkit.Equal(t, "hosts", strings.Join(names, " "), "approved confirmed invited rotated")
	testkit.Equal(t, "lists the current key", slices.ContainsFunc(list, func(h relay.JoinRequest) bool { return h.Key == rotated.Pub() }), true)
}

func TestRestoreRevivesNothingOfAStolenToken(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		r.grant("laptop", "")
		r.grant("helper", "laptop")
		_, invite := r.inviteWith("helper")
		backup := r.snapshot()
		r.revokeAccess("laptop", true, operator)
		r.restore(backup, source)
		testkit.Equal(t, "working", r.workingTokens("laptop", "helper"), "")
		r.wantRefusedJoin(wiretest.NewHost("thief"), invite, wire.ReasonBadInvite)
	}, withApproval)
}
