package relay_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestEnrolmentNeedsItsChallenge(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, mallory, beta := wiretest.NewHost("alpha"), wiretest.NewHost("mallory"), r.Enrol("beta")
	none := func(what string, err error) {
		t.Helper()
		refused(t, what, err, relay.Unauthorized, "BAD_CHALLENGE")
	}
	none("no challenge was asked for", r.SubmitChallenge(alpha, "made-up", ""))

	challenge, err := r.Relay.Challenge(t.Context(), "alpha", alpha.Pub().String())
	testkit.Succeeds(t, "challenge", err)
	none("another key signs it as itself", r.SubmitChallenge(mallory, challenge, ""))
	q := relay.EnrolRequest{Host: "alpha", Key: alpha.Pub().String(), Sig: mallory.Key.Sign(wire.EnrolPayload(challenge, "alpha", alpha.Pub(), ""))}
	none("another key signs it for alpha", r.Relay.Enrol(t.Context(), q))
	q.Sig = alpha.Key.Sign(wire.EnrolPayload(challenge, "alpha", alpha.Pub(), "mine"))
	none("signed for another owner_fp", r.Relay.Enrol(t.Context(), q))
	_, found := r.enrolment(alpha)
	testkit.Equal(t, "alpha enrolled", found, false)

	_, err = r.Relay.Push(t.Context(), relay.Caller{Enrolment: store.Enrolment{Key: alpha.Pub(), Name: "alpha"}}, []wire.PushItem{relaytest.Mail(alpha, beta)})
	refused(t, "push of a key that never enrolled", err, relay.Unauthorized, "")
	_, err = r.authenticate(alpha)
	refused(t, "signed request of a key that never enrolled", err, relay.Unauthorized, "")

	testkit.Succeeds(t, "the key's holder signs it", r.SubmitChallenge(alpha, challenge, "")) // failed attempts did not consume the challenge
	none("a challenge is good once", r.SubmitChallenge(alpha, challenge, ""))
	older, err := r.Relay.Challenge(t.Context(), "alpha", alpha.Pub().String())
	testkit.Succeeds(t, "challenge", err)
	_, err = r.Relay.Challenge(t.Context(), "alpha", alpha.Pub().String())
	testkit.Succeeds(t, "challenge", err)
	none("a new challenge replaces the older one", r.SubmitChallenge(alpha, older, ""))
	testkit.Equal(t, "items", r.totals().Items, 0)
}

func TestNamesAndRevokedKeys(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	t.Run("hosts without an account share a name", func(t *testing.T) {
		one, two := r.Enrol("macbook"), r.Enrol("MacBook")
		for _, h := range []*wiretest.Host{one, two} {
			if _, err := r.authenticate(h); err != nil {
				t.Errorf("signed request of %s: got %v; want it live", h.Name, err)
			}
		}
	})
	t.Run("a name is unique in an account", func(t *testing.T) {
		first := r.Enrol("macbook", "acme")
		err := r.TryEnrol(wiretest.NewHost("MACBOOK"), "", "acme")
		refused(t, "second key in the account", err, relay.Conflict, "NAME_TAKEN")
		r.Enrol("macbook", "globex")
		testkit.Succeeds(t, "the same key again", r.TryEnrol(first, "", "acme"))
		r.revoke(first)
		r.Enrol("macbook", "acme") // the name is free again
	})
	t.Run("a revoked key stays revoked", func(t *testing.T) {
		h := r.Enrol("lost")
		r.revoke(h)
		refused(t, "enrol again", r.TryEnrol(h, ""), relay.Forbidden, "REVOKED")
		refused(t, "enrol again, proven", r.TryEnrol(h, "", "acme"), relay.Forbidden, "REVOKED")
		_, err := r.authenticate(h)
		refused(t, "signed request", err, relay.Unauthorized, "")
		e, _ := r.enrolment(h)
		testkit.Equal(t, "live", e.Live(), false)
		was, err := r.Relay.RevokeHost(t.Context(), h.Pub(), operator)
		if was || err != nil {
			t.Errorf("revoke again: got %v, %v; want false", was, err)
		}
	})
}

