package host

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The hostile_*_test.go files make relays, peers, clocks and disks misbehave. Each test
// checks the resulting state, that no mail is lost, that no body travels in plaintext, and
// that all mail arrives exactly once after the fault ends.

// tamperingProxy sits between the relay and its hosts. It records the traffic and lets
// tests alter it.
type tamperingProxy struct {
	w *world

	mu     sync.Mutex
	seen   bytes.Buffer
	calls  map[string]int
	before func(c *proxiedCall) (answered bool)
	after  func(c *proxiedCall)
}

// proxiedCall is a request passing through the proxy. Its response fields are empty until
// the relay or a hook fills them.
type proxiedCall struct {
	call     string // method and path
	in       *http.Request
	request  []byte
	status   int
	header   http.Header
	response []byte
}

// newProxy installs a tamperingProxy, which changes nothing until setHooks is called.
func (w *world) newProxy() *tamperingProxy {
	l := &tamperingProxy{w: w, calls: map[string]int{}}
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		request, _ := io.ReadAll(in.Body)
		c := &proxiedCall{call: in.Method + " " + in.URL.Path, in: in, request: request, header: http.Header{}}
		l.mu.Lock()
		before, after := l.before, l.after
		l.calls[c.call]++
		l.record(in.URL.String(), fmt.Sprint(in.Header), string(request))
		l.mu.Unlock()
		if before == nil || !before(c) {
			again := in.Clone(in.Context())
			again.Body = io.NopCloser(bytes.NewReader(request))
			rec := httptest.NewRecorder()
			relay.ServeHTTP(rec, again)
			c.status, c.header, c.response = rec.Code, rec.Header(), rec.Body.Bytes()
			if after != nil {
				after(c)
			}
		}
		l.mu.Lock()
		if len(c.response) < 1<<20 { // only tests generate larger responses
			l.record(string(c.response))
		}
		l.mu.Unlock()
		maps.Copy(out.Header(), c.header)
		out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat)) // the relay's clock, not this machine's
		out.Header().Del("Content-Length")
		if c.status == 0 {
			hangUp(out)
			return
		}
		out.WriteHeader(c.status)
		_, _ = out.Write(c.response)
	})
	return l
}

func (l *tamperingProxy) record(parts ...string) {
	for _, p := range parts {
		l.seen.WriteString(p)
		l.seen.WriteByte('\n')
	}
}

// setHooks sets the functions that run before and after the relay handles a request. If
// before returns true, the relay is skipped.
func (l *tamperingProxy) setHooks(before func(c *proxiedCall) bool, after func(c *proxiedCall)) {
	l.mu.Lock()
	l.before, l.after = before, after
	l.mu.Unlock()
}

func (l *tamperingProxy) clearHooks() { l.setHooks(nil, nil) }

// count returns how often call was made, or the number of all calls if call is "".
func (l *tamperingProxy) count(call string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c, k := range l.calls {
		if call == "" || c == call {
			n += k
		}
	}
	return n
}

// The relay's endpoints, as method and path.
const (
	callInfo      = "GET /v2/relay/info"
	callPull      = "GET /v2/relay/items"
	callPush      = "POST /v2/relay/items"
	callAck       = "POST /v2/relay/ack"
	callSenders   = "POST /v2/relay/senders"
	callAd        = "POST /v2/relay/enc-key"
	callAdV1      = "POST /v1/relay/enc-key"
	callEncKey    = "GET /v2/relay/enc-key"
	callChallenge = "POST /v1/relay/challenge"
	callEnrol     = "POST /v1/relay/enrol"
)

// tamperOn returns a hook that applies lie only to successful responses to call.
func tamperOn(call string, lie func(c *proxiedCall)) func(c *proxiedCall) {
	return func(c *proxiedCall) {
		if c.call == call && c.status == http.StatusOK {
			lie(c)
		}
	}
}

// editJSON edits the response as a JSON object.
func (c *proxiedCall) editJSON(edit func(m map[string]any)) {
	d := json.NewDecoder(bytes.NewReader(c.response))
	d.UseNumber()
	m := map[string]any{}
	if d.Decode(&m) != nil {
		return
	}
	edit(m)
	c.response = testkit.Must(json.Marshal(m))
}

