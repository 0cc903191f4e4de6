package relay_test

//test:file core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// stubIssuer makes a rig a hosted relay. It decodes a proof as the grant and a deny token
// as the list, without verifying them.
type stubIssuer struct{ now func() time.Time }

type session struct {
	Account, Org, Client string
	CloudKey             string
	For                  time.Duration // duration of the session
}

func (s session) proof() string { return string(testkit.Must(json.Marshal(s))) }

func (i stubIssuer) Authorize(_ context.Context, a relay.Applicant) (relay.Grant, error) {
	var text string
	var s session
	if a.Proof == nil {
		return relay.Grant{Code: "PROOF_MISSING", Reason: "this relay wants an account's token"}, nil
	}
	if err := errors.Join(json.Unmarshal(a.Proof, &text), json.Unmarshal([]byte(text), &s)); err != nil {
		return relay.Grant{}, &relay.Error{Kind: relay.Unavailable, Code: "KEYS_UNAVAILABLE", Text: "no keys", Reason: "KEYS_UNAVAILABLE"}
	}
	return relay.Grant{OK: true, By: "account-token", Account: s.Account, Org: s.Org, ClientID: s.Client, CloudKey: s.CloudKey, SessionEnds: i.now().Add(s.For)}, nil
}

func (stubIssuer) VerifyDenials(_ context.Context, token string) (l relay.DenyList, err error) {
	if err := json.Unmarshal([]byte(token), &l); err != nil {
		return l, &relay.Error{Kind: relay.Unauthorized, Code: "TOKEN_SIGNATURE", Text: "not a list"}
	}
	return l, nil
}

func hosted(s *setup) { s.Authority = stubIssuer{s.Now} }

var quarter = session{Account: "acme", Org: "acme-org", Client: "c-1", For: 15 * time.Minute}

// A session is valid up to its last millisecond. After that, every call is refused until
// the host enrols again.
func TestSessionEnds(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	alpha, beta := r.Enrol("alpha", session{Account: "a", Client: "c-a", For: time.Hour}.proof()), r.Enrol("beta", quarter.proof())
	e, _ := r.enrolment(beta)
	testkit.Equal(t, "account", e.Account+" "+e.Org+" "+e.ClientID+" "+e.AuthorizedBy, "acme acme-org c-1 account-token")
	testkit.Equal(t, "session end", e.SessionEnds, t0.Add(15*time.Minute))
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")

	r.Clock.Advance(15*time.Minute - time.Millisecond)
	caller := r.caller(beta)
	testkit.Equal(t, "mail in the last millisecond", len(r.pull(beta, relay.PullQuery{}).Items), 1)
	r.Clock.Advance(time.Millisecond)
	over := func(what string, err error) {
		t.Helper()
		refused(t, what, err, relay.Unauthorized, "SESSION_EXPIRED")
	}
	_, err := r.authenticate(beta)
	over("signed request", err)
	// A caller that was verified earlier is refused too.
	_, err = relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{})
	over("pull", err)
	_, err = r.pullV1(caller, 0)
	over("v1 pull", err)
	_, err = r.Relay.Push(t.Context(), caller, []wire.PushItem{relaytest.Mail(beta, alpha)})
	over("push", err)
	_, err = r.Relay.Ack(t.Context(), caller, r.Epoch(), 1)
	over("ack", err)
	over("v1 ack", r.Relay.AckV1(t.Context(), caller, 1))
	list, sig := wire.MakeSenderList(beta.Key, nil, r.Clock.Now())
	over("sender list", r.Relay.PutSenders(t.Context(), caller, list, sig))
	ad, adSig := wire.MakeEncAd(beta.Key, "beta", beta.Enc.Public(), r.Clock.Now(), r.Clock.Now().Add(time.Hour))
	over("encryption key", r.Relay.PutEncAd(t.Context(), caller, ad, adSig))
	over("v1 encryption key", r.Relay.PutEncKey(t.Context(), caller, beta.Enc.Public().String(), beta.Key.Sign(wire.EncKeyV1Payload("beta", beta.Enc.Public()))))
	_, err = r.Relay.PushV1(t.Context(), caller, [][]byte{wireOf(relaytest.Mail(beta, alpha))})
	over("v1 push", err)

	// The host's mail is kept, and others can still push to it.
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	testkit.Succeeds(t, "enrol again", r.TryEnrol(beta, "", quarter.proof()))
	testkit.Equal(t, "mail", len(r.pull(beta, relay.PullQuery{}).Items), 2)
}

