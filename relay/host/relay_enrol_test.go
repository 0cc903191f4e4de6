package host

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// listen logs every request to the relay and sets the Date header from the world's clock.
// If fn returns true, it has handled the request and the relay is skipped.
func (r *testRelay) listen(fn func(out http.ResponseWriter, in *http.Request) bool) *callLog {
	calls := &callLog{}
	r.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		calls.note(in)
		out.Header().Set("Date", r.w.clock().Format(http.TimeFormat))
		if fn == nil || !fn(out, in) {
			relay.ServeHTTP(out, in)
		}
	})
	return calls
}

// ad returns the encryption key in the host's advertisement at the relay, or "" if there is none.
func (r *testRelay) ad(key wire.PublicKey, host string) string {
	enc := ""
	_ = r.store.View(r.w.t.Context(), func(v store.Reader) error {
		ad, err := v.EncAd(key)
		if err == nil {
			enc = must(wire.ParseEncAd(ad.Record, ad.Sig, host, key, r.w.clock())).EncPub.String()
		}
		return err
	})
	return enc
}

// adV1 returns the host's v1 encryption key at the relay.
func (r *testRelay) adV1(key wire.PublicKey) string {
	var k store.EncKey
	_ = r.store.View(r.w.t.Context(), func(v store.Reader) (err error) {
		k, err = v.EncKey(key)
		return err
	})
	return k.EncPub
}

// encPub returns the host's public encryption key.
func (h *testHost) encPub() string { return h.self.Keyring().Enc.Public().String() }

func TestTheRelayLostEverything(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.sendByRelay(beta, "hello")
	w.relay.wipe()
	calls := w.relay.listen(nil)

	same(t, "beta's state", beta.relayPassOnly().State, "ok")
	same(t, "alpha's state", alpha.relayPassOnly().State, "ok")
	same(t, "challenges", calls.count("POST /v1/relay/challenge"), 2)
	same(t, "enrolments", calls.count("POST /v1/relay/enrol"), 2)
	for _, h := range []*testHost{alpha, beta} {
		same(t, h.Name()+"'s ad", w.relay.ad(h.Key(), h.Name()), h.encPub())
		same(t, h.Name()+"'s enrolments", h.auditCount("relay.enrolled"), 2)
	}
	same(t, "outbox", alpha.outbox(), 1)
	same(t, "state of the row", alpha.sentState(msg), "repush")

	same(t, "pushed again", alpha.relayPassOnly().Accepted, 1)
	held := w.relay.queuedItems(beta)
	if len(held) != 1 || strings.Contains(string(held[0].Wire), "the body of") || !beta.opens(held[0].Wire) || alpha.opens(held[0].Wire) {
		t.Errorf("the relay holds %v; want one envelope that only beta opens", held)
	}
	same(t, "received", beta.tick().Relay.Received, 1)
	beta.tick()
	same(t, "inbox", beta.inbox(), 1)
	same(t, "body", beta.body(msg), "the body of hello")
	alpha.tick()
	same(t, "settled", alpha.sentState(msg), "settled")
}