// servedPage is the relay's response to a pull.
type servedPage struct {
	Epoch string       `json:"epoch"`
	Head  int64        `json:"head_seq"`
	Items []servedItem `json:"items"`
	Last  int64        `json:"last_seq"`
	More  bool         `json:"more"`
}

type servedItem struct {
	Seq    int64  `json:"seq"`
	Kind   string `json:"kind"`
	ID     string `json:"item_id"`
	Sender string `json:"sender_pubkey"`
	Wire   string `json:"wire_b64"`
}

// editPage edits the response as a servedPage.
func (c *proxiedCall) editPage(edit func(p *servedPage)) {
	var p servedPage
	if json.Unmarshal(c.response, &p) != nil {
		return
	}
	edit(&p)
	c.response = testkit.Must(json.Marshal(p))
}

// editAccepts edits the accepts of a push and signs them again with key.
func (c *proxiedCall) editAccepts(key wire.PrivateKey, edit func(a *wire.Accept)) {
	c.editJSON(func(m map[string]any) {
		results, _ := m["results"].([]any)
		for _, one := range results {
			r, _ := one.(map[string]any)
			if r["accept"] == nil {
				continue
			}
			var a wire.Accept
			if json.Unmarshal(testkit.Must(json.Marshal(r["accept"])), &a) != nil {
				continue
			}
			edit(&a)
			raw, sig := wire.SignAccept(key, a)
			r["accept"], r["sig"] = json.RawMessage(raw), sig
		}
	})
}

// base64Runs returns the matches of [A-Za-z0-9+/]{24,}={0,2}. Package regexp is too
// slow for megabytes of traffic.
func base64Runs(b []byte) (runs [][]byte) {
	isDigit := func(c byte) bool {
		return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '+' || c == '/'
	}
	for i := 0; i < len(b); i++ {
		start := i
		for i < len(b) && isDigit(b[i]) {
			i++
		}
		if i-start < 24 {
			continue
		}
		end := i
		for end < min(i+2, len(b)) && b[end] == '=' {
			end++
		}
		runs = append(runs, b[start:end])
	}
	return runs
}

// containsPlaintext reports whether b contains text, either directly or in base64.
func containsPlaintext(b []byte, text string) bool {
	if bytes.Contains(b, []byte(text)) {
		return true
	}
	for _, s := range base64Runs(b) {
		if inner, err := base64.StdEncoding.DecodeString(string(s)); err == nil && containsPlaintext(inner, text) {
			return true
		}
	}
	return false
}

// sawNoBody checks that seen contains no plaintext body of a message made by testHost.send.
func sawNoBody(t testing.TB, where string, seen []byte) {
	t.Helper()
	if len(seen) == 0 {
		t.Errorf("%s saw nothing at all", where)
	}
	if containsPlaintext(seen, "the body of") {
		t.Errorf("%s saw a body in the clear", where)
	}
}

// sawNoBody checks that no plaintext body passed through the proxy.
func (l *tamperingProxy) sawNoBody() {
	l.w.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	sawNoBody(l.w.t, "the relay", l.seen.Bytes())
}

// copiesOf counts the copies of a received message in the host's mailboxes.
func (h *testHost) copiesOf(msg string) int {
	return int(h.queryValue[int64]("SELECT count(*) FROM deliveries d JOIN messages m ON m.id = d.msg WHERE m.origin <> '' AND substr(d.msg, 1, 26) = ?", msg))
}

// wantNotLost fails the test unless each message is in transit, delivered, or marked
// undelivered or unconfirmed.
func wantNotLost(from, to *testHost, msgs ...string) {
	from.w.t.Helper()
	for _, msg := range msgs {
		rows := from.queryValue[int64]("SELECT count(*) FROM outbox WHERE msg = ?", msg)
		held := from.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE msg = ? AND state IN ('relay-accepted', 'repush')", msg)
		ended := from.queryValue[int64]("SELECT count(*) FROM routes WHERE msg = ? AND state IN ('undelivered', 'unconfirmed')", msg)
		if rows > 1 {
			from.w.t.Errorf("%s: got %d rows in the outbox; want one at most", msg, rows)
		}
		if rows+held+ended == 0 && to.copiesOf(msg) == 0 {
			from.w.t.Errorf("%s is gone: not queued, not held, not delivered, not given back", msg)
		}
	}
}