// A verified account is kept when the host enrols again with only its key.
func TestEnrolAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	h := r.Enrol("alpha", "acme")
	r.Clock.Advance(time.Hour)
	testkit.Succeeds(t, "again, without a proof", r.TryEnrol(h, "mine"))
	got, _ := r.enrolment(h)
	want := store.Enrolment{Key: h.Pub(), Name: "alpha", OwnerFP: "mine", Account: "acme", AuthorizedBy: "accounts", EnrolledAt: t0}
	testkit.Equal(t, "enrolment", got, want)
	testkit.Equal(t, "live enrolments", r.totals().Enrolments, 1)

	// The queue's usage moves to the new account.
	beta := r.Enrol("beta")
	r.pushed(beta, relaytest.Mail(beta, h), "accepted")
	charged := r.accountUsage("acme")
	testkit.Succeeds(t, "another account", r.TryEnrol(h, "mine", "globex"))
	testkit.Equal(t, "usage of the old account", r.accountUsage("acme"), store.Usage{})
	testkit.Equal(t, "usage of the new account", r.accountUsage("globex"), charged)
}

func TestBoundedEnrolment(t *testing.T) {
	t.Parallel()
	key := wiretest.NewHost("x").Pub().String()
	t.Run("host name", func(t *testing.T) {
		r := newRig(t)
		for _, name := range []string{"", "be ta", "beta!", "-beta", ".beta", strings.Repeat("b", 64), "béta", "beta\n"} {
			_, err := r.Relay.Challenge(t.Context(), name, key)
			refused(t, fmt.Sprintf("challenge for %q", name), err, relay.BadRequest, "BAD_HOST")
			err = r.Relay.Enrol(t.Context(), relay.EnrolRequest{Host: name, Key: key})
			refused(t, fmt.Sprintf("enrolment of %q", name), err, relay.BadRequest, "BAD_HOST")
		}
		_, err := r.Relay.Challenge(t.Context(), "B"+strings.Repeat("._-9", 15)+"zz", key) // 63 characters
		testkit.Succeeds(t, "the longest name", err)
	})
	t.Run("key", func(t *testing.T) {
		r := newRig(t)
		for _, k := range []string{"", "x", key[:43], key + "=", strings.Repeat("A", 100_000), key[:42] + "/=", "\n" + key} {
			_, err := r.Relay.Challenge(t.Context(), "beta", k)
			refused(t, fmt.Sprintf("challenge for a key of %d characters", len(k)), err, relay.BadRequest, "BAD_KEY")
		}
	})
	t.Run("open challenges", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.OpenChallenges = 2 }), func(s *setup) { s.ChallengeLife = 50 * time.Millisecond })
		one, two, three := wiretest.NewHost("one"), wiretest.NewHost("two"), wiretest.NewHost("three")
		_, err := r.Relay.Challenge(t.Context(), "one", one.Pub().String())
		testkit.Succeeds(t, "first", err)
		_, err = r.Relay.Challenge(t.Context(), "two", two.Pub().String())
		testkit.Succeeds(t, "second", err)
		_, err = r.Relay.Challenge(t.Context(), "three", three.Pub().String())
		refused(t, "third", err, relay.Unavailable, "FULL")
		first, err := r.Relay.Challenge(t.Context(), "one", one.Pub().String())
		testkit.Succeeds(t, "a new one in place of its own", err)
		r.Clock.Advance(49 * time.Millisecond)
		_, err = r.Relay.Challenge(t.Context(), "three", three.Pub().String())
		refused(t, "third, 1 ms early", err, relay.Unavailable, "FULL")
		r.Clock.Advance(time.Millisecond)
		refused(t, "enrol with an expired one", r.SubmitChallenge(one, first, ""), relay.Unauthorized, "BAD_CHALLENGE")
		testkit.Succeeds(t, "third, after they expired", r.TryEnrol(three, ""))
	})
	t.Run("enrolments", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.Enrolments = 2 }))
		one, two := r.Enrol("one"), r.Enrol("two")
		three := wiretest.NewHost("three")
		refused(t, "third key", r.TryEnrol(three, ""), relay.Unavailable, "FULL")
		testkit.Succeeds(t, "a known key", r.TryEnrol(one, "again"))
		r.rotated(one) // a rotation does not count against the limit
		r.revoke(two)
		testkit.Succeeds(t, "third key, after a revocation", r.TryEnrol(three, ""))
		testkit.Equal(t, "live enrolments", r.totals().Enrolments, 2)
	})
	t.Run("owner fingerprint", func(t *testing.T) {
		r := newRig(t)
		testkit.Succeeds(t, "owner_fp of 64", r.TryEnrol(wiretest.NewHost("alpha"), strings.Repeat("f", 64)))
		for _, fp := range []string{strings.Repeat("f", 65), "a b", "é"} {
			refused(t, fmt.Sprintf("owner_fp %q", fp), r.TryEnrol(wiretest.NewHost("alpha"), fp), relay.BadRequest, "BAD_OWNER")
		}
	})
	t.Run("rate per address", func(t *testing.T) {
		r := newRig(t, limits(func(l *relay.Limits) { l.EnrolPerMinute = 3 }))
		for range 3 {
			testkit.Succeeds(t, "within the rate", r.Relay.AllowAddress("192.0.2.1"))
		}
		refused(t, "fourth", r.Relay.AllowAddress("192.0.2.1"), relay.TooMany, "RATE")
		testkit.Succeeds(t, "another address", r.Relay.AllowAddress("192.0.2.2"))
		r.Clock.Advance(time.Minute)
		testkit.Succeeds(t, "a minute later", r.Relay.AllowAddress("192.0.2.1"))
	})
}

