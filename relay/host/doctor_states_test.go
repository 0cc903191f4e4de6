package host

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// doctorStates lists the states that a host with an intact home can be in.
var doctorStates = []struct {
	name  string
	relay bool
	state func(w *world, alpha *testHost)
}{
	{"fresh", false, func(w *world, alpha *testHost) {}},
	{"disk-low", false, func(w *world, alpha *testHost) {}},
	{"relay-not-used-yet", true, func(w *world, alpha *testHost) {}},
	{"relay-set", true, func(w *world, alpha *testHost) { setRelay(alpha, "") }},
	{"relay-set-not-reached", true, func(w *world, alpha *testHost) {
		w.relay.Stop()
		setRelay(alpha, w.relay.Key.Public().Fingerprint())
		w.relay.Start()
	}},
	{"relay-set-and-down", true, func(w *world, alpha *testHost) {
		w.relay.intercept(requestLost)
		setRelay(alpha, w.relay.Key.Public().Fingerprint())
		alpha.tick()
		w.clock.Advance(time.Hour)
	}},
	{"relay-bad-url", true, func(w *world, alpha *testHost) { alpha.opts.RelayURL = "https://user:secret@relay.example" }},
	{"enrolled", true, func(w *world, alpha *testHost) { alpha.tick(); w.clock.Advance(time.Minute) }},
	{"enrolled-by-owner-with-daemon", true, func(w *world, alpha *testHost) {
		setRelay(alpha, w.relay.Key.Public().Fingerprint())
		alpha.tick()
		holdDaemonLock(alpha)
	}},
	{"daemon-without-passes", true, func(w *world, alpha *testHost) { alpha.tick(); holdDaemonLock(alpha); w.clock.Advance(3 * time.Hour) }},
	{"rotated-since", true, func(w *world, alpha *testHost) {
		alpha.tick()
		testkit.Must(alpha.RotateKey(context.Background()))
	}},
	{"key-mismatch", true, func(w *world, alpha *testHost) { alpha.tick(); replaceRelayKey(w); alpha.tick() }},
	{"key-mismatch-owner", true, func(w *world, alpha *testHost) {
		setRelay(alpha, w.relay.Key.Public().Fingerprint())
		replaceRelayKey(w)
		alpha.tick()
	}},
	{"key-not-expected", true, func(w *world, alpha *testHost) {
		w.relay.Stop()
		setRelay(alpha, testkit.Must(wire.GenerateKey()).Public().Fingerprint())
		w.relay.Start()
		alpha.tick()
	}},
	{"key-confirmed", true, func(w *world, alpha *testHost) {
		alpha.tick()
		replaceRelayKey(w)
		alpha.tick()
		setRelay(alpha, w.relay.Key.Public().Fingerprint())
	}},
	{"unreachable", true, func(w *world, alpha *testHost) {
		alpha.tick()
		w.clock.Advance(time.Hour)
		w.relay.intercept(requestLost)
		alpha.tick()
		w.clock.Advance(2 * time.Hour)
	}},
	{"never-reached", true, func(w *world, alpha *testHost) {
		w.relay.intercept(requestLost)
		alpha.tick()
		w.clock.Advance(50 * time.Hour)
	}},
	{"unavailable", true, func(w *world, alpha *testHost) {
		alpha.tick()
		w.clock.Advance(time.Minute)
		w.relay.intercept(func(out http.ResponseWriter, _ *http.Request, _ http.Handler) { out.WriteHeader(503) })
		alpha.tick()
		w.clock.Advance(time.Minute)
	}},
	{"bad-answer", true, func(w *world, alpha *testHost) {
		w.relay.intercept(func(out http.ResponseWriter, _ *http.Request, _ http.Handler) { fmt.Fprint(out, "<html>") })
		alpha.tick()
		w.clock.Advance(time.Minute)
	}},
	{"clock-skew", true, func(w *world, alpha *testHost) {
		w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
			out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat))
			relay.ServeHTTP(out, in)
		})
		alpha.ahead.Store(10 * time.Minute.Milliseconds())
		alpha.tick()
	}},
	{"refused-after-enrol", true, func(w *world, alpha *testHost) {
		w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
			if in.URL.Path == "/v2/relay/enc-key" {
				out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat))
				out.WriteHeader(http.StatusUnauthorized)
				return
			}
			relay.ServeHTTP(out, in)
		})
		alpha.tick()
		w.clock.Advance(20 * time.Second)
	}},
	{"enrol-failed", true, func(w *world, alpha *testHost) { enrolAndRevoke(w, alpha); w.clock.Advance(10 * time.Second) }},
	{"enrol-failed-mail-waits", true, func(w *world, alpha *testHost) {
		beta := w.host("beta")
		pair(alpha, beta, false)
		alpha.send(beta, "one")
		alpha.send(beta, "two")
		alpha.lanFailedTwice()
		enrolAndRevoke(w, alpha)
		w.clock.Advance(90 * time.Second)
	}},
	{"relay-v1", true, func(w *world, alpha *testHost) {
		w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
			if in.URL.Path == "/v2/relay/info" {
				out.WriteHeader(http.StatusNotFound)
				return
			}
			relay.ServeHTTP(out, in)
		})
		alpha.tick()
	}},
	{"quarantine", true, func(w *world, alpha *testHost) {
		alpha.tick()
		addQuarantined(alpha, "rejected:undecryptable body", 1)
		addQuarantined(alpha, "rejected:host not paired", 2)
	}},
	{"quarantine-full", true, func(w *world, alpha *testHost) {
		alpha.tick()
		addQuarantined(alpha, "rejected:host not paired", maxQuarantine)
		alpha.tick()
		w.clock.Advance(3 * time.Minute)
	}},
	{"outbox", true, func(w *world, alpha *testHost) {
		beta := w.host("beta")
		pair(alpha, beta, false)
		alpha.send(beta, "one")
		w.clock.Advance(2 * time.Hour)
		alpha.send(beta, "two")
		alpha.relayPassOnly()
		alpha.sql("UPDATE outbox SET error = 'the host cannot be reached on the LAN'")
	}},
	{"at-the-relay", true, func(w *world, alpha *testHost) {
		leaveAtRelay(w, alpha, "one")
		w.clock.Advance(3 * 24 * time.Hour)
		leaveAtRelay(w, alpha, "two")
	}},
	{"repush", true, func(w *world, alpha *testHost) {
		leaveAtRelay(w, alpha, "one")
		w.relay.wipe()
		alpha.tick() // the row becomes due at the next tick
		w.clock.Advance(time.Minute)
	}},
	{"came-to-nothing", true, func(w *world, alpha *testHost) {
		for i, state := range []string{"expired", "expired", "rejected", "unconfirmed"} {
			id := leaveAtRelay(w, alpha, fmt.Sprint(i))
			alpha.sql("UPDATE relay_sent SET state = ?, state_at = ? WHERE msg = ?", state, alpha.now().UnixMilli(), id)
		}
		w.clock.Advance(29 * 24 * time.Hour)
	}},
	{"came-to-nothing-long-ago", true, func(w *world, alpha *testHost) {
		for i, state := range []string{"expired", "rejected", "unconfirmed"} {
			id := leaveAtRelay(w, alpha, fmt.Sprint(i))
			alpha.sql("UPDATE relay_sent SET state = ?, state_at = ? WHERE msg = ?", state, alpha.now().UnixMilli(), id)
		}
		w.clock.Advance(31 * 24 * time.Hour)
		alpha.tick()
	}},
	{"rotation-begun", true, func(w *world, alpha *testHost) {
		alpha.tick()
		testkit.NoError(w.t, testkit.Must(alpha.self.Keyring().Next("alpha", w.clock.Now())).Write(filepath.Join(alpha.opts.Home, hostdir.NextKeysFile)))
	}},
	{"rotation-does-not-follow", true, func(w *world, alpha *testHost) {
		alpha.tick()
		testkit.NoError(w.t, testkit.Must(hostdir.NewKeyring()).Write(filepath.Join(alpha.opts.Home, hostdir.NextKeysFile)))
	}},
	{"rotation-not-noted", true, func(w *world, alpha *testHost) {
		alpha.tick()
		_, _, err := hostdir.RotateKeys(alpha.opts.Home, "alpha", w.clock.Now(), func(string) {})
		testkit.NoError(w.t, err)
	}},
	{"rotation-refused", true, func(w *world, alpha *testHost) {
		alpha.tick()
		testkit.Must(alpha.RotateKey(context.Background()))
		w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
			if in.URL.Path == "/v2/relay/rotate" {
				out.WriteHeader(http.StatusConflict)
				fmt.Fprint(out, `{"error":"the new key is revoked here","code":"REVOKED"}`)
				return
			}
			relay.ServeHTTP(out, in)
		})
		alpha.tick()
	}},
	{"rotation-peers-not-told", true, func(w *world, alpha *testHost) {
		pair(alpha, w.host("beta"), false)
		testkit.Must(alpha.RotateKey(context.Background()))
		alpha.tick()
		w.clock.Advance(5 * time.Second)
	}},
	{"rotation-peers-not-told-for-days", true, func(w *world, alpha *testHost) {
		for i := range 7 {
			addPeerRow(alpha, fmt.Sprintf("peer%d", i), "")
		}
		testkit.Must(alpha.RotateKey(context.Background()))
		w.clock.Advance(49 * time.Hour)
		alpha.tick()
	}},
	{"rotation-refused-by-a-peer", true, func(w *world, alpha *testHost) {
		beta := w.host("beta")
		pair(alpha, beta, true)
		beta.sql("UPDATE peers SET key = zeroblob(32)") // beta has another key on record for alpha
		testkit.Must(alpha.RotateKey(context.Background()))
		alpha.tick()
		w.clock.Advance(5 * time.Second)
	}},
	{"sealing-keys", true, func(w *world, alpha *testHost) {
		beta, gamma := w.host("beta"), w.host("gamma")
		pair(alpha, beta, false)
		pair(alpha, gamma, false)
		alpha.tick()
		alpha.send(beta, "one")
		alpha.lanFailedTwice()
		alpha.relayPassOnly() // asks the relay, where beta has not enrolled
		w.clock.Advance(time.Minute)
		alpha.send(gamma, "two")
		addPeerRow(alpha, "delta", adReplay)
	}},
	{"many-sealing-keys-refused", false, func(w *world, alpha *testHost) {
		for i := range 13 { // three more than doctor lists
			addPeerRow(alpha, fmt.Sprintf("peer%02d", i), wire.AdUnsigned)
		}
	}},
	{"too-many-peers", true, func(w *world, alpha *testHost) {
		alpha.sql(`INSERT INTO peers (fold, name, key, paired_at, enc_key)
			WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 1025)
			SELECT 'p' || i, 'p' || i, CAST(printf('%032d', i) AS BLOB), 0, zeroblob(32) FROM n`)
		alpha.tick()
	}},
	{"receipts", false, func(w *world, alpha *testHost) {
		for i, reason := range []string{"", "the host cannot be reached on the LAN", hostdb.ReceiptsUnsupported} {
			alpha.sql("INSERT INTO receipts_out (msg, recipient, seq, fold, wire, queued_at, next_at, error) VALUES (?, 'a', 1, ?, x'00', ?, 0, ?)",
				fmt.Sprint(i), fmt.Sprint("host", i), w.clock.Now().UnixMilli(), reason)
		}
	}},
	{"clock-back", true, func(w *world, alpha *testHost) { alpha.tick(); w.clock.Advance(-3 * 24 * time.Hour) }},
	{"tokens", false, func(w *world, alpha *testHost) {
		testkit.Must(alpha.NewPairToken(context.Background(), time.Minute))
		testkit.Must(alpha.NewPairToken(context.Background(), TokenLife))
		w.clock.Advance(3 * time.Minute)
	}},
}