func TestEnrolmentLostAndKeyStale(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	key := alpha.Key()
	epoch := w.relay.epoch()
	var gone []string
	for _, from := range []string{"enrolments WHERE host_pubkey", "enc_ads WHERE host_pubkey", "enc_ad_records WHERE host_pubkey",
		"sender_lists WHERE target_pubkey", "listed_senders WHERE target_pubkey"} {
		gone = append(gone, "DELETE FROM "+from+" = x'"+hexOf(key[:])+"'")
	}
	w.relay.sql(append(gone, "UPDATE totals SET value = value - 1 WHERE name = 'enrolments'")...)
	same(t, "epoch", w.relay.epoch(), epoch)
	stale := must(wire.GenerateEncKey()).Public()
	w.relay.change(func(tx store.Tx) error {
		return tx.PutEncKey(beta.Key(), "beta", store.EncKey{
			EncPub: stale.String(), Sig: beta.self.Keyring().Key.Sign(wire.EncKeyV1Payload("beta", stale)), At: w.clock(),
		})
	})

	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	r := alpha.relayPassOnly()
	same(t, "alpha's state", r.State, "ok")
	same(t, "pushed in the same pass", r.Accepted, 1)
	same(t, "enrolment lost", alpha.auditCount("relay.enrolment_lost"), 1)
	same(t, "alpha's ad", w.relay.ad(alpha.Key(), "alpha"), alpha.encPub())
	same(t, "alpha's ad missing", alpha.auditCount("relay.enc_ad_missing"), 0)

	same(t, "received", beta.relayPassOnly().Received, 1)
	same(t, "beta's key was stale", beta.auditCount("relay.enc_ad_missing"), 1)
	same(t, "beta's ad", w.relay.ad(beta.Key(), "beta"), beta.encPub())
	same(t, "beta's v1 key", w.relay.adV1(beta.Key()), beta.encPub())
	beta.relayPassOnly()
	same(t, "once", beta.auditCount("relay.enc_ad_missing"), 1)
	same(t, "beta was not forgotten", beta.auditCount("relay.enrolment_lost"), 0)
	// Alpha has also republished its sender list, which names beta.
	listed, named := w.relay.accepts(alpha, beta)
	same(t, "alpha published a list", listed, true)
	same(t, "beta is on it", named, true)
}

func TestOwnKeyRevoked(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	w.relay.change(func(tx store.Tx) error {
		_, err := tx.Revoke(alpha.Key(), w.clock())
		return err
	})
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	calls := w.relay.listen(nil)
	r := alpha.relayPassOnly()
	same(t, "state", r.State, "enrol-failed")
	hasPart(t, "detail", r.Detail, "403")
	hasPart(t, "detail", r.Detail, "revoked")
	same(t, "v1 mail", calls.count("POST /v1/relay/messages")+calls.count("GET /v1/relay/messages"), 0)
	same(t, "pushes", calls.count("POST /v2/relay/items"), 0)
	same(t, "outbox", alpha.outbox(), 1)
	same(t, "at the relay", w.relay.queued(beta), 0)
	d := alpha.doctor()
	hasCheck(t, d, LevelWarn, "relay", "not enrolled", "403", "revoked")
	hasCheck(t, d, LevelFail, "relay-mail", "1 message is queued")
}

func TestPinningTheRelaysKey(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(false)
	url, right := w.relay.url, w.relay.key.Public().Fingerprint()
	wrong := must(wire.GenerateKey()).Public()

	for _, junk := range []string{"junk", "0123", strings.Repeat("0", 15), strings.Repeat("0", 17), "zzzz-zzzz-zzzz-zzzz", right + "0"} {
		if _, err := alpha.SetRelay(ctx, url, junk); err != ErrBadRelayKey {
			t.Errorf("%q: got %v; want ErrBadRelayKey", junk, err)
		}
	}
	for _, key := range []string{wrong.Fingerprint(), wrong.String()} {
		_, err := alpha.SetRelay(ctx, url, key)
		if _, ok := err.(*KeyMismatchError); !ok {
			t.Errorf("%q: got %v; want a *KeyMismatchError", key, err)
		}
	}
	same(t, "pinned by what was refused", alpha.relayRow().Key.IsZero(), true)
	same(t, "expected by what was refused", alpha.relayRow().Expected, "")
	same(t, "configured by what was refused", must(hostdir.ReadConfig(alpha.opts.Home)).Relay, "")

	set, err := alpha.SetRelay(ctx, url, strings.ToUpper(strings.ReplaceAll(right, "-", "")))
	noError(t, err)
	same(t, "set", set, RelaySet{URL: url, Fingerprint: right, Pinned: true, Source: "owner", Reachable: true})
	same(t, "pinned", alpha.relayRow().Key, w.relay.key.Public())
	same(t, "state", alpha.relayPassOnly().State, "ok")
	same(t, "enrolments", alpha.auditCount("relay.enrolled"), 1)
	hasCheck(t, alpha.doctor(), LevelOK, "relay", right, "pinned with --key")

	// Replace the relay's key.
	old := w.relay.key.Public()
	w.relay.stop()
	w.relay.key, w.relay.dir = must(wire.GenerateKey()), t.TempDir()
	w.relay.start()
	calls := w.relay.listen(nil)
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	for range 3 {
		same(t, "state with another key", alpha.relayPassOnly().State, "key-mismatch")
	}
	same(t, "noticed", alpha.auditCount("relay.key_changed"), 1)
	same(t, "calls but info", calls.count("")-calls.count("GET /v2/relay/info"), 0)
	same(t, "pinned still", alpha.relayRow().Key, old)
	confirm := "agentmbx relay set " + url + " --key " + w.relay.key.Public().Fingerprint()
	hasCheck(t, alpha.doctor(), LevelFail, "relay", confirm)
	if _, err := alpha.SetRelay(ctx, url, ""); err == nil {
		t.Error("bare set: got no error; want it refused")
	} else {
		hasPart(t, "bare set", err.Error(), confirm)
	}
	same(t, "pinned after the bare set", alpha.relayRow().Key, old)

	set, err = alpha.SetRelay(ctx, url, w.relay.key.Public().String())
	noError(t, err)
	same(t, "source", set.Source, "owner")
	same(t, "confirmed", alpha.auditCount("relay.key_confirmed"), 1)
	same(t, "state", alpha.relayPassOnly().State, "ok")
	same(t, "enrolments", alpha.auditCount("relay.enrolled"), 2)
	same(t, "outbox", alpha.outbox(), 1) // beta has not enrolled yet
	noCheck(t, alpha.doctor(), LevelFail, "relay")
}

