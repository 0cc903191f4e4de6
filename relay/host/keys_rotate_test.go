package host

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// records returns h's signed rotation records, oldest first.
func (h *testHost) records() [][]byte { return h.self.Keyring().Rotations }

// rotateAt applies the rotation records of host of at host at, as a LAN request would.
func rotateAt(at, of *testHost) error {
	results, err := at.Rotate(context.Background(), of.records())
	for _, r := range results {
		if err == nil && r != "rotated" {
			err = errors.New(r)
		}
	}
	return err
}

// live reports whether a key is enrolled at the relay.
func (r *testRelay) live(key wire.PublicKey) (live bool) {
	_ = r.Store.View(context.Background(), func(v store.Reader) error {
		e, err := v.Enrolment(key)
		live = err == nil && e.Live()
		return err
	})
	return live
}

// crashAt runs fn, interrupts it with a panic at the crash point, and reopens the host.
func (h *testHost) crashAt(point string, fn func()) {
	h.w.t.Helper()
	crashed := false
	func() {
		defer func() { crashed = recover() == point }()
		h.crashPoint = func(p string) {
			if p == point {
				panic(point)
			}
		}
		fn()
	}()
	testkit.Equal(h.w.t, "crashed at "+point, crashed, true)
	h.reopen()
}

func TestOwnRotationWithMailQueued(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	alpha.tick()
	old := alpha.Key()
	alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	testkit.Must(alpha.RotateKey(ctx))

	r := alpha.relayPassOnly()
	testkit.Equal(t, "state", r.State, "ok")
	testkit.Equal(t, "pushed", r.Accepted, 1)
	testkit.Equal(t, "the old key is enrolled", w.relay.live(old), false)
	testkit.Equal(t, "the new key is enrolled", w.relay.live(alpha.Key()), true)
	testkit.Equal(t, "the new key's ad", w.relay.ad(alpha.Key(), "alpha"), alpha.encPub())
	testkit.Equal(t, "the new key's v1 ad", w.relay.adV1(alpha.Key()), alpha.encPub())
	testkit.Equal(t, "the old key's ad", w.relay.ad(old, "alpha")+w.relay.adV1(old), "")

	results, err := beta.Rotate(ctx, alpha.records())
	testkit.NoError(t, err)
	testkit.EqualSlices(t, "the LAN record", results, []string{"rotated"})
	testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
}

// Mail signed with a new key may arrive before the rotation record. It waits in quarantine
// until the record arrives.
func TestMailAheadOfTheRotation(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	alpha.tick()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	testkit.Must(alpha.RotateKey(ctx))
	testkit.Equal(t, "pushed", alpha.relayPassOnly().Accepted, 1)

	r := beta.relayPassOnly()
	testkit.Equal(t, "received", r.Received, 0)
	testkit.Equal(t, "quarantined", r.Quarantined, 1)
	testkit.NoError(t, rotateAt(beta, alpha))
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 0)
	beta.relayPassOnly() // sends its receipt
	alpha.relayPassOnly()
	testkit.Equal(t, "settled", alpha.sentState(msg), "settled")
}

// A rotation does not release forged mail from quarantine, even if the relay claims that
// the new key pushed it.
func TestARotationReleasesItsOwnMailOnly(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta, mallory := w.host("alpha"), w.host("beta"), w.host("alpha")
	pair(alpha, beta, false)
	beta.tick()
	mallory.pin(beta, deadAddr)
	testkit.Must(alpha.RotateKey(ctx))
	for _, sender := range []wire.PublicKey{mallory.Key(), alpha.Key()} {
		msg := mallory.send(beta, "as alpha")
		var env wire.Envelope
		testkit.NoError(t, mallory.db.Read(ctx, func(t *hostdb.Tx) (err error) {
			env, err = loadEnvelope(t, msg)
			return err
		}))
		forged := testkit.Must(wire.Seal(env, beta.self.Keyring().Enc.Public(), mallory.self.Keyring().Key, "alpha"))
		w.relay.plant(beta, wire.KindEnvelope, msg, sender, forged)
	}
	testkit.Equal(t, "quarantined", beta.relayPassOnly().Quarantined, 2)
	testkit.NoError(t, rotateAt(beta, alpha))
	testkit.Equal(t, "in quarantine", beta.queryValue[int64]("SELECT count(*) FROM quarantine WHERE reason = 'rejected:bad signature'"), 2)
	testkit.Equal(t, "inbox", beta.inbox(), 0)
}

