package host

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// listen logs every request to the relay and sets the Date header from the world's clock.
// If fn returns true, it has handled the request and the relay is skipped.
func (r *testRelay) listen(fn func(out http.ResponseWriter, in *http.Request) bool) *callLog {
	calls := &callLog{}
	r.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		calls.note(in)
		out.Header().Set("Date", r.w.clock.Now().Format(http.TimeFormat))
		if fn == nil || !fn(out, in) {
			relay.ServeHTTP(out, in)
		}
	})
	return calls
}

// ad returns the encryption key in the host's advertisement at the relay, or "" if there is none.
func (r *testRelay) ad(key wire.PublicKey, host string) string {
	enc := ""
	_ = r.Store.View(r.w.t.Context(), func(v store.Reader) error {
		ad, err := v.EncAd(key)
		if err == nil {
			enc = testkit.Must(wire.ParseEncAd(ad.Record, ad.Sig, host, key, r.w.clock.Now())).EncPub.String()
		}
		return err
	})
	return enc
}

// adV1 returns the host's v1 encryption key at the relay.
func (r *testRelay) adV1(key wire.PublicKey) string {
	var k store.EncKey
	_ = r.Store.View(r.w.t.Context(), func(v store.Reader) (err error) {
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

	testkit.Equal(t, "beta's state", beta.relayPassOnly().State, "ok")
	testkit.Equal(t, "alpha's state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "challenges", calls.count("POST /v1/relay/challenge"), 2)
	testkit.Equal(t, "enrolments", calls.count("POST /v1/relay/enrol"), 2)
	for _, h := range []*testHost{alpha, beta} {
		testkit.Equal(t, h.Name()+"'s ad", w.relay.ad(h.Key(), h.Name()), h.encPub())
		testkit.Equal(t, h.Name()+"'s enrolments", h.auditCount("relay.enrolled"), 2)
	}
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "state of the row", alpha.sentState(msg), "repush")

	testkit.Equal(t, "pushed again", alpha.relayPassOnly().Accepted, 1)
	held := w.relay.queuedItems(beta)
	if len(held) != 1 || strings.Contains(string(held[0].Wire), "the body of") || !beta.opens(held[0].Wire) || alpha.opens(held[0].Wire) {
		t.Errorf("the relay holds %v; want one envelope that only beta opens", held)
	}
	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
	beta.tick()
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "body", beta.body(msg), "the body of hello")
	alpha.tick()
	testkit.Equal(t, "settled", alpha.sentState(msg), "settled")
}

func TestEnrolmentLostAndKeyStale(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	key := alpha.Key()
	epoch := w.relay.Epoch()
	var gone []string
	for _, from := range []string{"enrolments WHERE host_pubkey", "enc_ads WHERE host_pubkey", "enc_ad_records WHERE host_pubkey",
		"sender_lists WHERE target_pubkey", "listed_senders WHERE target_pubkey"} {
		gone = append(gone, "DELETE FROM "+from+" = x'"+hexOf(key[:])+"'")
	}
	w.relay.sql(append(gone, "UPDATE totals SET value = value - 1 WHERE name = 'enrolments'")...)
	testkit.Equal(t, "epoch", w.relay.Epoch(), epoch)
	stale := testkit.Must(wire.GenerateEncKey()).Public()
	w.relay.change(func(tx store.Tx) error {
		return tx.PutEncKey(beta.Key(), "beta", store.EncKey{
			EncPub: stale.String(), Sig: beta.self.Keyring().Key.Sign(wire.EncKeyV1Payload("beta", stale)), At: w.clock.Now(),
		})
	})

	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	r := alpha.relayPassOnly()
	testkit.Equal(t, "alpha's state", r.State, "ok")
	testkit.Equal(t, "pushed in the same pass", r.Accepted, 1)
	testkit.Equal(t, "enrolment lost", alpha.auditCount("relay.enrolment_lost"), 1)
	testkit.Equal(t, "alpha's ad", w.relay.ad(alpha.Key(), "alpha"), alpha.encPub())
	testkit.Equal(t, "alpha's ad missing", alpha.auditCount("relay.enc_ad_missing"), 0)

	testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "beta's key was stale", beta.auditCount("relay.enc_ad_missing"), 1)
	testkit.Equal(t, "beta's ad", w.relay.ad(beta.Key(), "beta"), beta.encPub())
	testkit.Equal(t, "beta's v1 key", w.relay.adV1(beta.Key()), beta.encPub())
	beta.relayPassOnly()
	testkit.Equal(t, "once", beta.auditCount("relay.enc_ad_missing"), 1)
	testkit.Equal(t, "beta was not forgotten", beta.auditCount("relay.enrolment_lost"), 0)
	// Alpha has also republished its sender list, which names beta.
	listed, named := w.relay.accepts(alpha, beta)
	testkit.Equal(t, "alpha published a list", listed, true)
	testkit.Equal(t, "beta is on it", named, true)
}