func TestSessionsAreRenewed(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		next session
		want time.Duration
	}{
		{"a later end", session{"acme", "", "c-1", "", 20 * time.Minute}, 20 * time.Minute},
		{"an older token of the same credential", session{"acme", "", "c-1", "", time.Minute}, 15 * time.Minute},
		{"another credential", session{"acme", "", "c-2", "", time.Minute}, time.Minute},
		{"an expired token", session{"acme", "", "c-2", "", -time.Minute}, -time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, hosted)
			beta := r.Enrol("beta", quarter.proof())
			testkit.Succeeds(t, "enrol again", r.TryEnrol(beta, "", tt.next.proof()))
			e, _ := r.enrolment(beta)
			testkit.Equal(t, "session end", e.SessionEnds, t0.Add(tt.want))
			testkit.Equal(t, "client", e.ClientID, tt.next.Client)
			_, err := r.authenticate(beta)
			testkit.Equal(t, "served", err == nil, tt.want > 0)
		})
	}
}

// Hosts keep their mail and accounts when a relay becomes hosted or stops being hosted.
func TestAuthorityChanges(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")

	hosted(&r.Config)
	r.restart()
	_, err := r.authenticate(beta)
	refused(t, "a host without an account", err, relay.Unauthorized, "SESSION_EXPIRED")
	e := refused(t, "enrol without a token", r.TryEnrol(beta, ""), relay.Forbidden, "DENIED")
	testkit.Equal(t, "reason", e.Reason, "PROOF_MISSING")
	testkit.Equal(t, "text", e.Text, "PROOF_MISSING: this relay wants an account's token")
	testkit.Succeeds(t, "enrol with one", r.TryEnrol(beta, "", quarter.proof()))
	testkit.Equal(t, "its mail", len(r.pull(beta, relay.PullQuery{}).Items), 1)

	r.Authority = authority.HostKey{}
	r.restart()
	r.Clock.Advance(time.Hour)
	r.caller(beta) // a relay without an issuer ignores sessions
	testkit.Succeeds(t, "enrol by the key alone", r.TryEnrol(beta, ""))
	got, _ := r.enrolment(beta)
	testkit.Equal(t, "the verified account is kept", got.Account+" "+got.Org+" "+got.ClientID+" "+got.AuthorizedBy, "acme acme-org c-1 account-token")
}

// Names and quotas are scoped to the account, whichever credential a host uses.
func TestAccountsOfAHostedRelay(t *testing.T) {
	t.Parallel()
	of := func(account, client string) string {
		return session{Account: account, Client: client, For: 15 * time.Minute}.proof()
	}
	t.Run("names", func(t *testing.T) {
		t.Parallel()
		r := newRig(t, hosted)
		first := r.Enrol("macbook", of("acme", "c-1"))
		refused(t, "the name under another credential", r.TryEnrol(wiretest.NewHost("MacBook"), "", of("acme", "c-2")), relay.Conflict, "NAME_TAKEN")
		refused(t, "the name under the same one", r.TryEnrol(wiretest.NewHost("macbook"), "", of("acme", "c-1")), relay.Conflict, "NAME_TAKEN")
		r.Enrol("macbook", of("globex", "c-3"))
		r.Clock.Advance(time.Hour) // an expired session keeps its name
		refused(t, "the name later", r.TryEnrol(wiretest.NewHost("macbook"), "", of("acme", "c-2")), relay.Conflict, "NAME_TAKEN")
		r.revoke(first)
		r.Enrol("macbook", of("acme", "c-2"))
		refused(t, "a revoked key", r.TryEnrol(first, "", of("acme", "c-1")), relay.Forbidden, "REVOKED")
	})
	t.Run("quotas", func(t *testing.T) {
		t.Parallel()
		r := newRig(t, hosted, limits(func(l *relay.Limits) { l.MaxOwnerItems = 3 }))
		alpha := r.Enrol("alpha", of("globex", "c-9"))
		one, two := r.Enrol("one", of("acme", "c-1")), r.Enrol("two", of("acme", "c-2"))
		r.listSenders(one, alpha)
		r.listSenders(two, alpha)
		for _, h := range []*wiretest.Host{one, two, one} {
			r.pushed(alpha, relaytest.Mail(alpha, h), "accepted")
		}
		r.pushed(alpha, relaytest.Mail(alpha, two), "rejected:quota:owner queue depth exceeded for two's account")
		// A token for another account moves the host's usage to that account.
		testkit.Succeeds(t, "enrol again", r.TryEnrol(one, "", of("initech", "c-1")))
		testkit.Equal(t, "usage of the old account", r.accountUsage("acme").Items, 1)
		testkit.Equal(t, "usage of the new account", r.accountUsage("initech").Items, 2)
		r.pushed(alpha, relaytest.Mail(alpha, two), "accepted")
	})
}