// The newest challenge of a key stays valid while older ones are compacted out of the table.
func TestRepeatedChallengeRequests(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.OpenChallenges = 2 }))
	one, two := wiretest.NewHost("one"), wiretest.NewHost("two")
	var last string
	for range 110 { // ends between two compactions
		c, err := r.Relay.Challenge(t.Context(), "one", one.Pub().String())
		testkit.Succeeds(t, "challenge", err)
		if c == last || len(c) < 32 {
			t.Fatalf("challenge: got %q after %q; want a fresh unguessable one", c, last)
		}
		last = c
		r.Clock.Advance(time.Second)
	}
	_, err := r.Relay.Challenge(t.Context(), "two", two.Pub().String())
	testkit.Succeeds(t, "another key's", err)
	r.Clock.Advance(5*time.Minute - 2*time.Second)
	testkit.Succeeds(t, "the newest one is open for five minutes", r.SubmitChallenge(one, last, ""))
}

// authorityFunc adapts a function to relay.EnrolmentAuthority.
type authorityFunc func(relay.Applicant) (relay.Grant, error)

func (f authorityFunc) Authorize(_ context.Context, a relay.Applicant) (relay.Grant, error) {
	return f(a)
}

func TestAuthority(t *testing.T) {
	t.Parallel()
	var grant relay.Grant
	var thrown error
	var asked []relay.Applicant
	r := newRig(t, func(s *setup) {
		s.Authority = authorityFunc(func(a relay.Applicant) (relay.Grant, error) {
			asked = append(asked, a)
			return grant, thrown
		})
	})
	h := wiretest.NewHost("alpha")
	nothing := func(what string) {
		t.Helper()
		if _, found := r.enrolment(h); found || r.totals().Enrolments != 0 {
			t.Errorf("%s: got an enrolment; want nothing stored", what)
		}
		_, err := r.authenticate(h)
		refused(t, "signed request, "+what, err, relay.Unauthorized, "")
	}

	grant = relay.Grant{Reason: "no seat left in acme"}
	e := refused(t, "denial", r.TryEnrol(h, "mine", "token"), relay.Forbidden, "DENIED")
	testkit.Equal(t, "reason", e.Text, "no seat left in acme")
	nothing("denied")
	testkit.Equal(t, "times asked", len(asked), 1)
	if a := asked[0]; a.Name != "alpha" || a.Key != h.Pub() || a.OwnerFP != "mine" || a.Challenge == "" || string(a.Proof) != `"token"` {
		t.Errorf("applicant: got %+v; want what the host sent", a)
	}

	grant.Reason = strings.Repeat("ü", 300)
	e = refused(t, "long reason", r.TryEnrol(h, ""), relay.Forbidden, "DENIED")
	testkit.Equal(t, "reason, cut at 200 characters", e.Text, strings.Repeat("ü", 200))

	grant, thrown = relay.Grant{OK: true, Account: "acme"}, errors.New("connection to 10.0.0.7 refused")
	e = refused(t, "an authority that fails", r.TryEnrol(h, ""), relay.Forbidden, "DENIED")
	testkit.Contains(t, "reason", e.Text, "unavailable")
	if strings.Contains(e.Text, "10.0.0.7") {
		t.Errorf("reason: got %q; want nothing of the error", e.Text)
	}
	nothing("unavailable")

	grant, thrown = relay.Grant{OK: true, By: "stub", Account: "acme", Org: "tools"}, nil
	testkit.Succeeds(t, "grant", r.TryEnrol(h, "mine"))
	got, _ := r.enrolment(h)
	want := store.Enrolment{Key: h.Pub(), Name: "alpha", OwnerFP: "mine", Account: "acme", Org: "tools", AuthorizedBy: "stub", EnrolledAt: t0}
	testkit.Equal(t, "enrolment", got, want)

	// A revocation during the call to the authority still applies.
	late := wiretest.NewHost("late")
	testkit.Succeeds(t, "grant", r.TryEnrol(late, ""))
	r2 := testkit.Must(relay.New(t.Context(), relay.Options{Store: r.Store, Key: r.Key, Limits: relay.DefaultLimits(), Now: r.Clock.Now,
		Authority: authorityFunc(func(relay.Applicant) (relay.Grant, error) { r.revoke(late); return grant, nil })}))
	first := r.Relay
	challenge, err := r2.Challenge(t.Context(), "late", late.Pub().String())
	testkit.Succeeds(t, "challenge", err)
	q := relay.EnrolRequest{Host: "late", Key: late.Pub().String(), Sig: late.Key.Sign(wire.EnrolPayload(challenge, "late", late.Pub(), ""))}
	refused(t, "revoked meanwhile", r2.Enrol(t.Context(), q), relay.Forbidden, "REVOKED")
	testkit.Equal(t, "the rig's relay", r.Relay, first)
}