// An interrupted rotation resumes with the same key and reaches the relay and the peers.
// Mail in both directions arrives exactly once.
func TestRotateKeyCutShort(t *testing.T) {
	for _, overLAN := range []bool{false, true} {
		for _, point := range []string{"rotate:staged", "rotate:renamed"} {
			name := point + " without a LAN"
			if overLAN {
				name = point + " on a LAN"
			}
			t.Run(name, func(t *testing.T) { rotateCutShort(t, point, overLAN) })
		}
	}
}

func rotateCutShort(t *testing.T, point string, overLAN bool) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(overLAN)
	beta.tick()
	alpha.tick()
	old := alpha.Key()
	out, in := alpha.send(beta, "there"), beta.send(alpha, "back")
	if !overLAN {
		alpha.lanFailedTwice()
		beta.lanFailedTwice()
		testkit.Equal(t, "beta pushes to the old key", beta.relayPassOnly().Accepted, 1)
	}

	alpha.crashAt(point, func() { _, _ = alpha.RotateKey(ctx) })
	next := alpha.Key()
	staged := point == "rotate:staged"
	if staged {
		testkit.Equal(t, "the old key until the rename", next, old)
		next = testkit.Must(hostdir.ReadKeys(filepath.Join(alpha.opts.Home, hostdir.NextKeysFile))).Key.Public()
		r, err := alpha.RotateKey(ctx)
		testkit.NoError(t, err)
		testkit.Equal(t, "rotated", r, Rotated{Fingerprint: next.Fingerprint(), Resumed: true, Peers: 1})
	}
	testkit.Equal(t, "the new key", alpha.Key(), next)
	testkit.Equal(t, "another than the old one", next != old, true)
	testkit.Equal(t, "rotations", len(alpha.records()), 1)
	if _, err := os.Stat(filepath.Join(alpha.opts.Home, hostdir.NextKeysFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s: got %v; want it gone", hostdir.NextKeysFile, err)
	}
	testkit.Equal(t, "peers to notify", alpha.queryValue[int64]("SELECT count(*) FROM rotation_peers"), 1)
	testkit.Equal(t, "audited", alpha.auditCount("keys.rotated"), 1)

	alpha.tick()
	testkit.Equal(t, "the relay knows the new key", w.relay.live(next), true)
	testkit.Equal(t, "and not the old one", w.relay.live(old), false)
	if overLAN {
		testkit.Equal(t, "beta knows the new key", beta.queryValue[int64]("SELECT count(*) FROM peers WHERE key = ?", next[:]), 1)
		testkit.Equal(t, "peers left to notify", alpha.queryValue[int64]("SELECT count(*) FROM rotation_peers"), 0)
	} else {
		testkit.NoError(t, rotateAt(beta, alpha))
	}
	for range 3 {
		w.clock.Advance(2 * time.Hour)
		beta.tick()
		alpha.tick()
	}
	testkit.Equal(t, "beta's inbox", beta.inbox(), 1)
	testkit.Equal(t, "alpha's inbox", alpha.inbox(), 1)
	testkit.Equal(t, "alpha's mail", alpha.routeState(out), "confirmed")
	testkit.Equal(t, "beta's mail", beta.routeState(in), "confirmed")
	testkit.Equal(t, "in quarantine", alpha.count("quarantine")+beta.count("quarantine"), 0)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder"))+len(beta.alerts("builder")), 0)
}

// RotateKey refuses a keys.next.json that does not follow from the current keys.
func TestStagedKeysOfAnotherRotation(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	before := alpha.Key()
	path := filepath.Join(alpha.opts.Home, hostdir.NextKeysFile)
	testkit.NoError(t, testkit.Must(hostdir.NewKeyring()).Write(path))
	_, err := alpha.RotateKey(t.Context())
	if err == nil {
		t.Fatal("got no error; want it refused")
	}
	testkit.Contains(t, "what to do", err.Error(), "move keys.next.json away")
	testkit.Equal(t, "the key", alpha.Key(), before)
	testkit.NoError(t, os.Remove(path))
	_, err = alpha.RotateKey(t.Context())
	testkit.NoError(t, err)
}