// A refused enrolment stores nothing, and its reason is a stable code.
func TestHostedRefusals(t *testing.T) {
	t.Parallel()
	var grant relay.Grant
	var thrown error
	r := newRig(t, func(s *setup) {
		s.Authority = authorityFunc(func(relay.Applicant) (relay.Grant, error) { return grant, thrown })
	})
	h := wiretest.NewHost("beta")
	for _, tt := range []struct {
		name         string
		grant        relay.Grant
		thrown       error
		text, reason string
	}{
		{"a code", relay.Grant{Code: "TOKEN_ISSUER", Reason: "another issuer"}, nil, "TOKEN_ISSUER: another issuer", "TOKEN_ISSUER"},
		{"a long reason", relay.Grant{Code: "TOKEN_FORM", Reason: strings.Repeat("x", 300)}, nil,
			"TOKEN_FORM: " + strings.Repeat("x", 188), "TOKEN_FORM"},
		{"no code", relay.Grant{Reason: "no seat left"}, nil, "no seat left", ""},
		{"an error with a code", relay.Grant{OK: true}, fmt.Errorf("authorize: %w", &relay.Error{Kind: relay.Unavailable, Code: "X", Text: "X: " + strings.Repeat("y", 300), Reason: "X"}),
			"X: " + strings.Repeat("y", 197), "X"},
	} {
		grant, thrown = tt.grant, tt.thrown
		before := r.dump()
		e := refused(t, tt.name, r.TryEnrol(h, "", "token"), relay.Forbidden, "DENIED")
		testkit.Equal(t, tt.name+": text", e.Text, tt.text)
		testkit.Equal(t, tt.name+": reason", e.Reason, tt.reason)
		testkit.Equal(t, tt.name+": the store", r.dump(), before)
	}
	grant, thrown = relay.Grant{OK: true, By: "account-token", Account: "acme", Org: "o", ClientID: "c-1", SessionEnds: t0.Add(time.Minute + 999*time.Microsecond)}, nil
	testkit.Succeeds(t, "grant", r.TryEnrol(h, "mine", "token"))
	got, _ := r.enrolment(h)
	testkit.Equal(t, "enrolment", got, store.Enrolment{Key: h.Pub(), Name: "beta", OwnerFP: "mine", Account: "acme", Org: "o", AuthorizedBy: "account-token",
		ClientID: "c-1", EnrolledAt: t0, SessionEnds: t0.Add(time.Minute)})
}

func TestAuthorityThatCannotDecide(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	beta := wiretest.NewHost("beta")
	e := refused(t, "enrol", r.TryEnrol(beta, "", "no json"), relay.Forbidden, "DENIED")
	testkit.Equal(t, "reason", e.Reason, "KEYS_UNAVAILABLE")
	_, found := r.enrolment(beta)
	testkit.Equal(t, "stored", found, false)
}

// A rotation keeps the session and does not extend it.
func TestSessionIsRotated(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	beta := r.rotated(r.Enrol("beta", quarter.proof()))
	e, _ := r.enrolment(beta)
	testkit.Equal(t, "client", e.ClientID, "c-1")
	testkit.Equal(t, "session end", e.SessionEnds, t0.Add(15*time.Minute))
	r.caller(beta)
	r.Clock.Advance(15 * time.Minute)
	_, err := r.authenticate(beta)
	refused(t, "signed request", err, relay.Unauthorized, "SESSION_EXPIRED")
}

// A long poll ends with its session. It returns SESSION_EXPIRED unless the host has
// enrolled again.
func TestLongPollEndsWithItsSession(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		renew bool
	}{{"over", false}, {"renewed", true}} {
		bubble(t, tt.name, func(t *testing.T) {
			r := newRig(t, func(s *setup) { s.Now = time.Now; s.StoreNow = testkit.NewClock(time.Now()).Now; hosted(s) }) // synctest's clock
			r.Clock.Set(time.Now())
			beta := r.Enrol("beta", session{Account: "acme", Client: "c-1", For: 7 * time.Second}.proof())
			p := r.poll(t.Context(), beta, relay.PullQuery{})
			p.wantWaiting("before")
			if tt.renew {
				testkit.Succeeds(t, "enrol", r.TryEnrol(beta, "", quarter.proof()))
				p.wantWaiting("enrolled again")
			}
			_, err := p.wantResult("poll", 7*time.Second)
			if tt.renew {
				testkit.Succeeds(t, "poll", err)
			} else {
				refused(t, "poll", err, relay.Unauthorized, "SESSION_EXPIRED")
			}
		})
	}
}