func TestNameOverTheHostLimit(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	alpha := r.Enrol("alpha")
	var hosts []*wiretest.Host
	byName := func(h *wiretest.Host) error { // a v1 request has no key header or query
		hop := relay.SignedHeaders{Host: "MacBook"}
		hop.TS, hop.Sig = wire.SignHop(h.Key, "GET", "/v1/relay/messages", nil, r.Clock.Now())
		list, err := r.Relay.Candidates(t.Context(), hop)
		if err != nil {
			return err
		}
		caller, err := r.Relay.Verify(list, hop, "GET", "/v1/relay/messages", nil)
		if err == nil && caller.Key != h.Pub() {
			t.Errorf("caller: got %s; want the key that signed", caller.Key.Fingerprint())
		}
		return err
	}
	for range 16 {
		hosts = append(hosts, r.Enrol("macbook"))
	}
	for _, h := range hosts {
		testkit.Succeeds(t, "signed request by a name of 16", byName(h))
	}
	refused(t, "signed request by the name of another's key", byName(alpha), relay.Unauthorized, "")

	hosts = append(hosts, r.Enrol("macbook"))
	testkit.Equal(t, "v1 push", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, hosts[3]))), relay.V1Result{Error: "recipient host ambiguous"})
	refused(t, "signed request by a name of 17", byName(hosts[3]), relay.Unauthorized, "")
	r.pushed(alpha, relaytest.Mail(alpha, hosts[16]), "accepted") // v2 addresses hosts by key
	testkit.Equal(t, "pull by key", len(r.pull(hosts[16], relay.PullQuery{}).Items), 1)
	hosts = append(hosts, r.Enrol("macbook"))

	// A name over the limit is ambiguous even within a verified account.
	mine, friend := r.Enrol("macbook", "acme"), r.Enrol("friend", "acme")
	testkit.Equal(t, "v1 push from the account", r.pushV1(friend, wireOf(relaytest.Mail(friend, mine))), relay.V1Result{Error: "recipient host ambiguous"})
	r.pushed(friend, relaytest.Mail(friend, mine), "accepted")

	r.revoke(mine)
	r.revoke(hosts[0])
	r.revoke(hosts[1])
	testkit.Succeeds(t, "signed request by a name of 16 again", byName(hosts[3]))
}

