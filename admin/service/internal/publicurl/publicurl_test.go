package publicurl

//test:package race

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestProbe(t *testing.T) {
	t.Parallel()
	own, other := testkit.Must(wire.GenerateKey()).Public(), testkit.Must(wire.GenerateKey()).Public()
	info := func(key wire.PublicKey) string {
		return fmt.Sprintf(`{"v":2,"relay_pubkey":%q,"epoch":"now"}`, key.String())
	}
	probe := func(url string) string {
		return fmt.Sprint(Target{url, own, func(context.Context) (string, error) { return "now", nil }}.Probe(t.Context()))
	}
	for _, tt := range []struct {
		name       string
		status     int
		body, want string
	}{
		{"this relay", 200, info(own), "<nil>"},
		{"another relay", 200, info(other), "it reaches another relay, with the key " + other.Fingerprint()},
		{"a parked domain", 200, "<html>for sale</html>", "it reaches a server that is not a relay"},
		{"an endless page", 200, strings.Repeat(" ", 1<<20) + info(own), "it reaches a server that is not a relay"},
		{"a redirect", 307, info(own), "it returned status 307"},
		{"a proxy without its backend", 503, "no healthy upstream", "it returned status 503"},
		{"a busy relay", 503, `{"error":"try again","code":"BUSY"}`, errBusy.Error()},
		{"a relay's rate limit", 429, `{"error":"slow down","code":"RATE"}`, errBusy.Error()},
		{"a tunnel over its quota", 429, "", "it returned status 429"},
		{"the proxy's own refusal", 403, "<html>Forbidden</html>", "it returned status 403"},
		{"a Cloudflare rule", 403, "error code: 1020", "Cloudflare blocked the request: the operator must exempt this domain from the rule shown in Cloudflare's Security Events"},
		{"a restored copy", 200, strings.Replace(info(own), "now", "old", 1), "it reaches a copy of this relay, with the same key but another epoch"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			testkit.Equal(t, "the path", r.URL.Path, "/mail/v2/relay/info")
			w.Header().Set("Location", "/elsewhere")
			w.Header().Set("Server", "cloudflare")
			w.WriteHeader(tt.status)
			_, _ = io.WriteString(w, tt.body) // the probe may stop reading
		}))
		testkit.Equal(t, tt.name, probe(server.URL+"/mail"), tt.want)
		server.Close()
	}
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	untrusted.StartTLS()
	defer untrusted.Close()
	testkit.Contains(t, "a bad certificate", probe(untrusted.URL), "certificate")
}

func TestFailureCountsOnlyOnceTheURLHasWorked(t *testing.T) {
	t.Parallel()
	clock := testkit.NewClock(time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC))
	st, err := testdb.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: wire.PublicKey{1}})
	testkit.NoError(t, err)
	t.Cleanup(func() { testkit.NoError(t, st.Close()) })
	var w *Watcher
	var result, reported, unreached error
	peerReaches := false
	start := func(url string) {
		w = &Watcher{URL: url, Store: st, Now: clock.Now, Log: slog.New(slog.DiscardHandler),
			Probe: func(context.Context) error { return result }, PeerReaches: func(context.Context) bool { return peerReaches },
			Report: func(_ bool, err error) { reported = err }, Unreached: func(err error) { unreached = err }}
	}
	errDown := errors.New("down")
	probe := func(when string, after time.Duration, err, want error) {
		t.Helper()
		clock.Advance(after)
		result, reported = err, nil
		w.probeOnce(t.Context())
		testkit.Equal(t, when, reported, want)
	}
	start("https://a.example")
	probe("at the first start", 0, errDown, nil)
	testkit.Equal(t, "why it was never reached", unreached, errDown)
	probe("on a network that cannot reach it", time.Hour, errDown, nil)
	probe("when it works", 0, nil, nil)
	testkit.Equal(t, "why it was never reached, once it works", unreached, nil)
	probe("under load", 0, errBusy, nil)
	probe("once it has worked", 0, errDown, errDown)

	start("https://a.example")
	probe("while a new process gets its route", 0, errDown, nil)
	testkit.Equal(t, "why it was never reached, after a restart", unreached, nil)
	probe("if that never happens", startGrace, errDown, errDown)
	peerReaches = true
	probe("while it works for another replica", 0, errDown, nil)
	peerReaches = false

	start("https://b.example")
	probe("at the start with another URL", 0, errDown, nil)
	probe("with another URL", time.Hour, errDown, nil)
	testkit.Equal(t, "why the other URL was never reached", unreached, errDown)
	peerReaches = true
	probe("with another URL that works for another replica", 0, errDown, nil)
	testkit.Equal(t, "why it was never reached, although a replica reaches it", unreached, nil)
	peerReaches = false

	log := func(ops ...string) {
		for _, op := range ops {
			clock.Advance(time.Second)
			testkit.NoError(t, st.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(clock.Now(), op, []byte("{}")) }))
		}
	}
	restart := func(when string, isCopy bool, want error) {
		t.Helper()
		log("start")
		start("https://a.example")
		w.IsCopy = isCopy
		probe("at the start "+when, 0, errDown, nil)
		probe(when, time.Hour, errDown, want)
	}
	log("restore")
	restart("in a rehearsal", true, nil)
	restart("after a recovery", false, errDown)

	saveAsEarlierRelease := func() {
		old := record{URL: "https://a.example", At: clock.Now()}
		testkit.NoError(t, st.Update(t.Context(), func(tx store.Tx) error { return store.SetStateJSON(tx, state.PublicURL, old) }))
	}
	saveAsEarlierRelease()
	log("restore")
	restart("after a recovery from a backup of 0.9.0", false, errDown)
	restart("after another restart", false, errDown)
	saveAsEarlierRelease()
	log("restore", "start")
	restart("if 0.9.0 has run without the URL", false, nil)
}