// Peers and relays that were offline receive every rotation in order, even if the clock
// stopped or went back between rotations.
func TestSeveralRotationsAtOnce(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	alpha.tick()
	beta.lanUp.Store(false)
	w.relay.Stop()
	keys := []wire.PublicKey{alpha.Key()}
	for _, ahead := range []time.Duration{0, 0, -time.Hour, 0, time.Millisecond, -time.Minute} {
		alpha.ahead.Store(ahead.Milliseconds())
		testkit.Must(alpha.RotateKey(ctx))
		alpha.tick()
		keys = append(keys, alpha.Key())
	}
	alpha.ahead.Store(0)
	testkit.Equal(t, "pending announcements", alpha.queryValue[int64]("SELECT count(*) FROM rotation_peers"), 6)

	w.relay.Start()
	beta.lanUp.Store(true)
	w.clock.Advance(2 * time.Hour)
	r := alpha.tick()
	testkit.Equal(t, "state", r.Relay.State, "ok")
	for i, key := range keys {
		testkit.Equal(t, "enrolled", w.relay.live(key), i == len(keys)-1)
	}
	own := alpha.Key()
	testkit.Equal(t, "beta's key of alpha", beta.queryValue[int64]("SELECT count(*) FROM peers WHERE key = ?", own[:]), 1)
	testkit.Equal(t, "keys retired at beta", beta.count("retired_keys"), 6)
	testkit.Equal(t, "pending announcements", alpha.count("rotation_peers"), 0)
	testkit.Equal(t, "refused", alpha.queryValue[int64]("SELECT count(*) FROM rotations WHERE refused <> ''")+int64(alpha.auditCount("rotation.refused")), 0)
	alpha.send(beta, "hello")
	alpha.tick()
	testkit.Equal(t, "inbox", beta.inbox(), 1)
}

// A rotation record is accepted only if it names a peer, starts from that peer's paired
// key, and leads to a key that is not in use.
func TestPeerRotationVerification(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, false)
	pair(alpha, gamma, false)
	k0 := beta.self.Keyring().Key
	fresh := func() wire.PrivateKey { return testkit.Must(wire.GenerateKey()) }
	enc := testkit.Must(wire.GenerateEncKey()).Public()
	record := func(from, to wire.PrivateKey, host string) []byte {
		return wire.MakeRotation(from, to, host, enc, w.clock.Now())
	}
	k1, k2 := fresh(), fresh()
	first, second := record(k0, k1, "beta"), record(k1, k2, "beta")
	altered := bytes.Replace(first, []byte(enc.String()), []byte(testkit.Must(wire.GenerateEncKey()).Public().String()), 1)
	var half map[string]json.RawMessage
	testkit.NoError(t, json.Unmarshal(first, &half))
	half["old_sig"] = half["new_sig"]
	for _, tc := range []struct {
		name, want string
		record     []byte
	}{
		{"out of order", "rejected:not the paired key", second},
		{"of an unpaired host", "rejected:host not paired", record(k0, k1, "delta")},
		{"under another peer's name", "rejected:not the paired key", record(k0, k1, "gamma")},
		{"to another peer's key", "rejected:the new key is known already", record(k0, gamma.self.Keyring().Key, "beta")},
		{"to this host's own key", "rejected:the new key is known already", record(k0, alpha.self.Keyring().Key, "beta")},
		{"altered", "rejected:bad signature", altered},
		{"signed by the new key only", "rejected:bad signature", testkit.Must(json.Marshal(half))},
		{"not JSON", "rejected:malformed", []byte(`{"rec"`)},
		{"good", "rotated", first},
		{"replayed", "rotated", first},
		{"the next one", "rotated", second},
		{"the first replayed after it", "rejected:not the paired key", first},
		{"back to a retired key", "rejected:the new key is known already", record(k2, k0, "beta")},
		{"the name in capitals, from a clock that is ahead", "rotated", wire.MakeRotation(k2, fresh(), "BETA", enc, w.clock.Now().Add(time.Hour))},
	} {
		results, err := alpha.Rotate(ctx, [][]byte{tc.record})
		testkit.NoError(t, err)
		testkit.EqualSlices(t, tc.name, results, []string{tc.want})
	}
	testkit.Equal(t, "audited", alpha.auditCount("peer.rotated"), 3)
	testkit.Equal(t, "retired", alpha.count("retired_keys"), 3)
	testkit.Equal(t, "the sealing key", alpha.queryValue[int64]("SELECT count(*) FROM peers WHERE fold = 'beta' AND enc_key = ?", enc[:]), 1)
}

