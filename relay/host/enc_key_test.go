package host

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// adOf builds an honest relay's response to a request for an encryption key.
func adOf(key wire.PrivateKey, host string, enc wire.EncPublicKey, iat time.Time, life time.Duration) client.EncKey {
	ad, sig := wire.MakeEncAd(key, host, enc, iat, iat.Add(life))
	return client.EncKey{Host: host, HostKey: key.Public().String(), EncPub: enc.String(), Ad: ad, AdSig: sig}
}

// replaced returns k with part of its advertisement changed after signing.
func replaced(k client.EncKey, old, new string) client.EncKey {
	changed := bytes.Replace(k.Ad, []byte(old), []byte(new), 1)
	if bytes.Equal(changed, k.Ad) {
		panic("nothing to replace")
	}
	k.Ad = changed
	return k
}

func TestEncKeyAdvertisementVerification(t *testing.T) {
	key, other := testkit.Must(wire.GenerateKey()), testkit.Must(wire.GenerateKey())
	enc, otherEnc := testkit.Must(wire.GenerateEncKey()).Public(), testkit.Must(wire.GenerateEncKey()).Public()
	good := adOf(key, "beta", enc, t0, wire.EncAdLifetime)
	withV1 := good
	withV1.EncPub, withV1.Sig = otherEnc.String(), "AAAA"
	unsigned, noRecord, v1Only := good, good, good
	unsigned.AdSig = ""
	noRecord.Ad, noRecord.EncPub = nil, ""
	v1Only.Ad, v1Only.AdSig, v1Only.Sig = nil, "", key.Sign(wire.EncKeyV1Payload("beta", enc))
	short := []byte(strings.Replace(string(good.Ad), enc.String(), enc.String()[:40], 1))

	for _, tc := range []struct {
		name, refused string
		k             client.EncKey
	}{
		{"good", "", good},
		{"good to the last moment", "", adOf(key, "beta", enc, t0.Add(-wire.EncAdLifetime+time.Millisecond), wire.EncAdLifetime)},
		{"the name in capitals", "", adOf(key, "BETA", enc, t0, wire.EncAdLifetime)},
		{"a v1 pair beside it", "", withV1},
		{"another key", "bad signature", replaced(good, enc.String(), otherEnc.String())},
		{"a field more", "bad signature", replaced(good, `{"enc_pub"`, `{"a":1,"enc_pub"`)},
		{"31 days old", "expired", adOf(key, "beta", enc, t0.Add(-31*day), wire.EncAdLifetime)},
		{"30 days old", "expired", adOf(key, "beta", enc, t0.Add(-30*day), wire.EncAdLifetime)},
		{"from in an hour", "not yet valid", adOf(key, "beta", enc, t0.Add(time.Hour), wire.EncAdLifetime)},
		{"for a year", "lifetime over the maximum", adOf(key, "beta", enc, t0, 365*day)},
		{"of another host", "wrong peer", adOf(other, "beta", enc, t0, wire.EncAdLifetime)},
		{"of another name", "wrong peer", adOf(key, "gamma", enc, t0, wire.EncAdLifetime)},
		{"no signature", "unsigned", unsigned},
		{"no record", "unsigned", noRecord},
		{"a short key", "malformed", client.EncKey{Ad: short, AdSig: key.Sign(short)}},
		{"v1 only", "unsigned: a v1 key only", v1Only},
	} {
		ad, refused := checkAd(tc.k, &hostdb.Peer{Name: "beta", Key: key.Public()}, t0)
		testkit.Equal(t, tc.name, refused, tc.refused)
		if refused == "" {
			testkit.Equal(t, tc.name+": key", ad.EncPub, enc)
			testkit.Equal(t, tc.name+": iat is kept", ad.IAT.IsZero(), false)
		} else {
			testkit.Equal(t, tc.name+": a key all the same", ad.EncPub.IsZero(), true)
		}
	}
}

// serveAd makes the relay return k for every encryption key request.
func (r *testRelay) serveAd(k client.EncKey) {
	r.on(http.MethodGet, "/v2/relay/enc-key", func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
		m := map[string]any{"host": k.Host, "host_pubkey": k.HostKey, "enc_pub": k.EncPub}
		if k.Sig != "" {
			m["sig"] = k.Sig
		}
		if k.Ad != nil {
			m["ad"] = json.RawMessage(k.Ad)
		}
		if k.AdSig != "" {
			m["ad_sig"] = k.AdSig
		}
		writeJSON(out, m)
	})
}

