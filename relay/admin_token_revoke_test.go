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
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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

// grantLife is longer than the life of a short-lived token.
const grantLife = 20 * day

// grant creates a token for grantLife, a second after the previous step. Its secret is label, and its
// name is the part of label before any "#".
func (r *rig) grant(label, creator string) relay.AdminToken {
	r.t.Helper()
	r.Clock.Advance(time.Second)
	name, _, _ := strings.Cut(label, "#")
	t, err := r.Relay.GrantAdminToken(r.t.Context(), label, relay.TokenGrant{Name: name}, grantLife, withToken(creator))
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

func (r *rig) revokeAccess(name string, scope relay.TokenScope, act relay.Action) relay.RevokedToken {
	r.t.Helper()
	r.Clock.Advance(time.Second)
	t, err := r.Relay.RevokeAdminToken(r.t.Context(), name, scope, act)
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
	r.Clock.Advance(grantLife - time.Minute)
	r.grant("third", "second")
	r.grant("innocent", "other")
	id, theirs := r.inviteWith("second")
	_, innocent := r.inviteWith("other")
	r.revokeAccess("helper", relay.KeepDescendants, operator)
	r.Clock.Advance(time.Minute)

	renewal := r.revokeAccess("laptop", relay.KeepDescendants, operator)
	testkit.Equal(t, "descendants", descendantsOf(renewal), "helper:revoked second:expired third:active")
	testkit.Equal(t, "created directly, and active", len(renewal.Created), 0)
	testkit.Equal(t, "invites", idsOf(renewal.OpenInvites)+" "+renewal.OpenInvites[0].State, id+" open")

	const allRevoked = "helper:revoked second:revoked third:revoked"
	dry := r.revokeAccess("laptop", relay.AsStolen, relay.Action{Actor: operator.Actor, Dry: true})
	testkit.Equal(t, "the dry run's descendants", descendantsOf(dry), allRevoked)
	testkit.Equal(t, "after the dry run", r.workingTokens("third", "innocent"), "third innocent")
	testkit.Succeeds(t, "enrol after the dry run", r.join(wiretest.NewHost("early"), "", theirs))

	stolen := r.revokeAccess("laptop", relay.AsStolen, withToken("third"))
	testkit.Equal(t, "descendants of the stolen token", descendantsOf(stolen), allRevoked)
	testkit.Equal(t, "changed, and ends the caller's token", stolen.Changed && stolen.EndsCaller, true)
	testkit.Equal(t, "working", r.workingTokens("third", "innocent"), "innocent")
	r.wantRefusedJoin(wiretest.NewHost("late"), theirs, wire.ReasonBadInvite)
	testkit.Succeeds(t, "enrol with another token's invite", r.join(wiretest.NewHost("guest"), "", innocent))

	again := r.revokeAccess("laptop", relay.AsStolen, withToken("innocent"))
	testkit.Equal(t, "a repetition changes or ends anything", again.Changed || again.EndsCaller, false)
}

func TestTokensOfOneNameAreToldApart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	former := r.grant("laptop#1", "")
	r.grant("cron", "laptop")
	r.revokeAccess("laptop", relay.KeepDescendants, operator)
	r.grant("laptop#2", "")
	r.grant("helper#1", "laptop")
	r.grant("theirs", "helper")
	r.revokeAccess("helper", relay.KeepDescendants, operator)
	r.grant("helper#2", "")
	r.grant("ours", "helper")
	r.inviteWith("helper")

	got := r.revokeAccess("laptop", relay.AsStolen, operator)
	testkit.Equal(t, "working", r.workingTokens("cron", "theirs", "helper#2", "ours"), "cron helper#2 ours")
	testkit.Equal(t, "invites", len(got.OpenInvites)+len(got.RevokedInvites), 0)
	testkit.Equal(t, "created with the name", fmt.Sprint(got.Created), "[cron]")
	testkit.Equal(t, "namesakes", fmt.Sprint(len(got.Namesakes), " ", got.Namesakes[0].ID), "1 "+former.ID)

	r.grant("laptop#3", "")
	predecessors := r.revokeAccess("laptop", relay.AsStolen, relay.Action{Actor: operator.Actor, Dry: true}).Namesakes
	testkit.Equal(t, "namesakes, with the predecessor that left no token", len(predecessors), 2)
	r.revokeAccess(former.ID, relay.AsStolen, operator)
	testkit.Equal(t, "working after a revocation by ID", r.workingTokens("cron", "laptop#3"), "laptop#3")
}