// Mail in transit during a rotation still arrives, whether it was signed with the old key
// or sealed for it.
func TestMailInFlightAtARotation(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	alpha.tick()
	w.relay.on(http.MethodGet, itemsPath, refusing(503, "")) // block pulls for now
	signedBefore := alpha.sendByRelay(beta, "signed with the old key")
	sealedBefore := beta.sendByRelay(alpha, "sealed for the old key")
	w.relay.intercept(nil)
	old := alpha.self.Keyring()

	testkit.Must(alpha.RotateKey(ctx))
	testkit.NoError(t, rotateAt(beta, alpha))
	held := w.relay.queuedItems(beta)
	if len(held) != 1 || wire.VerifyEnvelope(held[0].Wire, old.Key.Public()) != nil {
		t.Errorf("the relay holds %v; want one signed with the old key", held)
	}
	testkit.Equal(t, "beta receives", beta.relayPassOnly().Received, 1)
	testkit.Equal(t, "alpha receives", alpha.relayPassOnly().Received, 1)
	testkit.Equal(t, "beta reads it", beta.body(signedBefore), "the body of signed with the old key")
	testkit.Equal(t, "alpha reads it", alpha.body(sealedBefore), "the body of sealed for the old key")
	for range 2 {
		alpha.relayPassOnly()
		beta.relayPassOnly()
	}
	testkit.Equal(t, "settled", alpha.sentState(signedBefore), "settled")
	testkit.Equal(t, "settled", beta.sentState(sealedBefore), "settled")
}

// The relay applies a rotation but the response is lost, so a retry gets a 404. The host
// must still reset its queue position, which belongs to the old key.
func TestRotationResponseLost(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.tick()
	beta.tick()
	for _, subject := range []string{"one", "two"} { // seqs 1 and 2 of the old key
		beta.sendByRelay(alpha, subject)
		alpha.relayPassOnly()
	}
	testkit.Equal(t, "position", alpha.relayRow().Position, 2)
	w.relay.on(http.MethodPost, "/v2/relay/rotate", responseLost)
	testkit.Must(alpha.RotateKey(t.Context()))
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "unreachable")
	testkit.NoError(t, rotateAt(beta, alpha))
	w.relay.intercept(nil)
	for _, subject := range []string{"three", "four"} { // seqs 1 and 2 of the new key
		beta.sendByRelay(alpha, subject)
	}
	alpha.relayPassOnly()
	testkit.Equal(t, "inbox", alpha.inbox(), 4)
	testkit.Equal(t, "rotations not yet sent to the relay", alpha.queryValue[int64]("SELECT count(*) FROM rotations WHERE relay = ''"), 0)
}

// If the relay refuses a rotation, the host records the reason and keeps using the relay.
func TestRelayRefusesARotation(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.relayPassOnly()
	w.relay.on(http.MethodPost, "/v2/relay/rotate", refusing(409, `{"error":"the new key is revoked here","code":"REVOKED"}`))
	testkit.Must(alpha.RotateKey(t.Context()))
	for range 3 {
		testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	}
	testkit.Equal(t, "audited once", alpha.auditCount("relay.rotation_refused"), 1)
	testkit.Contains(t, "why", alpha.queryValue[string]("SELECT refused FROM rotations"), "revoked")
	w.relay.intercept(nil)
	testkit.Equal(t, "state", alpha.relayPassOnly().State, "ok")
	testkit.Equal(t, "refused still", alpha.queryValue[string]("SELECT refused FROM rotations"), "")
}

