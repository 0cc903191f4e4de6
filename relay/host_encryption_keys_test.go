package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestEncAds(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	put := func(record []byte, sig string) error {
		return r.Relay.PutEncAd(t.Context(), r.caller(beta), record, sig)
	}
	look := func() relay.EncKeyResult {
		t.Helper()
		a, err := r.Relay.EncKey(t.Context(), r.caller(alpha), "", "beta")
		testkit.Succeeds(t, "look up", err)
		return a
	}
	// Publish both forms, as a host does.
	ad, sig := wire.MakeEncAd(beta.Key, "beta", beta.Enc.Public(), t0, t0.Add(wire.EncAdLifetime))
	testkit.Succeeds(t, "publish the ad", put(ad, sig))
	if a := look(); a.Ad == nil || a.V1.EncPub != "" || a.AdKey != beta.Enc.Public().String() {
		t.Errorf("ad alone: got %+v; want the v2 key, no v1 pair", a)
	}
	r.encKey(beta)
	is := func(what string) {
		t.Helper()
		a := look()
		if a.Ad == nil || string(a.Ad.Record) != string(ad) || a.Ad.Sig != sig || a.HostKey != beta.Pub() || a.Host != "beta" ||
			a.V1.EncPub != beta.Enc.Public().String() || !beta.Pub().Verify(wire.EncKeyV1Payload("beta", beta.Enc.Public()), a.V1.Sig) {
			t.Errorf("%s: got %+v; want both forms as they were published", what, a)
		}
	}
	is("both")
	caller := r.caller(beta)
	in, err := r.Relay.Info(t.Context(), &caller)
	testkit.Succeeds(t, "info", err)
	want := relay.EncKeyInfo{EncPub: beta.Enc.Public().String(), Exp: t0.Add(wire.EncAdLifetime), V1: beta.Enc.Public().String()}
	if in.You.Ad == nil || *in.You.Ad != want {
		t.Errorf("info: got %+v; want %+v", in.You.Ad, want)
	}

	other := wiretest.NewHost("beta").Enc.Public()
	for _, tt := range []struct {
		name, host, reason string
		key                wire.PrivateKey
		iat, exp           time.Time
	}{
		{"another host's", "alpha", "wrong peer", alpha.Key, t0, t0.Add(day)},
		{"another name", "gamma", "wrong peer", beta.Key, t0, t0.Add(day)},
		{"expired", "beta", "expired", beta.Key, t0.Add(-2 * day), t0},
		{"from the future", "beta", "not yet valid", beta.Key, t0.Add(time.Hour), t0.Add(day)},
		{"too long", "beta", "lifetime over the maximum", beta.Key, t0, t0.Add(365 * day)},
	} {
		record, sig := wire.MakeEncAd(tt.key, tt.host, other, tt.iat, tt.exp)
		testkit.Contains(t, tt.name, refused(t, tt.name, put(record, sig), relay.BadRequest, "BAD_AD").Text, tt.reason)
		is("after one that is " + tt.name)
	}
	record, _ := wire.MakeEncAd(beta.Key, "beta", other, t0, t0.Add(day))
	for name, sig := range map[string]string{"altered": sig, "signed by another": alpha.Key.Sign(record)} {
		testkit.Contains(t, name, refused(t, name, put(record, sig), relay.BadRequest, "BAD_AD").Text, "bad signature")
	}
	testkit.Contains(t, "unsigned", refused(t, "unsigned", put(record, ""), relay.BadRequest, "BAD_AD").Text, "unsigned")
	testkit.Contains(t, "no record", refused(t, "no record", put(nil, sig), relay.BadRequest, "BAD_AD").Text, "unsigned")
	testkit.Contains(t, "malformed", refused(t, "malformed", put([]byte(`{"v":2}`), sig), relay.BadRequest, "BAD_AD").Text, "malformed")
	is("after all of them")

	bad := r.Relay.PutEncKey(t.Context(), caller, other.String(), alpha.Key.Sign(wire.EncKeyV1Payload("beta", other)))
	refused(t, "v1 key signed by another", bad, relay.Unauthorized, "BAD_SIGNATURE")
	refused(t, "invalid v1 key", r.Relay.PutEncKey(t.Context(), caller, "x", "y"), relay.BadRequest, "BAD_KEY")
	is("after bad v1 keys")

	r.Clock.Advance(wire.EncAdLifetime - time.Millisecond)
	is("1 ms before it expires")
	r.Clock.Advance(time.Millisecond)
	if a := look(); a.Ad != nil || a.AdKey != "" || a.V1.EncPub == "" {
		t.Errorf("expired: got %+v; want the v1 pair alone", a)
	}
	in, err = r.Relay.Info(t.Context(), &caller)
	testkit.Succeeds(t, "info", err)
	testkit.Equal(t, "info of an expired ad", *in.You.Ad, relay.EncKeyInfo{V1: beta.Enc.Public().String()})
}

// Keys published under a former name are not served, because their signatures cover that name.
func TestEncKeysOfARenamedHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	beta := r.Enrol("beta")
	r.encKey(beta)
	ad, sig := wire.MakeEncAd(beta.Key, "beta", beta.Enc.Public(), t0, t0.Add(day))
	testkit.Succeeds(t, "publish", r.Relay.PutEncAd(t.Context(), r.caller(beta), ad, sig))
	beta.Name = "gamma"
	testkit.Succeeds(t, "enrol under another name", r.TryEnrol(beta, ""))
	_, err := r.Relay.EncKey(t.Context(), r.caller(beta), beta.Pub().String(), "")
	refused(t, "look up", err, relay.NotFound, "NOT_FOUND")
	r.encKey(beta)
	a, err := r.Relay.EncKey(t.Context(), r.caller(beta), "", "gamma")
	testkit.Succeeds(t, "look up, published again", err)
	testkit.Equal(t, "host", a.Host, "gamma")
}

func TestEncKeyLookups(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.encKey(beta)
	for _, tt := range []struct {
		name, key, host string
		found           bool
	}{
		{"by key", beta.Pub().String(), "", true},
		{"by name", "", "beta", true},
		{"by name in another case", "", "BETA", true},
		{"the key counts", beta.Pub().String(), "nobody", true},
		{"nothing published", alpha.Pub().String(), "", false},
		{"an unknown key", wiretest.NewHost("x").Pub().String(), "", false},
		{"not a key", "x", "beta", false},
		{"an unknown name", "", "nobody", false},
		{"not a name", "", "be ta", false},
		{"neither", "", "", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, err := r.Relay.EncKey(t.Context(), r.caller(alpha), tt.key, tt.host)
			if !tt.found {
				refused(t, "look up", err, relay.NotFound, "NOT_FOUND")
				return
			}
			testkit.Succeeds(t, "look up", err)
			testkit.Equal(t, "host key", a.HostKey, beta.Pub())
		})
	}
	r.revoke(beta)
	for _, q := range [][2]string{{beta.Pub().String(), ""}, {"", "beta"}} {
		_, err := r.Relay.EncKey(t.Context(), r.caller(alpha), q[0], q[1])
		refused(t, "a revoked host", err, relay.NotFound, "NOT_FOUND")
	}
}