func TestThiefCannotHideADescendant(t *testing.T) {
	t.Parallel()
	for name, hide := range map[string]func(r *rig){
		"a new token takes the stolen one's name": func(r *rig) {
			r.revokeAccess("laptop", relay.KeepDescendants, withToken("hidden"))
			r.grant("laptop#2", "hidden")
		},
		"its creator is no longer listed": func(r *rig) {
			testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error {
				var link store.Policy
				if err := tx.Policies(state.PolicyAdminToken, "", func(p store.Policy) bool {
					link = p
					return !strings.Contains(string(p.Value), `"name":"link"`)
				}); err != nil {
					return err
				}
				link.Value = nil
				return tx.SetPolicy(link)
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
			r.revokeAccess("laptop", relay.AsStolen, operator)
			testkit.Equal(t, "working", r.workingTokens("hidden", "colleague"), "colleague")
		})
	}
}

func TestNameCannotHideAnID(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stolen := r.grant("laptop", "")
	r.grant(stolen.ID, "laptop")
	r.revokeAccess(stolen.ID, relay.AsStolen, operator)
	testkit.Equal(t, "working", r.workingTokens("laptop", stolen.ID), "")
}

func TestDescendantFromBeforeAClockWasCorrected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("laptop", "")
	r.Clock.Advance(-time.Hour)
	r.grant("helper", "laptop")
	testkit.Equal(t, "descendants", descendantsOf(r.revokeAccess("laptop", relay.AsStolen, operator)), "helper:revoked")
}

// A request may have been authenticated just before the revocation.
func TestRevokedTokenGivesOutNoAccess(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("laptop", "")
	r.revokeAccess("laptop", relay.AsStolen, operator)
	_, err := r.Relay.GrantAdminToken(t.Context(), "late", relay.TokenGrant{Name: "late"}, day, withToken("laptop"))
	refused(t, "create a token", err, relay.Forbidden, "DENIED")
	_, _, err = r.Relay.CreateInvite(t.Context(), 1, day, withToken("laptop"))
	refused(t, "create an invite", err, relay.Forbidden, "DENIED")
}

func TestMalformedInviteStopsNoRevocation(t *testing.T) {
	t.Parallel()
	for _, scope := range []relay.TokenScope{relay.WithDescendants, relay.AsStolen} {
		r := newRig(t, withApproval)
		r.grant("laptop", "")
		id, invite := r.inviteWith("laptop")
		r.addMalformedInvite()
		testkit.Equal(t, "revoked invites", idsOf(r.revokeAccess("laptop", scope, operator).RevokedInvites), id)
		testkit.Equal(t, "working", r.workingTokens("laptop"), "")
		r.wantRefusedJoin(wiretest.NewHost("late"), invite, wire.ReasonBadInvite)
	}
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
	testkit.Must(r.Relay.Approve(t.Context(), []wire.PublicKey{approved.Pub()}, nil, withToken("laptop")))
	testkit.Succeeds(t, "enrol with the operator's invite", r.join(wiretest.NewHost("ours"), "", r.invite(1)))

	r.Clock.Advance(40 * day)
	r.invite(1) // removes the old invites
	stolen := r.revokeAccess("laptop", relay.AsStolen, operator)
	list := testkit.Must(store.View(t.Context(), r.Store, func(v store.Reader) ([]relay.JoinRequest, error) { return r.Relay.HostsAdmittedBy(v, stolen) }))
	var names []string
	for _, h := range list {
		names = append(names, h.Name)
	}
	slices.Sort(names)
	testkit.Equal(t, "hosts", strings.Join(names, " "), "approved confirmed invited rotated")
	testkit.Equal(t, "lists the current key", slices.ContainsFunc(list, func(h relay.JoinRequest) bool { return h.Key == rotated.Pub() }), true)
}