func TestDoctor(t *testing.T) {
	for _, tt := range doctorStates {
		t.Run(tt.name, func(t *testing.T) {
			quickCases(t, tt.name, "fresh", "enrolled", "key-mismatch", "unreachable", "enrol-failed-mail-waits", "quarantine",
				"came-to-nothing", "rotation-refused-by-a-peer", "many-sealing-keys-refused", "receipts", "clock-back")
			w := newWorld(t)
			alpha := w.host("alpha")
			if !tt.relay {
				alpha.opts.RelayURL, alpha.Host.opts.RelayURL = "", ""
			}
			first := w.relay.Key.Public().Fingerprint()
			epoch := ""
			tt.state(w, alpha)
			e := newChecker(alpha.opts)
			if tt.name == "disk-low" {
				e.free = func(string) (int64, error) { return 100 << 20, nil }
			}
			d := e.run(context.Background())
			testkit.Equal(t, "host", d.Host, "alpha")
			served, expected := "", ""
			if tt.relay {
				r := alpha.relayRow()
				epoch, served, expected = r.Epoch, r.Served, r.Expected
			}
			golden(t, tt.name, d, alpha.opts.Home, "HOME", w.relay.url, "RELAY", d.Fingerprint, "OWN-KEY", first, "RELAY-KEY",
				served, "SERVED-KEY", w.relay.Key.Public().Fingerprint(), "NEW-RELAY-KEY", expected, "EXPECTED-KEY", epoch, "EPOCH")
		})
	}
}