// If the relay presents the pinned key again, the host resumes without the owner's confirmation.
func TestTheOldKeyIsBack(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.relayPassOnly()
	dir, key := w.relay.dir, w.relay.key
	w.relay.stop()
	w.relay.key, w.relay.dir = must(wire.GenerateKey()), t.TempDir()
	w.relay.start()
	same(t, "state", alpha.relayPassOnly().State, "key-mismatch")
	w.relay.stop()
	w.relay.key, w.relay.dir = key, dir
	w.relay.start()
	same(t, "state", alpha.relayPassOnly().State, "ok")
	same(t, "the other key is forgotten", alpha.relayRow().Served, "")
	same(t, "enrolments", alpha.auditCount("relay.enrolled"), 1)
}

func TestExpectingAKeyUnseen(t *testing.T) {
	w := newWorld(t)
	url := w.relay.url
	right, wrong := w.relay.key.Public().Fingerprint(), must(wire.GenerateKey()).Public().Fingerprint()
	alpha, beta := w.host("alpha"), w.host("beta")
	w.relay.stop()
	for h, key := range map[*testHost]string{alpha: wrong, beta: right} {
		set, err := h.SetRelay(t.Context(), url, key)
		noError(t, err)
		same(t, "set", set, RelaySet{URL: url, Fingerprint: key})
		same(t, "state", h.relayPassOnly().State, "unreachable")
	}
	w.relay.start()
	for range 2 {
		same(t, "alpha's state", alpha.relayPassOnly().State, "key-mismatch")
	}
	same(t, "alpha pinned", alpha.relayRow().Key.IsZero(), true)
	same(t, "alpha enrolled", alpha.auditCount("relay.enrolled"), 0)
	hasCheck(t, alpha.doctor(), LevelFail, "relay", wrong, right)
	same(t, "beta's state", beta.relayPassOnly().State, "ok")
	same(t, "beta's source", beta.relayRow().PinSource, "owner")
	same(t, "beta expects", beta.relayRow().Expected, "")
}