func TestRestoreRevivesNothingOfARevokedToken(t *testing.T) {
	onRestoredStores(t, func(t *testing.T, r *rig, source string) {
		r.grant("laptop", "")
		r.grant("helper", "laptop")
		r.grant("oncall", "")
		r.grant("second", "oncall")
		_, thiefs := r.inviteWith("helper")
		_, leavers := r.inviteWith("second")
		backup := r.snapshot()
		r.revokeAccess("laptop", relay.AsStolen, operator)
		r.revokeAccess("oncall", relay.WithDescendants, operator)
		r.restore(backup, source)
		testkit.Equal(t, "working", r.workingTokens("laptop", "helper", "oncall", "second"), "")
		r.wantRefusedJoin(wiretest.NewHost("thief"), thiefs, wire.ReasonBadInvite)
		r.wantRefusedJoin(wiretest.NewHost("leaver"), leavers, wire.ReasonBadInvite)
	}, withApproval)
}

func TestWhatEndsWithAToken(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, caller string
		scope        relay.TokenScope
		stay         string // these tokens work afterwards, and so do their invites
	}{
		{"on the relay's machine", "", relay.WithDescendants, "root other"},
		{"by its creator", "root", relay.WithDescendants, "root other"},
		{"by an unrelated token", "other", relay.WithDescendants, "root other"},
		{"by itself", "old", relay.WithDescendants, "root other"},
		{"by its child", "new", relay.WithDescendants, "root other new deploy job"},
		{"by its grandchild", "deploy", relay.WithDescendants, "root other deploy job"},
		{"stolen, by its child", "new", relay.AsStolen, "root other"},
		{"a renewal", "new", relay.KeepDescendants, "root other cron new deploy job"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, withApproval)
			var names []string
			invites := map[string]string{}
			for _, pair := range []string{"root<", "other<root", "old<root", "cron<old", "new<old", "deploy<new", "job<deploy"} {
				name, creator, _ := strings.Cut(pair, "<")
				r.grant(name, creator)
				_, invites[name] = r.inviteWith(name)
				names = append(names, name)
			}
			dry := withToken(tt.caller)
			dry.Dry = true
			plan := r.revokeAccess("old", tt.scope, dry)
			got := r.revokeAccess("old", tt.scope, withToken(tt.caller))
			testkit.Equal(t, "the plan", descendantsOf(plan)+idsOf(plan.RevokedInvites), descendantsOf(got)+idsOf(got.RevokedInvites))
			testkit.Equal(t, "working", r.workingTokens(slices.Clone(names)...), tt.stay)

			stay := strings.Fields(tt.stay)
			testkit.Equal(t, "ends the caller's token", got.EndsCaller, tt.caller != "" && !slices.Contains(stay, tt.caller))
			testkit.Equal(t, "keeps the caller's token", got.KeepsCaller, tt.scope == relay.WithDescendants && len(stay) > 2)
			if tt.scope == relay.KeepDescendants {
				stay = append(stay, "old")
			}
			for _, name := range names {
				err := r.join(wiretest.NewHost(name), "", invites[name])
				testkit.Equal(t, "the invite of "+name+" works", err == nil, slices.Contains(stay, name))
			}
		})
	}
}