// settle ticks the hosts until no mail or receipt is pending.
func settle(hosts ...*testHost) {
	hosts[0].w.t.Helper()
	for range 40 {
		waiting := 0
		for _, h := range hosts {
			h.tick()
		}
		for _, h := range hosts {
			waiting += h.outbox() + h.count("receipts_out") +
				int(h.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE state IN ('relay-accepted', 'repush')"))
		}
		if waiting == 0 {
			return
		}
		hosts[0].w.clock.Advance(61 * time.Minute) // past every backoff and hold
	}
	for _, h := range hosts {
		hosts[0].w.t.Errorf("%s still waits: %d rows, %d receipts; relay %+v", h.Name(), h.outbox(), h.count("receipts_out"), h.relayRow())
	}
}

// wantArriveOnce calls settle, then checks that each message arrived exactly once, is
// confirmed, and caused no alert.
func wantArriveOnce(from, to *testHost, msgs ...string) {
	from.w.t.Helper()
	settle(from, to)
	for _, msg := range msgs {
		testkit.Equal(from.w.t, msg+": copies", to.copiesOf(msg), 1)
		testkit.Equal(from.w.t, msg+": confirmed", from.queryValue[string]("SELECT state FROM routes WHERE msg = ?", msg), "confirmed")
	}
	testkit.Equal(from.w.t, "messages at "+to.Name(), to.inbox(), len(msgs))
	testkit.Equal(from.w.t, "alerts at "+from.Name(), len(from.alerts("builder")), 0)
	testkit.Equal(from.w.t, "bytes kept for the relay", from.count("wires"), 0)
}

// twoOverRelay returns two hosts that can reach each other only through the relay. For each
// subject, alpha has a message that is ready to push.
func twoOverRelay(w *world, subjects ...string) (alpha, beta *testHost, msgs []string) {
	w.t.Helper()
	alpha, beta = w.enrolledPair()
	alpha.tick()
	for _, s := range subjects {
		msgs = append(msgs, alpha.send(beta, s))
	}
	if len(subjects) > 0 {
		alpha.lanFailedTwice()
	}
	return alpha, beta, msgs
}

// timeoutTransport cancels requests after limit, so that tests need not wait for the real
// 15-second timeout.
type timeoutTransport struct{ limit time.Duration }

func (i timeoutTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(r.Context(), i.limit)
	res, err := http.DefaultTransport.RoundTrip(r.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, err
	}
	res.Body = &cancelling{res.Body, cancel}
	return res, nil
}

type cancelling struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (c *cancelling) Close() error {
	c.cancel()
	return c.ReadCloser.Close()
}

// forgedItem builds a page item directly, bypassing the checks of a push.
func forgedItem(seq int64, kind, id string, sender wire.PublicKey, raw []byte) servedItem {
	return servedItem{Seq: seq, Kind: kind, ID: id, Sender: sender.String(), Wire: base64.StdEncoding.EncodeToString(raw)}
}

// relayStates lists every state in which a relay pass can end.
var relayStates = []string{hostdb.RelayOK, hostdb.RelayV1, hostdb.RelayDown, hostdb.RelayBadResponse, hostdb.RelayUnavailable, hostdb.RelayMismatch, hostdb.RelayEnrolFailed, hostdb.RelaySkew, hostdb.RelayRefused, hostdb.RelayQuarantineFull, hostdb.RelayNoToken, hostdb.RelaySessionExpired, hostdb.RelayDenied, hostdb.RelayKeysUnavailable}

// wantStateIn checks that got is one of want, which defaults to relayStates.
func wantStateIn(t testing.TB, what, got string, want ...string) {
	t.Helper()
	if len(want) == 0 {
		want = relayStates
	}
	if !slices.Contains(want, got) {
		t.Errorf("%s: got the state %q; want %s", what, got, strings.Join(want, " or "))
	}
}