// setRelay does what "agentmbx relay set" does.
func setRelay(h *testHost, key string) {
	h.w.t.Helper()
	_, err := h.SetRelay(context.Background(), h.w.relay.url, key)
	testkit.NoError(h.w.t, err)
}

// holdDaemonLock makes this process the home's daemon until the test ends.
func holdDaemonLock(h *testHost) {
	l := testkit.Must(hostdir.LockDaemon(h.opts.Home))
	h.w.t.Cleanup(func() { testkit.NoError(h.w.t, l.Close()) })
}

// replaceRelayKey restarts the relay with an empty store and a new key.
func replaceRelayKey(w *world) {
	w.relay.Stop()
	w.relay.Dir, w.relay.Key = w.t.TempDir(), testkit.Must(wire.GenerateKey())
	w.relay.Start()
}

// enrolAndRevoke enrols h and then revokes it, without sending its outbox.
func enrolAndRevoke(w *world, h *testHost) {
	if !h.relayRow().Key.IsZero() {
		w.t.Fatal("enrolled already")
	}
	waiting := h.outbox()
	h.sql("UPDATE outbox SET next_at = next_at + 1000000")
	h.tick() // enrols
	testkit.Must(w.relay.Relay.RevokeHost(context.Background(), h.Key(), relay.Action{Actor: "test"}))
	h.sql("UPDATE outbox SET next_at = next_at - 1000000")
	h.relayPassOnly()
	testkit.Equal(w.t, "outbox", h.outbox(), waiting)
}