func TestOwnKeyRevoked(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	w.relay.change(func(tx store.Tx) error {
		_, err := tx.Revoke(alpha.Key(), w.clock.Now())
		return err
	})
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	calls := w.relay.listen(nil)
	r := alpha.relayPassOnly()
	testkit.Equal(t, "state", r.State, "enrol-failed")
	testkit.Contains(t, "detail", r.Detail, "403")
	testkit.Contains(t, "detail", r.Detail, "revoked")
	testkit.Equal(t, "v1 mail", calls.count("POST /v1/relay/messages")+calls.count("GET /v1/relay/messages"), 0)
	testkit.Equal(t, "pushes", calls.count("POST /v2/relay/items"), 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	d := alpha.doctor()
	hasCheck(t, d, LevelWarn, "relay", "not enrolled", "403", "revoked")
	hasCheck(t, d, LevelFail, "relay-mail", "1 message is queued")
}

func TestPinningTheRelaysKey(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(false)
	url, right := w.relay.url, w.relay.Key.Public().Fingerprint()
	wrong := testkit.Must(wire.GenerateKey()).Public()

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
	testkit.Equal(t, "pinned by what was refused", alpha.relayRow().Key.IsZero(), true)
	testkit.Equal(t, "expected by what was refused", alpha.relayRow().Expected, "")
	testkit.Equal(t, "configured by what was refused", testkit.Must(hostdir.ReadConfig(alpha.opts.Home)).Relay, "")

	set, err := alpha.SetRelay(ctx, url, strings.ToUpper(strings.ReplaceAll(right, "-", "")))
	testkit.NoError(t, err)
	testkit.Equal(t, "set", set, RelaySet{URL: url, Fingerprint: right, Pinned: true, Source: "owner", Reachable: true})
	testkit.Equal(t, "pinned", alpha.relayRow().Key, w.relay.Key.Public())
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "enrolments", alpha.auditCount("relay.enrolled"), 1)
	hasCheck(t, alpha.doctor(), LevelOK, "relay", right, "pinned with --key")

	// Replace the relay's key.
	old := w.relay.Key.Public()
	w.relay.Stop()
	w.relay.Key, w.relay.Dir = testkit.Must(wire.GenerateKey()), t.TempDir()
	w.relay.Start()
	calls := w.relay.listen(nil)
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	for range 3 {
		testkit.Equal(t, "state with another key", alpha.relayPassOnly().State, "key-mismatch")
	}
	testkit.Equal(t, "noticed", alpha.auditCount("relay.key_changed"), 1)
	testkit.Equal(t, "calls but info", calls.count("")-calls.count("GET /v2/relay/info"), 0)
	testkit.Equal(t, "pinned still", alpha.relayRow().Key, old)
	confirm := "agentmbx relay set " + url + " --key " + w.relay.Key.Public().Fingerprint()
	hasCheck(t, alpha.doctor(), LevelFail, "relay", confirm)
	if _, err := alpha.SetRelay(ctx, url, ""); err == nil {
		t.Error("bare set: got no error; want it refused")
	} else {
		testkit.Contains(t, "bare set", err.Error(), confirm)
	}
	testkit.Equal(t, "pinned after the bare set", alpha.relayRow().Key, old)

	set, err = alpha.SetRelay(ctx, url, w.relay.Key.Public().String())
	testkit.NoError(t, err)
	testkit.Equal(t, "source", set.Source, "owner")
	testkit.Equal(t, "confirmed", alpha.auditCount("relay.key_confirmed"), 1)
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "enrolments", alpha.auditCount("relay.enrolled"), 2)
	testkit.Equal(t, "outbox", alpha.outbox(), 1) // beta has not enrolled yet
	noCheck(t, alpha.doctor(), LevelFail, "relay")
}

// If the relay presents the pinned key again, the host resumes without the owner's confirmation.
func TestTheOldKeyIsBack(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.relayPassOnly()
	dir, key := w.relay.Dir, w.relay.Key
	w.relay.Stop()
	w.relay.Key, w.relay.Dir = testkit.Must(wire.GenerateKey()), t.TempDir()
	w.relay.Start()
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "key-mismatch")
	w.relay.Stop()
	w.relay.Key, w.relay.Dir = key, dir
	w.relay.Start()
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "the other key is forgotten", alpha.relayRow().Served, "")
	testkit.Equal(t, "enrolments", alpha.auditCount("relay.enrolled"), 1)
}

