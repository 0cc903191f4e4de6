package host

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// accountStates lists the states that a host of a hosted relay can be in.
var accountStates = []struct {
	name  string
	state func(w *hosted, alpha *member)
}{
	{"session", func(w *hosted, alpha *member) { alpha.tick(); w.clock.Advance(2 * time.Minute) }},
	{"session-signed-in", func(w *hosted, alpha *member) {
		writeLogin(alpha, w.relay.url)
		alpha.tick()
		w.clock.Advance(time.Minute)
	}},
	{"session-not-renewed", func(w *hosted, alpha *member) { alpha.tick(); w.clock.Advance(9 * time.Minute); alpha.tick() }},
	{"session-not-renewed-refused", func(w *hosted, alpha *member) {
		alpha.tick()
		w.clock.Advance(9 * time.Minute)
		alpha.issueToken(jwkstest.JSON{"aud": "https://other.example"})
		alpha.tick()
	}},
	{"session-over", func(w *hosted, alpha *member) { alpha.tick(); w.clock.Advance(20 * time.Minute) }},
	{"session-over-at-the-relay", func(w *hosted, alpha *member) {
		alpha.tick()
		s := alpha.relay.sessions.current()
		w.clock.Advance(20 * time.Minute)
		_, err := s.ackThrough(context.Background(), 0)
		testkit.NoError(w.t, alpha.relay.recordState(context.Background(), s.url, hostdb.RelaySessionExpired, err.(*relayError)))
	}},
	{"session-over-no-token", func(w *hosted, alpha *member) { alpha.tick(); w.clock.Advance(20 * time.Minute); alpha.tick() }},
	{"no-token-source", func(w *hosted, alpha *member) { alpha.opts.TokenFile = ""; alpha.reopen(); alpha.tick() }},
	{"token-command-fails", func(w *hosted, alpha *member) {
		alpha.opts.TokenCommand = "echo secret >&2; exit 4"
		alpha.reopen()
		alpha.relay.tokens.waitLonger()
		alpha.tick()
	}},
	{"token-file-missing", func(w *hosted, alpha *member) {
		alpha.opts.TokenFile = filepath.Join(alpha.opts.Home, "no-token")
		alpha.reopen()
		alpha.relay.tokens.waitLonger()
		alpha.tick()
	}},
	{"token-of-another-relay", func(w *hosted, alpha *member) {
		alpha.issueToken(jwkstest.JSON{"aud": "https://other.example"})
		alpha.tick()
	}},
	{"token-too-old", func(w *hosted, alpha *member) { w.clock.Advance(15 * time.Minute); alpha.tick() }},
	{"token-of-another-key", func(w *hosted, alpha *member) {
		alpha.cloud = testkit.Must(wire.GenerateKey())
		alpha.issueToken(nil)
		alpha.tick()
	}},
	{"token-without-binding", func(w *hosted, alpha *member) { alpha.issueToken(jwkstest.JSON{"cnf": nil}); alpha.tick() }},
	{"token-of-another-issuer", func(w *hosted, alpha *member) {
		alpha.issueToken(jwkstest.JSON{"iss": "https://other.example"})
		alpha.tick()
	}},
	{"token-and-clock", func(w *hosted, alpha *member) {
		w.clock.Advance(-4 * time.Minute)
		alpha.ahead.Store(4 * time.Minute.Milliseconds())
		alpha.tick()
	}},
	{"denied", func(w *hosted, alpha *member) { deny(alpha); alpha.tick(); w.clock.Advance(10 * time.Second) }},
	{"relay-without-keys", func(w *hosted, alpha *member) { w.issuer.Serve(jwkstest.Status(500)); alpha.tick() }},
	{"signed-in-for-another-relay", func(w *hosted, alpha *member) { writeLogin(alpha, "https://other.example"); alpha.tick() }},
	{"cloud-key-missing", func(w *hosted, alpha *member) {
		writeLogin(alpha, w.relay.url)
		testkit.NoError(w.t, os.Remove(filepath.Join(alpha.opts.Home, account.KeyFile)))
		alpha.tick()
	}},
	{"cloud-key-readable-by-others", func(w *hosted, alpha *member) {
		testkit.NoError(w.t, os.Chmod(filepath.Join(alpha.opts.Home, account.KeyFile), 0o644))
		alpha.tick()
	}},
	{"cloud-key-damaged", func(w *hosted, alpha *member) {
		testkit.NoError(w.t, homefile.Write(filepath.Join(alpha.opts.Home, account.KeyFile), []byte("junk")))
		alpha.tick()
	}},
	{"account-damaged", func(w *hosted, alpha *member) {
		alpha.tick()
		testkit.NoError(w.t, homefile.Write(filepath.Join(alpha.opts.Home, account.File), []byte(`{"v":1}`)))
	}},
	{"before-sessions", func(w *hosted, alpha *member) {
		alpha.tick()
		alpha.sql("DROP TABLE sessions")
		alpha.sql("PRAGMA user_version = 1")
	}},
}

func TestDoctorWithAnAccount(t *testing.T) {
	for _, tt := range accountStates {
		t.Run(tt.name, func(t *testing.T) {
			quickCases(t, tt.name, "session", "session-not-renewed", "token-of-another-key", "denied", "account-damaged", "before-sessions")
			w := newHosted(t)
			alpha := w.member("alpha")
			w.relay.listen(nil) // makes responses carry the test clock's time
			tt.state(w, alpha)
			e := newChecker(alpha.opts)
			d := e.run(context.Background())
			if cloud, err := account.ReadKey(alpha.opts.Home); err == nil {
				alpha.cloud = cloud
			}
			golden(t, tt.name, d, alpha.cloud.Public().Thumbprint(), "THUMBPRINT", alpha.opts.Home, "HOME", w.relay.url, "RELAY", d.Fingerprint, "OWN-KEY",
				w.relay.Key.Public().Fingerprint(), "RELAY-KEY", w.relay.Epoch(), "EPOCH", alpha.opts.TokenFile, "TOKEN-FILE")
		})
	}
}

// writeLogin writes the account file that signing in would create.
func writeLogin(m *member, relay string) {
	m.w.t.Helper()
	testkit.NoError(m.w.t, homefile.Write(filepath.Join(m.opts.Home, account.File), []byte(`{"v":1,"base":"https://accounts.example","host_id":"host-1",
		"client_id":"client-1","token_endpoint":"https://accounts.example/token","jwks_uri":"","resources":{"api":"","relay":"`+relay+`"}}`)))
}