// A refused enrolment is retried after a minute, and the backoff doubles up to an hour.
// Only a successful session resets it.
func TestEnrolmentBackoff(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	refuse := func(out http.ResponseWriter, in *http.Request) bool {
		if in.URL.Path == "/v1/relay/enrol" {
			out.WriteHeader(http.StatusForbidden)
			writeJSON(out, map[string]string{"error": "not now", "code": "DENIED"})
			return true
		}
		return false
	}
	tries := func(calls *callLog, want ...time.Duration) {
		t.Helper()
		for _, wait := range want {
			before := calls.count("POST /v1/relay/enrol")
			same(t, "state", alpha.relayPassOnly().State, "enrol-failed")
			same(t, "tries", calls.count("POST /v1/relay/enrol"), before+1)
			all := calls.count("")
			w.advance(wait - time.Millisecond)
			same(t, "state meanwhile", alpha.relayPassOnly().State, "enrol-failed")
			same(t, "calls before "+wait.String(), calls.count(""), all)
			w.advance(time.Millisecond)
		}
	}
	calls := w.relay.listen(refuse)
	tries(calls, time.Minute, 2*time.Minute, 4*time.Minute)

	// A brief outage does not reset the backoff.
	w.relay.listen(func(out http.ResponseWriter, _ *http.Request) bool { hangUp(out); return true })
	same(t, "state", alpha.relayPassOnly().State, "unreachable")
	same(t, "is asked again at once", alpha.relayPassOnly().State, "unreachable")
	calls = w.relay.listen(refuse)
	tries(calls, 8*time.Minute, 16*time.Minute, 32*time.Minute, time.Hour, time.Hour)

	w.relay.listen(nil)
	same(t, "state", alpha.relayPassOnly().State, "ok")
	w.relay.wipe()
	calls = w.relay.listen(refuse)
	tries(calls, time.Minute, 2*time.Minute)
}

func TestEnrolmentDuringADatabaseOutage(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	for _, code := range []string{"STORE_UNAVAILABLE", "UNKNOWN_OUTCOME"} {
		w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
			if in.URL.Path != "/v1/relay/enrol" {
				return false
			}
			out.WriteHeader(http.StatusServiceUnavailable)
			writeJSON(out, map[string]string{"error": "try again later", "code": code})
			return true
		})
		same(t, code, alpha.relayPassOnly().State, "unavailable")
	}
	w.relay.listen(nil)
	same(t, "state without a wait", alpha.relayPassOnly().State, "ok")
}

func TestClockSkew(t *testing.T) {
	w := newWorld(t)
	for _, ahead := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		alpha := w.host("alpha" + ahead.String()[:1])
		alpha.ahead.Store(ahead.Milliseconds())
		calls := w.relay.listen(nil)
		r := alpha.relayPassOnly()
		same(t, "state", r.State, "clock-skew")
		hasPart(t, "detail", r.Detail, "10m0s")
		all := calls.count("")
		alpha.relayPassOnly()
		same(t, "calls during the backoff", calls.count(""), all)

		// Once the clock is corrected, the host recovers within a minute.
		alpha.ahead.Store(0)
		w.advance(time.Minute)
		if ahead < 0 { // the correction already moved its clock past the backoff
			w.advance(-time.Minute)
		}
		same(t, "state with the right clock", alpha.relayPassOnly().State, "ok")
	}
}

func TestRefusedAfterEnrol(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	calls := w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if in.URL.Path == "/v2/relay/enc-key" {
			refusing(401, `{"error":"bad relay hop"}`)(out, in, nil)
			return true
		}
		return false
	})
	same(t, "state", alpha.relayPassOnly().State, "refused-after-enrol")
	same(t, "enrolment kept", alpha.relayRow().Enrolled, "")
	all := calls.count("")
	w.advance(59 * time.Second)
	alpha.relayPassOnly()
	same(t, "calls within a minute", calls.count(""), all)
	w.advance(time.Second)
	// The host is already enrolled, so it cannot tell why the signed request is refused.
	same(t, "state after a minute", alpha.relayPassOnly().State, "unavailable")
	w.relay.listen(nil)
	same(t, "state in the end", alpha.relayPassOnly().State, "ok")
}