func TestExpectingAKeyUnseen(t *testing.T) {
	w := newWorld(t)
	url := w.relay.url
	right, wrong := w.relay.Key.Public().Fingerprint(), testkit.Must(wire.GenerateKey()).Public().Fingerprint()
	alpha, beta := w.host("alpha"), w.host("beta")
	w.relay.Stop()
	for h, key := range map[*testHost]string{alpha: wrong, beta: right} {
		set, err := h.SetRelay(t.Context(), url, key)
		testkit.NoError(t, err)
		testkit.Equal(t, "set", set, RelaySet{URL: url, Fingerprint: key})
		testkit.Equal(t, "state", h.relayPassOnly().State, "unreachable")
	}
	w.relay.Start()
	for range 2 {
		testkit.Equal(t, "alpha's state", alpha.relayPassOnly().State, "key-mismatch")
	}
	testkit.Equal(t, "alpha pinned", alpha.relayRow().Key.IsZero(), true)
	testkit.Equal(t, "alpha enrolled", alpha.auditCount("relay.enrolled"), 0)
	hasCheck(t, alpha.doctor(), LevelFail, "relay", wrong, right)
	testkit.Equal(t, "beta's state", beta.relayPassOnly().State, "ok")
	testkit.Equal(t, "beta's source", beta.relayRow().PinSource, "owner")
	testkit.Equal(t, "beta expects", beta.relayRow().Expected, "")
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
			testkit.Equal(t, "state", alpha.relayPassOnly().State, "enrol-failed")
			testkit.Equal(t, "tries", calls.count("POST /v1/relay/enrol"), before+1)
			all := calls.count("")
			w.clock.Advance(wait - time.Millisecond)
			testkit.Equal(t, "state meanwhile", alpha.relayPassOnly().State, "enrol-failed")
			testkit.Equal(t, "calls before "+wait.String(), calls.count(""), all)
			w.clock.Advance(time.Millisecond)
		}
	}
	calls := w.relay.listen(refuse)
	tries(calls, time.Minute, 2*time.Minute, 4*time.Minute)

	// A brief outage does not reset the backoff.
	w.relay.listen(func(out http.ResponseWriter, _ *http.Request) bool { hangUp(out); return true })
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "unreachable")
	testkit.Equal(t, "is asked again at once", alpha.relayPassOnly().State, "unreachable")
	calls = w.relay.listen(refuse)
	tries(calls, 8*time.Minute, 16*time.Minute, 32*time.Minute, time.Hour, time.Hour)

	w.relay.listen(nil)
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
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
		testkit.Equal(t, code, alpha.relayPassOnly().State, "unavailable")
	}
	w.relay.listen(nil)
	testkit.Equal(t, "state without a wait", alpha.relayPassOnly().State, "ok")
}

func TestErrorPageOfAProxyIsNoRefusalOfAnEnrolment(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	for _, path := range []string{"/v1/relay/challenge", "/v1/relay/enrol"} {
		for _, page := range errorPages {
			w.relay.on("POST", path, func(out http.ResponseWriter, _ *http.Request, _ http.Handler) { page.write(out) })
			testkit.Equal(t, fmt.Sprint(path, " with ", page.status), alpha.relayPassOnly().State, "unavailable")
		}
	}
	w.relay.listen(nil)
	testkit.Equal(t, "state without a wait", alpha.relayPassOnly().State, "ok")
}

func TestRestartDuringAKeyLookupIsNotThePeersFault(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.send(beta, "hello")
	var down atomic.Bool
	w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if in.Method == "GET" && strings.HasPrefix(in.URL.Path, "/v2/relay/enc-key") {
			down.Store(true)
		}
		if down.Load() {
			errorPages[0].write(out)
		}
		return down.Load()
	})
	testkit.Equal(t, "state", alpha.tick().Relay.State, "unavailable")
	testkit.Equal(t, "cause", alpha.rowError(msg), "relay unavailable: the relay returned 502: Bad Gateway")
}