func TestSignedRequest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	const path = "/v2/relay/items?after=0"
	sign := func(at time.Time) relay.SignedHeaders {
		h := relay.SignedHeaders{Host: "alpha", Key: alpha.Pub().String()}
		h.TS, h.Sig = wire.SignHop(alpha.Key, "GET", path, nil, at)
		return h
	}
	set := func(f func(*relay.SignedHeaders)) relay.SignedHeaders { h := sign(t0); f(&h); return h }
	tests := []struct {
		name, path, body string
		hop              relay.SignedHeaders
		good             bool
	}{
		{"good", path, "", sign(t0), true},
		{"300 s ago", path, "", sign(t0.Add(-300 * time.Second)), true},
		{"300 s ahead", path, "", sign(t0.Add(300 * time.Second)), true},
		{"301 s ago", path, "", sign(t0.Add(-301 * time.Second)), false},
		{"301 s ahead", path, "", sign(t0.Add(301 * time.Second)), false},
		{"C13h: ts NaN", path, "", set(func(h *relay.SignedHeaders) { h.TS = "NaN" }), false},
		{"ts with a sign", path, "", set(func(h *relay.SignedHeaders) { h.TS = "+" + h.TS }), false},
		{"no ts", path, "", set(func(h *relay.SignedHeaders) { h.TS = "" }), false},
		{"no signature", path, "", set(func(h *relay.SignedHeaders) { h.Sig = "" }), false},
		{"another query", "/v2/relay/items?after=1", "", sign(t0), false},
		{"another body", path, "x", sign(t0), false},
		{"another's key", path, "", set(func(h *relay.SignedHeaders) { h.Key = beta.Pub().String() }), false},
		{"no key at all", path, "", set(func(h *relay.SignedHeaders) { h.Key = "x" }), false},
		{"the key counts, not the name", path, "", set(func(h *relay.SignedHeaders) { h.Host = "beta" }), true},
		{"by an unknown name", path, "", set(func(h *relay.SignedHeaders) { h.Key, h.Host = "", "nobody" }), false},
		{"by no name", path, "", set(func(h *relay.SignedHeaders) { h.Key, h.Host = "", "" }), false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			caller, err := relay.Caller{}, error(nil)
			list, err := r.Relay.Candidates(t.Context(), tt.hop)
			if err == nil {
				caller, err = r.Relay.Verify(list, tt.hop, "GET", tt.path, []byte(tt.body))
			}
			if !tt.good {
				testkit.Equal(t, "text", refused(t, "signed request", err, relay.Unauthorized, "").Text, "bad relay hop")
				return
			}
			testkit.Succeeds(t, "signed request", err)
			testkit.Equal(t, "caller", caller.Key, alpha.Pub())
		})
	}
}

// A denial refuses every request of the host until it expires.
func TestDeniedHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	caller := r.caller(alpha)
	testkit.Succeeds(t, "deny", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{HostFP: alpha.Pub().Fingerprint(), Reason: "laptop stolen", Source: "issuer", AddedAt: t0, Until: t0.Add(time.Hour)})
	}))
	_, err := r.authenticate(alpha)
	testkit.Equal(t, "reason", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, "laptop stolen")
	_, err = relaytest.Pull(t.Context(), r.Relay, caller, relay.PullQuery{})
	refused(t, "pull", err, relay.Unauthorized, "DENIED")
	_, err = r.Relay.Ack(t.Context(), caller, r.Epoch(), 0)
	refused(t, "ack", err, relay.Unauthorized, "DENIED")
	_, err = r.Relay.Push(t.Context(), caller, []wire.PushItem{relaytest.Mail(alpha, beta)})
	refused(t, "push", err, relay.Unauthorized, "DENIED")
	_, err = r.Relay.PushV1(t.Context(), caller, [][]byte{wireOf(relaytest.Mail(alpha, beta))})
	refused(t, "v1 push", err, relay.Unauthorized, "DENIED")
	refused(t, "enrol", r.TryEnrol(alpha, ""), relay.Forbidden, "DENIED")
	_, err = r.rotate(alpha, wiretest.NewHost("alpha"))
	refused(t, "rotate a denied key", err, relay.BadRequest, "DENIED")
	r.pushed(beta, relaytest.Mail(beta, alpha), "accepted") // its mail is still queued
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "pulled after the denial", len(r.pull(alpha, relay.PullQuery{}).Items), 1)
}