func TestEndedTokenStillTakesItsDescendantsWithIt(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(r *rig){
		"expired":              func(r *rig) { r.Clock.Advance(time.Hour) },
		"renewed":              func(r *rig) { r.revokeAccess("oncall", relay.KeepDescendants, operator) },
		"revoked by its child": func(r *rig) { r.revokeAccess("oncall", relay.WithDescendants, withToken("second")) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, withApproval)
			r.grant("oncall", "")
			r.Clock.Advance(grantLife - time.Hour)
			r.grant("second", "oncall")
			id, invite := r.inviteWith("second")
			end(r)
			testkit.Equal(t, "working before", r.workingTokens("oncall", "second"), "second")
			testkit.Equal(t, "changed", r.revokeAccess("oncall", relay.WithDescendants, operator).Changed, true)
			testkit.Equal(t, "working", r.workingTokens("oncall", "second"), "")
			r.wantRefusedJoin(wiretest.NewHost("late"), invite, wire.ReasonBadInvite)
			testkit.Contains(t, "the log", r.logText("token-revoke"), `"tokens":["second"],"invites":["`+id)
			testkit.Equal(t, "a repetition changes something", r.revokeAccess("oncall", relay.WithDescendants, operator).Changed, false)
		})
	}
}

func TestRevocationNamesTheTokenThatARenewalReplaced(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	r.grant("owner", "")
	alice := r.grant("alice", "owner")
	r.grant("spare", "alice")
	r.grant("alice2", "alice")
	r.revokeAccess("alice", relay.KeepDescendants, withToken("alice2"))
	r.grant("alice3", "alice2")
	r.revokeAccess("alice2", relay.KeepDescendants, withToken("alice3"))
	r.revokeAccess("owner", relay.KeepDescendants, operator) // not a renewal by alice

	if got := r.revokeAccess("alice3", relay.WithDescendants, operator).Predecessor; got == nil || got.ID != alice.ID {
		t.Fatalf("the predecessor: got %+v; want alice", got)
	}
	r.revokeAccess(alice.ID, relay.WithDescendants, operator)
	testkit.Equal(t, "working", r.workingTokens("spare", "alice3"), "")
	if got := r.revokeAccess("alice3", relay.WithDescendants, operator).Predecessor; got != nil {
		t.Errorf("once nothing descends from it: got %+v; want no predecessor", got)
	}
}

// The caller descends from the name's first token, and has created the one that it revokes.
func TestCallerKeepsNothingOfATokenThatItRevokes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.grant("ops#1", "")
	r.grant("owner", "ops")
	r.revokeAccess("ops", relay.KeepDescendants, operator)
	r.grant("cron", "owner")
	r.grant("ops#2", "owner")
	r.grant("theirs", "ops")
	r.revokeAccess("ops", relay.WithDescendants, withToken("owner"))
	testkit.Equal(t, "working", r.workingTokens("owner", "cron", "ops#2", "theirs"), "owner cron")
}

func TestShortLivedTokenCreatesNoLongerOne(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	create := func(name string, life time.Duration, creator string) error {
		_, err := r.Relay.GrantAdminToken(t.Context(), name, relay.TokenGrant{Name: name}, life, withToken(creator))
		return err
	}
	testkit.NoError(t, create("brief", relay.ShortTokenLife, ""), create("lasting", relay.ShortTokenLife+time.Second, ""))
	r.Clock.Advance(day)
	const left = relay.ShortTokenLife - day
	for _, life := range []time.Duration{0, left + time.Second, 90 * day} {
		text := refused(t, fmt.Sprint("a token for ", life), create("longer", life, "brief"), relay.Forbidden, "DENIED").Text
		testkit.Contains(t, "the refusal", text, "brief was created for 14 days or less")
	}
	testkit.Succeeds(t, "a token that expires with it", create("equal", left, "brief"))
	refused(t, "a longer token through its child", create("longer", left+time.Second, "equal"), relay.Forbidden, "DENIED")
	testkit.Succeeds(t, "the renewal of a lasting token", create("renewed", 0, "lasting"))

	r.revokeAccess("brief", relay.KeepDescendants, operator)
	r.grant("brief#2", "")
	testkit.Succeeds(t, "a lasting token that has taken the name", create("longer", 0, "brief"))
}