// After a 401 on a signed request, the host checks its enrolment in the next pass. It
// enrols again only if the relay does not know it.
func TestUnauthorizedForgetsTheEnrolment(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.relayPassOnly()
	w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if in.Method == http.MethodGet && in.URL.Path == "/v2/relay/items" {
			refusing(401, `{"error":"bad relay hop"}`)(out, in, nil)
			return true
		}
		return false
	})
	same(t, "state", alpha.relayPassOnly().State, "unavailable")
	same(t, "enrolled", alpha.relayRow().Enrolled, "")
	calls := w.relay.listen(nil)
	same(t, "state", alpha.relayPassOnly().State, "ok")
	same(t, "a known host enrols", calls.count("POST /v1/relay/enrol"), 0)
	same(t, "but publishes again", calls.count("POST /v2/relay/enc-key"), 1)
}

// accepts reports whether target has published a sender list, and whether that list names sender.
func (r *testRelay) accepts(target, sender *testHost) (listed, named bool) {
	r.w.t.Helper()
	noError(r.w.t, r.store.View(r.w.t.Context(), func(v store.Reader) (err error) {
		listed, named, err = v.Accepts(target.Key(), sender.Key())
		return err
	}))
	return listed, named
}

// A host publishes its peers as its sender list whenever they change. A host that never had
// a peer publishes no list, so the relay accepts any sender.
func TestSenderListFollowsThePeers(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	calls := w.relay.listen(nil)
	sent := func() int { return calls.count("POST /v2/relay/senders") }
	check := func(what string, lists int, listed, takesAlpha, takesGamma bool) {
		t.Helper()
		beta.relayPassOnly()
		beta.relayPassOnly()
		same(t, what+": published", sent(), lists)
		got, named := w.relay.accepts(beta, alpha)
		same(t, what+": there is a list", got, listed)
		same(t, what+": alpha", named, takesAlpha)
		_, named = w.relay.accepts(beta, gamma)
		same(t, what+": gamma", named, takesGamma)
	}
	check("no peers", 0, false, false, false)
	beta.pin(alpha, deadAddr)
	check("alpha", 1, true, true, false)
	beta.pin(gamma, deadAddr)
	check("alpha and gamma", 2, true, true, true)
	beta.pin(gamma, "127.0.0.1:2") // only the address changes
	check("another address", 2, true, true, true)
	for _, name := range []string{"alpha", "gamma"} {
		must(beta.RemovePeer(t.Context(), name))
	}
	check("all peers removed", 3, true, false, false)

	// The relay now rejects mail from a former peer.
	gamma.pin(beta, deadAddr)
	gamma.send(beta, "hello")
	gamma.lanFailedTwice()
	same(t, "rejected", gamma.relayPassOnly().Rejected, 1)
	same(t, "at the relay", w.relay.queued(beta), 0)
}

// If the relay has a sender list dated ahead of the host's clock and records, the host
// still replaces it within a few passes.
func TestSenderListNewerThanOurs(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	newer := w.clock().Add(time.Minute)
	list, sig := wire.MakeSenderList(beta.self.Keyring().Key, nil, newer)
	w.relay.change(func(tx store.Tx) error {
		return tx.PutSenderList(store.SenderList{Target: beta.Key(), IAT: newer, Record: list, Sig: sig})
	})
	beta.pin(w.host("gamma"), deadAddr)
	for range 10 {
		same(t, "state", beta.relayPassOnly().State, "ok")
	}
	_, named := w.relay.accepts(beta, alpha)
	same(t, "alpha is listed", named, true)
}

// If the owner sets an expected key while a session is opening, pinning on first use must
// not override it.
func TestRelaySetAppliesWhileASessionOpens(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	snapshot := alpha.relayRow()
	noError(t, alpha.db.Write(t.Context(), func(t *tx) error { _, err := hostdb.EnsureRelay(t, w.relay.url); return err }))
	alpha.sql("UPDATE relays SET expected = '0000-0000-0000-0000'")
	err := alpha.relay.checkRelayKey(t.Context(), snapshot, w.relay.key.Public())
	hasPart(t, "the session", fmt.Sprint(err), hostdb.RelayMismatch)
	same(t, "pinned", queryValue[int64](alpha, "SELECT count(*) FROM relays WHERE key IS NOT NULL"), 0)
}