func TestClockSkew(t *testing.T) {
	w := newWorld(t)
	for _, ahead := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		alpha := w.host("alpha" + ahead.String()[:1])
		alpha.ahead.Store(ahead.Milliseconds())
		calls := w.relay.listen(nil)
		r := alpha.relayPassOnly()
		testkit.Equal(t, "state", r.State, "clock-skew")
		testkit.Contains(t, "detail", r.Detail, "10m0s")
		all := calls.count("")
		alpha.relayPassOnly()
		testkit.Equal(t, "calls during the backoff", calls.count(""), all)

		// Once the clock is corrected, the host recovers within a minute.
		alpha.ahead.Store(0)
		w.clock.Advance(time.Minute)
		if ahead < 0 { // the correction already moved its clock past the backoff
			w.clock.Advance(-time.Minute)
		}
		testkit.Equal(t, "state with the right clock", alpha.relayPassOnly().State, "ok")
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
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "refused-after-enrol")
	testkit.Equal(t, "enrolment kept", alpha.relayRow().Enrolled, "")
	all := calls.count("")
	w.clock.Advance(59 * time.Second)
	alpha.relayPassOnly()
	testkit.Equal(t, "calls within a minute", calls.count(""), all)
	w.clock.Advance(time.Second)
	// The host is already enrolled, so it cannot tell why the signed request is refused.
	testkit.Equal(t, "state after a minute", alpha.relayPassOnly().State, "unavailable")
	w.relay.listen(nil)
	testkit.Equal(t, "state in the end", alpha.relayPassOnly().State, "ok")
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
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "unavailable")
	testkit.Equal(t, "enrolled", alpha.relayRow().Enrolled, "")
	calls := w.relay.listen(nil)
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "a known host enrols", calls.count("POST /v1/relay/enrol"), 0)
	testkit.Equal(t, "but publishes again", calls.count("POST /v2/relay/enc-key"), 1)
}

// accepts reports whether target has published a sender list, and whether that list names sender.
func (r *testRelay) accepts(target, sender *testHost) (listed, named bool) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(r.w.t.Context(), func(v store.Reader) (err error) {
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
		testkit.Equal(t, what+": published", sent(), lists)
		got, named := w.relay.accepts(beta, alpha)
		testkit.Equal(t, what+": there is a list", got, listed)
		testkit.Equal(t, what+": alpha", named, takesAlpha)
		_, named = w.relay.accepts(beta, gamma)
		testkit.Equal(t, what+": gamma", named, takesGamma)
	}
	check("no peers", 0, false, false, false)
	beta.pin(alpha, deadAddr)
	check("alpha", 1, true, true, false)
	beta.pin(gamma, deadAddr)
	check("alpha and gamma", 2, true, true, true)
	beta.pin(gamma, "127.0.0.1:2") // only the address changes
	check("another address", 2, true, true, true)
	for _, name := range []string{"alpha", "gamma"} {
		testkit.Must(beta.Remove(t.Context(), name))
	}
	check("all peers removed", 3, true, false, false)

	// The relay now rejects mail from a former peer.
	gamma.pin(beta, deadAddr)
	gamma.send(beta, "hello")
	gamma.lanFailedTwice()
	testkit.Equal(t, "rejected", gamma.relayPassOnly().Rejected, 1)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
}

// If the relay has a sender list dated ahead of the host's clock and records, the host
// still replaces it within a few passes.
func TestSenderListNewerThanOurs(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	newer := w.clock.Now().Add(time.Minute)
	list, sig := wire.MakeSenderList(beta.self.Keyring().Key, nil, newer)
	w.relay.change(func(tx store.Tx) error {
		return tx.PutSenderList(store.SenderList{Target: beta.Key(), IAT: newer, Record: list, Sig: sig})
	})
	beta.pin(w.host("gamma"), deadAddr)
	for range 10 {
		testkit.Equal(t, "state", beta.relayPassOnly().State, "ok")
	}
	_, named := w.relay.accepts(beta, alpha)
	testkit.Equal(t, "alpha is listed", named, true)
}

// If the owner sets an expected key while a session is opening, pinning on first use must
// not override it.
func TestRelaySetAppliesWhileASessionOpens(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	snapshot := alpha.relayRow()
	testkit.NoError(t, alpha.db.Write(t.Context(), func(t *hostdb.Tx) error { _, err := hostdb.EnsureRelay(t, w.relay.url); return err }))
	alpha.sql("UPDATE relays SET expected = '0000-0000-0000-0000'")
	err := alpha.relay.checkRelayKey(t.Context(), snapshot, w.relay.Key.Public())
	testkit.Contains(t, "the session", fmt.Sprint(err), hostdb.RelayMismatch)
	testkit.Equal(t, "pinned", alpha.queryValue[int64]("SELECT count(*) FROM relays WHERE key IS NOT NULL"), 0)
}