func TestARelayThatLiesAboutAKey(t *testing.T) {
	w := newWorld(t)
	alpha, beta, mallory := w.host("alpha"), w.host("beta"), w.host("mallory")
	pair(alpha, beta, false)
	beta.tick()
	alpha.tick()
	key, hers := beta.self.Keyring().Key, mallory.self.Keyring().Enc.Public()
	now := w.clock.Now()
	honest := adOf(key, "beta", beta.self.Keyring().Enc.Public(), now, wire.EncAdLifetime)
	unsigned, v1Only := honest, honest
	unsigned.AdSig = ""
	v1Only.Ad, v1Only.AdSig, v1Only.Sig = nil, "", key.Sign(wire.EncKeyV1Payload("beta", beta.self.Keyring().Enc.Public()))
	msg := alpha.send(beta, "hello")
	refused := 0
	for _, lie := range []struct {
		name, reason string
		k            client.EncKey
	}{
		{"tampered", "bad signature", replaced(honest, beta.encPub(), hers.String())},
		{"expired", "expired", adOf(key, "beta", beta.self.Keyring().Enc.Public(), now.Add(-31*day), wire.EncAdLifetime)},
		{"wrong peer", "wrong peer", adOf(mallory.self.Keyring().Key, "beta", hers, now, wire.EncAdLifetime)},
		{"unsigned", "unsigned", unsigned},
		{"v1 only", "a v1 key only", v1Only},
	} {
		w.relay.serveAd(lie.k)
		alpha.lanFailedTwice()
		for range 2 {
			r := alpha.relayPassOnly()
			testkit.Equal(t, lie.name+": state", r.State, "ok")
			testkit.Equal(t, lie.name+": accepted", r.Accepted, 0)
			testkit.Equal(t, lie.name+": rejected", r.Rejected, 0)
			testkit.Equal(t, lie.name+": failed", r.Failed, 1)
		}
		testkit.Equal(t, lie.name+": outbox", alpha.outbox(), 1)
		testkit.Equal(t, lie.name+": bytes sealed", alpha.count("wires"), 0)
		testkit.Contains(t, lie.name+": reason", alpha.queryValue[string]("SELECT ad_refused FROM peers"), lie.reason)
		testkit.Contains(t, lie.name+": outbox error", alpha.rowError(msg), lie.reason)
		refused++
		testkit.Equal(t, lie.name+": audited once", alpha.auditCount("enc_ad.refused"), refused)
		hasCheck(t, alpha.doctor(), LevelWarn, "sealing-key", "beta", lie.reason)
		testkit.Contains(t, lie.name+": reason in the peer list", testkit.Must(alpha.Peers(t.Context()))[0].AdRefused, lie.reason)
	}
	w.relay.intercept(nil)
	testkit.Equal(t, "honest: accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "honest: reason", alpha.queryValue[string]("SELECT ad_refused FROM peers"), "")
	noCheck(t, alpha.doctor(), LevelWarn, "sealing-key")
	for _, it := range w.relay.queuedItems(beta) {
		testkit.Equal(t, "beta opens it", beta.opens(it.Wire), true)
		testkit.Equal(t, "mallory opens it", mallory.opens(it.Wire), false)
	}
}

// A superseded advertisement still has a valid signature, but must not make the host go
// back to the old key.
func TestAnOldAdIsNoReplacement(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	key := beta.self.Keyring().Key
	first, second, third := testkit.Must(wire.GenerateEncKey()).Public(), testkit.Must(wire.GenerateEncKey()).Public(), testkit.Must(wire.GenerateEncKey()).Public()
	at := w.clock.Now().Add(-time.Hour)
	for _, tc := range []struct {
		name    string
		k       client.EncKey
		refused string
	}{
		{"the first", adOf(key, "beta", second, at, wire.EncAdLifetime), ""},
		{"another key, older", adOf(key, "beta", first, at.Add(-time.Minute), wire.EncAdLifetime), adReplay},
		{"another key, of the same moment", adOf(key, "beta", first, at, wire.EncAdLifetime), adReplay},
		{"the same key, older", adOf(key, "beta", second, at.Add(-time.Minute), wire.EncAdLifetime), ""},
		{"another key between the two", adOf(key, "beta", first, at.Add(-time.Second), wire.EncAdLifetime), adReplay},
		{"the same key, newer", adOf(key, "beta", second, at.Add(time.Minute), wire.EncAdLifetime), ""},
		{"another key, no newer than that", adOf(key, "beta", third, at.Add(time.Minute), wire.EncAdLifetime), adReplay},
		{"another key, newer", adOf(key, "beta", third, at.Add(2*time.Minute), wire.EncAdLifetime), ""},
		{"the key of before", adOf(key, "beta", second, at.Add(time.Minute), wire.EncAdLifetime), adReplay},
	} {
		w.relay.serveAd(tc.k)
		alpha.send(beta, tc.name)
		alpha.lanFailedTwice()
		r := alpha.relayPassOnly()
		testkit.Equal(t, tc.name+": refused", alpha.queryValue[string]("SELECT ad_refused FROM peers"), tc.refused)
		testkit.Equal(t, tc.name+": accepted", r.Accepted > 0, tc.refused == "")
		alpha.sql("DELETE FROM outbox")
	}
}

// The encryption key is republished in both forms once a day, and whenever the relay's copy
// would expire within a week.
func TestAdIsPublishedAgain(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	calls := w.relay.listen(nil)
	check := func(what string, times int) {
		t.Helper()
		testkit.Equal(t, what+": state", alpha.relayPassOnly().State, "ok")
		testkit.Equal(t, what+": v2", calls.count("POST /v2/relay/enc-key"), times)
		testkit.Equal(t, what+": v1", calls.count("POST /v1/relay/enc-key"), times)
	}
	check("at first", 1)
	check("at once", 1)
	w.clock.Advance(day - time.Millisecond)
	check("within the day", 1)
	w.clock.Advance(time.Millisecond)
	check("after a day", 2)
	check("at once again", 2)

	w.clock.Advance(-3 * time.Second)
	check("the clock went back a little", 2)
	w.clock.Advance(-2 * time.Minute)
	check("and a little more", 2)

	put := func(life time.Duration) {
		ad, sig := wire.MakeEncAd(alpha.self.Keyring().Key, "alpha", alpha.self.Keyring().Enc.Public(), w.clock.Now(), w.clock.Now().Add(life))
		w.relay.change(func(tx store.Tx) error {
			return tx.PutEncAd(alpha.Key(), store.EncAd{Record: ad, Sig: sig, At: w.clock.Now()})
		})
	}
	put(8 * day)
	check("8 days are left", 2)
	put(6 * day)
	check("6 days are left", 3)
	check("once", 3)
}

// A relay that lacks or refuses the v1 form must not make the host republish its key on
// every pass.
func TestAdWithoutAV1Form(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	calls := w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if in.URL.Path == "/v1/relay/enc-key" {
			refusing(404, `{"error":"not found"}`)(out, in, nil)
			return true
		}
		return false
	})
	for range 5 {
		testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	}
	testkit.Equal(t, "published", calls.count("POST /v2/relay/enc-key"), 1)
}