// After a peer rotates its keys, mail in the outbox is sealed again for the new key, and
// mail at the relay moves to the new key's queue.
func TestPeerRotatesWhileMailWaits(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.enrolledPair()
	alpha.tick()
	held := alpha.sendByRelay(beta, "held by the relay")
	// The push of this message never reaches the relay.
	w.relay.on(http.MethodPost, itemsPath, requestLost)
	waiting := alpha.send(beta, "waiting here")
	alpha.lanFailedTwice()
	alpha.relayPassOnly()
	w.relay.intercept(nil)
	sealed := alpha.queryValue[string]("SELECT hash FROM wires WHERE msg = ?", waiting)

	testkit.Must(beta.RotateKey(ctx))
	beta.relayPassOnly()
	testkit.Equal(t, "to the old key", alpha.relayPassOnly().Rejected, 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.NoError(t, rotateAt(alpha, beta))
	testkit.Equal(t, "to the new key", alpha.relayPassOnly().Accepted, 1)
	if now := alpha.queryValue[string]("SELECT hash FROM wires WHERE msg = ?", waiting); now == sealed {
		t.Errorf("wire hash: got %s; want another one than for the old key", now)
	}
	beta.relayPassOnly()
	testkit.Equal(t, "inbox", beta.inbox(), 2)
	beta.relayPassOnly()
	alpha.relayPassOnly()
	testkit.Equal(t, "settled", alpha.sentState(held)+" "+alpha.sentState(waiting), "settled settled")
}

// A running host picks up keys that another process has rotated.
func TestRotatedByAnotherProcess(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	alpha.tick()
	other := testkit.Must(Open(t.Context(), alpha.opts))
	testkit.Must(other.RotateKey(t.Context()))
	next := other.Key()
	testkit.NoError(t, other.Close())
	alpha.tick()
	testkit.Equal(t, "the key", alpha.Key(), next)
	testkit.Equal(t, "the relay's", w.relay.live(next), true)
	testkit.Equal(t, "beta's", beta.queryValue[int64]("SELECT count(*) FROM peers WHERE key = ?", next[:]), 1)
	alpha.send(beta, "hello")
	testkit.Equal(t, "sent", alpha.tick().LAN.Sent, 1)
}

// A rotation is announced again to an unreachable peer, with the same backoff as mail.
func TestRotationIsAnnouncedLater(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	alpha.tick()
	beta.lanUp.Store(false)
	testkit.Must(alpha.RotateKey(t.Context()))
	wait := 5 * time.Second
	for range 3 {
		before := alpha.queryValue[int64]("SELECT attempts FROM rotation_peers")
		alpha.tick()
		testkit.Equal(t, "attempts", alpha.queryValue[int64]("SELECT attempts FROM rotation_peers"), before+1)
		w.clock.Advance(wait - time.Millisecond)
		alpha.tick()
		testkit.Equal(t, "attempts before "+wait.String(), alpha.queryValue[int64]("SELECT attempts FROM rotation_peers"), before+1)
		w.clock.Advance(time.Millisecond)
		wait *= 2
	}
	beta.lanUp.Store(true)
	alpha.tick()
	testkit.Equal(t, "pending announcements", alpha.count("rotation_peers"), 0)
}

// A relay that loses its store also loses the rotations, so it refuses a receipt signed
// with the old key. The host then signs the receipt again.
func TestReceiptOfTheOldKeyAfterTheRelayLostTheRotation(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	alpha.tick()
	testkit.Equal(t, "received", beta.relayPassOnly().Received, 1)
	w.relay.wipe()
	rotated, err := beta.RotateKey(t.Context())
	testkit.NoError(t, err)
	testkit.Equal(t, "peers to notify", rotated.Peers, 1)
	record := beta.queryValue[[]byte]("SELECT record FROM rotations")
	results, err := alpha.Rotate(t.Context(), [][]byte{record})
	testkit.NoError(t, err)
	testkit.Equal(t, "the record over the LAN", results[0], "rotated")
	for range 6 {
		w.clock.Advance(time.Minute)
		alpha.tick()
		beta.tick()
	}
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "pending receipts", beta.queryValue[int64]("SELECT count(*) FROM receipts_out"), 0)
}

// If a host pairs using a key that another process has just replaced, it announces the
// rotation to the new peer.
func TestPairingDuringARotation(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	old := beta.Key()
	_, err := beta.RotateKey(t.Context())
	testkit.NoError(t, err)
	pair(alpha, beta, true)
	alpha.sql("UPDATE peers SET key = ?", old[:]) // as if beta's daemon had paired with the old key
	w.clock.Advance(time.Second)
	beta.tick()
	testkit.Equal(t, "the key alpha knows", testkit.Must(alpha.Peer(t.Context(), "beta")).Key, beta.Key())
}

// If the relay always reports the encryption key as missing, the host republishes it only
// once a minute.
func TestRelayThatDeniesTheAdIsNotFlooded(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.tick()
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.URL.Path != "/v2/relay/info" {
			relay.ServeHTTP(out, in)
			return
		}
		rec := httptest.NewRecorder()
		relay.ServeHTTP(rec, in)
		var m map[string]any
		testkit.NoError(t, json.Unmarshal(rec.Body.Bytes(), &m))
		if you, ok := m["you"].(map[string]any); ok {
			you["enc_ad"] = nil
		}
		testkit.NoError(t, json.NewEncoder(out).Encode(m))
	})
	for range 31 {
		w.clock.Advance(2 * time.Second)
		alpha.tick()
	}
	testkit.Equal(t, "audit entries in a minute", alpha.auditCount("relay.enc_ad_missing"), 2)
}

// Concurrent rotations run one after another, so no announced key is lost.
func TestRotationsDoNotFork(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	other := testkit.Must(Open(context.Background(), alpha.opts)) // a second handle, like another process
	defer other.Close()
	done := make(chan error, 6)
	for i := range 6 {
		h := []*Host{alpha.Host, other}[i%2]
		go func() {
			_, err := h.RotateKey(context.Background())
			done <- err
		}()
	}
	for range 6 {
		testkit.NoError(t, <-done)
	}
	alpha.tick()
	testkit.Equal(t, "rotations", len(alpha.self.Keyring().Rotations), 6)
	testkit.Equal(t, "the key beta knows", testkit.Must(beta.Peer(context.Background(), "alpha")).Key, alpha.Key())
}
