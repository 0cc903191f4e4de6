package host

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// proxyFault damages a request on its way to the relay.
type proxyFault func(*http.Request)

// proxyFaults all let the proof of the relay's key through.
var proxyFaults = map[string]proxyFault{
	"strips headers": stripHeaders,
	"caches info": func(in *http.Request) {
		if in.URL.Path == "/v2/relay/info" {
			stripHeaders(in)
		}
	},
	"allows only GET": func(in *http.Request) { in.Method = http.MethodGet },
	"sorts the query": func(in *http.Request) { in.URL.RawQuery = in.URL.Query().Encode() },
	"misroutes acks":  func(in *http.Request) { in.URL.Path = strings.Replace(in.URL.Path, "/ack", "/ack/", 1) },
	"misroutes v1":    func(in *http.Request) { in.URL.Path = strings.TrimPrefix(in.URL.Path, "/v1") },
	"cuts bodies":     editingBody(func(b []byte) []byte { return b[:min(len(b), 4096)] }),
	"re-encodes JSON": editingBody(func(b []byte) []byte {
		var members map[string]json.RawMessage
		if json.Unmarshal(b, &members) != nil {
			return b
		}
		return testkit.Must(json.Marshal(members))
	}),
}

func stripHeaders(in *http.Request) {
	maps.DeleteFunc(in.Header, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Mbx-") })
}

func editingBody(edit func([]byte) []byte) proxyFault {
	return func(in *http.Request) {
		body := edit(testkit.Must(io.ReadAll(in.Body)))
		in.Body, in.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
}

func (f proxyFault) apply(in *http.Request) *http.Request {
	in = in.Clone(in.Context())
	f(in)
	in.RequestURI = in.URL.RequestURI()
	return in
}

// serveFaulty serves the relay at a new URL, which has the fault until repair is called.
func (w *world) serveFaulty(fault proxyFault) (url string, repair func()) {
	var repaired atomic.Bool
	return w.serve(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		if !repaired.Load() {
			in = fault.apply(in)
		}
		w.relay.ServeHTTP(out, in)
	})), func() { repaired.Store(true) }
}

func (h *testHost) statusMentions(text string) bool {
	status := testkit.Must(View{host: h.Host}.Status(h.w.t.Context()))
	return slices.ContainsFunc(status.Warnings, func(w string) bool { return strings.Contains(w, text) })
}

func TestNoMoveToAFaultyProxy(t *testing.T) {
	for name, fault := range proxyFaults {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := movablePair(w)
			url, repair := w.serveFaulty(fault)
			m := w.relay.announce(url)
			alpha.tick()
			testkit.Equal(t, "listed as moved", w.relay.hasMoved(m, alpha), false)
			wantMailBothWays(alpha, beta)
			testkit.Equal(t, "URL", alpha.RelayURL(), w.relay.url)
			hasCheck(t, alpha.doctor(), LevelWarn, "relay-move", url, "requests fail")
			testkit.Equal(t, "status warns", alpha.statusMentions(url), true)

			repair()
			runRounds(alpha)
			alpha.wantQuietMove(url)
			testkit.Equal(t, "status warns after the move", alpha.statusMentions(url), false)
		})
	}
}

func TestMoveOfAKeyThatTheRelayDoesNotKnow(t *testing.T) {
	for _, name := range []string{"new host", "unsent rotation"} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			early, late := w.host("early"), w.host("late")
			useConfig(early, late)
			if name == "unsent rotation" {
				runRounds(early, late)
				testkit.Must(early.RotateKey(t.Context()))
				testkit.Must(late.RotateKey(t.Context()))
			}
			url, repair := w.serveFaulty(stripHeaders)
			w.relay.announce(url)
			testkit.Equal(t, "state", early.runOnce().Relay.State, hostdb.RelayOK)
			testkit.Equal(t, "URL", early.RelayURL(), w.relay.url)
			repair()
			late.runOnce()
			late.wantQuietMove(url)
		})
	}
}

// The relay accepts tokens only for the new URL, so neither host can enrol at the old one.
func TestMoveOfAHostedRelay(t *testing.T) {
	w := newHosted(t)
	expired, fresh := w.member("expired"), w.member("fresh")
	useConfig(expired.testHost, fresh.testHost)
	expired.runOnce()
	old := w.relay.url
	url, repair := w.serveFaulty(stripHeaders)
	w.relay.Stop()
	w.relay.url = url
	w.relay.Start()
	w.relay.announce(url)
	for range 3 {
		w.clock.Advance(time.Hour)
		expired.issueToken(nil)
		expired.runOnce()
		testkit.Equal(t, "URL", expired.RelayURL(), old)
	}
	repair()
	w.clock.Advance(time.Hour)
	for _, m := range []*member{expired, fresh} {
		m.issueToken(nil)
		runRounds(m.testHost)
		testkit.Equal(t, m.Name()+"'s URL", m.RelayURL(), url)
		testkit.Equal(t, m.Name()+"'s state", m.relayRow().State, hostdb.RelayOK)
	}
}