func addQuarantined(h *testHost, reason string, n int) {
	h.w.t.Helper()
	h.sql(`INSERT INTO quarantine (relay, epoch, seq, kind, item_id, sender, claims, reason, wire, at)
		WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?1)
		SELECT ?2, ?3, i, 'envelope', 'm' || i, 's', 'x', ?3, x'00', ?4 FROM n`, n, h.relayURL(), reason, h.now().UnixMilli())
}

// addPeerRow adds a paired host that does not exist.
func addPeerRow(h *testHost, name, refused string) {
	h.w.t.Helper()
	testkit.NoError(h.w.t, h.db.Write(context.Background(), func(t *hostdb.Tx) error {
		return h.addPeer(t, name, testkit.Must(wire.GenerateKey()).Public(), "", deadAddr)
	}))
	h.sql("UPDATE peers SET ad_refused = ? WHERE fold = ?", refused, name)
}

// leaveAtRelay sends beta a message that stays queued at the relay, and returns its ID.
func leaveAtRelay(w *world, alpha *testHost, subject string) string {
	w.t.Helper()
	if alpha.queryValue[int64]("SELECT count(*) FROM peers") == 0 {
		beta := w.host("beta")
		pair(alpha, beta, false)
		beta.tick()
	}
	s := testkit.Must(alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: subject, Body: "body"}))
	alpha.lanFailedTwice()
	testkit.Equal(w.t, "accepted", alpha.relayPassOnly().Accepted, 1)
	return s.ID
}