// A host that enrols under another's name gets none of its mail, because senders address
// items by key.
func TestANameSquatterGetsNoMail(t *testing.T) {
	w := newWorld(t)
	alpha, beta, mallory := w.host("alpha"), w.host("beta"), w.host("beta")
	pair(alpha, beta, false)
	testkit.Equal(t, "mallory enrols as beta", mallory.relayPassOnly().State, "ok")
	alpha.send(beta, "before beta is there")
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0)
	beta.tick()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "mallory's queue", w.relay.queued(mallory), 0)
	testkit.Equal(t, "beta receives", beta.tick().Relay.Received, 1)
}

func TestTheSealingKeyOverTheLAN(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	pinned := func() string {
		return alpha.queryValue[string]("SELECT coalesce(hex(enc_key), '') FROM peers")
	}
	testkit.Equal(t, "pinned at first", pinned(), "")
	testkit.NoError(t, alpha.fetchEncKeyOf(t.Context(), "beta"))
	enc := beta.self.Keyring().Enc.Public()
	testkit.Equal(t, "pinned", pinned(), strings.ToUpper(hexOf(enc[:])))
	testkit.Equal(t, "audited", alpha.auditCount("enc_key.pinned"), 1)
	testkit.NoError(t, alpha.fetchEncKeyOf(t.Context(), "Beta"))
	testkit.Equal(t, "pinned still", pinned(), strings.ToUpper(hexOf(enc[:])))
	testkit.Equal(t, "audited once", alpha.auditCount("enc_key.pinned"), 1)
}

func TestAnImpostorIsPinned(t *testing.T) {
	w := newWorld(t)
	alpha, beta, impostor := w.host("alpha"), w.host("beta"), w.host("beta")
	alpha.pin(impostor, beta.addr)
	beta.pin(alpha, alpha.addr)
	if err := alpha.fetchEncKeyOf(t.Context(), "beta"); err == nil {
		t.Error("got no error; want the response rejected")
	}
	testkit.Equal(t, "pinned", alpha.queryValue[int64]("SELECT count(*) FROM peers WHERE enc_key IS NOT NULL"), 0)
	testkit.Equal(t, "audited", alpha.auditCount("enc_key.rejected"), 1)
	// Mail is not sent either, since it could be sealed for the wrong host.
	alpha.send(beta, "hello")
	alpha.tick()
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "inbox", beta.inbox(), 0)
}

// fetchEncKeyOf fetches a peer's encryption key, as a delivery over the LAN does.
func (h *testHost) fetchEncKeyOf(ctx context.Context, name string) error {
	p, err := h.pairedPeer(ctx, name)
	if err == nil {
		_, err = h.lan.fetchEncKey(ctx, p)
	}
	return err
}
