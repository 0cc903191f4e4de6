package server_test

//test:package race

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The tests of this package send HTTP requests to a relay on a real store. They control
// the relay's clock, and sequence numbers start at 1.

var t0 = relaytest.T0

// rig is the shared rig, with a server and a client for it.
type rig struct {
	*relaytest.Rig
	t       testing.TB
	server  *server.Server
	serving *relaytest.Server
	url     string
	addr    string
	client  *http.Client
	logs    *logLines
	direct  bool // bypass the network, for tests that send thousands of requests
}

// setup holds the options that a test may change before its rig starts.
type setup struct {
	*relaytest.Config
	Server      server.Options
	Connections int // 0 means no limit, and then no client counts as stalled
	Listener    func(net.Listener) net.Listener
}

// limits returns a rig option that changes the relay's limits.
func limits(f func(l *relay.Limits)) func(*setup) { return func(s *setup) { f(&s.Limits) } }

// noRates is a rig option that lifts the rate limits.
func noRates(s *setup) { s.Limits.PushesPerMinute, s.Limits.EnrolPerMinute = 1e9, 1e9 }

func times(t server.Timeouts) func(*setup) { return func(s *setup) { s.Server.Times = t } }

func newRig(t testing.TB, change ...func(*setup)) *rig {
	t.Helper()
	if t, is := t.(*testing.T); is {
		t.Parallel()
	}
	return startRig(t, append(change, patient)...)
}

// patient is a rig option that gives clients an hour to send and read, unless the test has
// set other timeouts. A slow machine then loses no request, and no timeout ends a request
// that the server should have ended for another reason.
func patient(s *setup) {
	timeouts := &s.Server.Times
	for _, d := range []*time.Duration{&timeouts.Header, &timeouts.Body, &timeouts.Idle, &timeouts.Write, &timeouts.Drain} {
		*d = cmp.Or(*d, time.Hour)
	}
}

// startRig is newRig for synctest: without t.Parallel, and with the default timeouts.
func startRig(t testing.TB, change ...func(*setup)) *rig {
	t.Helper()
	r := &rig{Rig: relaytest.New(t), t: t, logs: &logLines{}}
	s := setup{Config: &r.Config, Connections: 1000}
	s.Server.Log = slog.New(r.logs)
	for _, f := range change {
		f(&s)
	}
	r.Start()
	s.Server.Relay = r.Relay.Relay
	r.server = server.New(s.Server)
	r.serving = relaytest.Serve(t, relaytest.AnyPort, func(ctx context.Context, l net.Listener) error {
		if s.Listener != nil {
			l = s.Listener(l)
		}
		if s.Connections == 0 {
			return r.server.Serve(ctx, l)
		}
		return r.server.ServeLimited(ctx, l, s.Connections)
	})
	r.addr, r.url = r.serving.Addr, r.serving.URL
	// The client drops an idle connection well before the server does, so that it sends no
	// request on one that is closing.
	r.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true, IdleConnTimeout: time.Second}}
	t.Cleanup(r.client.CloseIdleConnections)
	return r
}

// newReplicaRig returns a rig that is not yet started, for a test that supplies a PostgreSQL
// store. Its clock is stopped at the real time, which the database also uses.
func newReplicaRig(t testing.TB) *rig {
	r := &rig{Rig: relaytest.New(t), t: t, logs: &logLines{}, direct: true}
	r.Clock.Set(time.Now())
	return r
}

// startOn starts the relay on st, with a server that does not listen.
func (r *rig) startOn(st store.Store) {
	r.t.Helper()
	r.Options.Store = st
	r.StartRelay()
	r.server = server.New(server.Options{Relay: r.Relay.Relay, Log: slog.New(r.logs), Now: r.Clock.Now})
}

// reply is a response whose body has been read.
type reply struct {
	t      testing.TB
	what   string
	status int
	header http.Header
	body   []byte
}

// request builds a request, signed by from unless that is nil. A body that is not a []byte
// or a string is encoded as JSON.
func (r *rig) request(from *wiretest.Host, method, target string, body any) *http.Request {
	r.t.Helper()
	b := encode(body)
	q := testkit.Must(http.NewRequest(method, r.url+target, bytes.NewReader(b)))
	if len(b) == 0 {
		q.Body = http.NoBody
	}
	if from != nil {
		for k, v := range from.Hop(method, signedPath(target), b, r.Clock.Now()) {
			q.Header.Set(k, v)
		}
	}
	return q
}

func encode(body any) []byte {
	switch b := body.(type) {
	case nil:
		return nil
	case []byte:
		return b
	case string:
		return []byte(b)
	}
	return testkit.Must(json.Marshal(body))
}

func signedPath(target string) string {
	if strings.HasPrefix(target, "/v1/") {
		target, _, _ = strings.Cut(target, "?")
	}
	return target
}

func (r *rig) do(q *http.Request) *reply {
	r.t.Helper()
	if r.direct {
		q.RequestURI, q.RemoteAddr = q.URL.RequestURI(), "127.0.0.1:1"
		w := httptest.NewRecorder()
		r.server.ServeHTTP(w, q)
		return &reply{r.t, q.Method + " " + q.RequestURI, w.Code, w.Header(), w.Body.Bytes()}
	}
	res, err := r.client.Do(q)
	if err != nil {
		r.t.Fatalf("%s %s: %v", q.Method, q.URL.Path, err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		r.t.Fatalf("%s %s: read the response: %v", q.Method, q.URL.Path, err)
	}
	return &reply{r.t, q.Method + " " + q.URL.RequestURI(), res.StatusCode, res.Header, b}
}

func (r *rig) call(from *wiretest.Host, method, target string, body any) *reply {
	r.t.Helper()
	return r.do(r.request(from, method, target, body))
}

// wantStatus checks the status and, if one is given, the error code.
func (p *reply) wantStatus(status int, code ...string) *reply {
	p.t.Helper()
	if p.status != status {
		p.t.Errorf("%s: got %d %.300s; want %d", p.what, p.status, p.body, status)
	}
	if len(code) > 0 && p.code() != code[0] {
		p.t.Errorf("%s: got code %q (%.300s); want %q", p.what, p.code(), p.body, code[0])
	}
	return p
}

func (p *reply) wantBody(format string, args ...any) *reply {
	p.t.Helper()
	if want := fmt.Sprintf(format, args...); string(p.body) != want {
		p.t.Errorf("%s: got %s; want %s", p.what, p.body, want)
	}
	return p
}

func (p *reply) code() string {
	s, _ := p.json()["code"].(string)
	return s
}

func (p *reply) error() string {
	s, _ := p.json()["error"].(string)
	return s
}

func (p *reply) json() map[string]any {
	p.t.Helper()
	var m map[string]any
	p.decodeInto(&m)
	return m
}

func (p *reply) decodeInto(v any) {
	p.t.Helper()
	if err := json.Unmarshal(p.body, v); err != nil {
		p.t.Fatalf("%s: the response is not JSON: %v: %.300q", p.what, err, p.body)
	}
}

// tryEnrol requests a challenge for h and returns the response to its enrolment.
func (r *rig) tryEnrol(h *wiretest.Host) *reply {
	r.t.Helper()
	return r.call(nil, "POST", "/v1/relay/enrol", enrolBody(h, r.challenge(h)))
}

func (r *rig) challenge(h *wiretest.Host) string {
	r.t.Helper()
	c := r.call(nil, "POST", "/v1/relay/challenge", m{"host": h.Name, "pubkey": h.Pub()}).wantStatus(200)
	return c.json()["challenge"].(string)
}

func enrolBody(h *wiretest.Host, challenge string) m {
	return m{"host": h.Name, "pubkey": h.Pub(), "owner_fp": "",
		"sig": h.Key.Sign(wire.EnrolPayload(challenge, h.Name, h.Pub(), ""))}
}

// enrol creates a host and enrols it over HTTP.
func (r *rig) enrol(name string) *wiretest.Host {
	r.t.Helper()
	h := wiretest.NewHost(name)
	r.tryEnrol(h).wantStatus(200).wantBody(`{"ok":true}`)
	return h
}

type m = map[string]any

// item builds one item of a v2 push.
func item(kind, id string, w []byte, targets ...*wiretest.Host) m {
	var list []m
	for _, h := range targets {
		list = append(list, m{"host_pubkey": h.Pub(), "wire_b64": base64.StdEncoding.EncodeToString(w)})
	}
	return m{"kind": kind, "item_id": id, "targets": list}
}

// mail returns an item that holds a new sealed envelope.
func mail(from, to *wiretest.Host) m {
	id, w := from.Envelope(to, "hello", "the build is green")
	return item("envelope", id, w, to)
}

type result struct {
	ItemID  string           `json:"item_id"`
	Status  string           `json:"status"`
	Targets []map[string]any `json:"targets"`
	Accept  json.RawMessage  `json:"accept"`
	Sig     string           `json:"sig"`
}

func (p *reply) results() []result {
	p.t.Helper()
	var a struct {
		Results []result `json:"results"`
	}
	p.wantStatus(200).decodeInto(&a)
	return a.Results
}

func (r *rig) push(from *wiretest.Host, items ...m) []result {
	r.t.Helper()
	return r.call(from, "POST", "/v2/relay/items", m{"items": items}).results()
}

// mustPush pushes one item that must be accepted.
func (r *rig) mustPush(from *wiretest.Host, it m) {
	r.t.Helper()
	if got := r.push(from, it)[0].Status; got != "accepted" {
		r.t.Fatalf("push: got %q; want accepted", got)
	}
}

type pulled struct {
	Epoch   string `json:"epoch"`
	HeadSeq int64  `json:"head_seq"`
	Items   []struct {
		Seq    int64  `json:"seq"`
		Kind   string `json:"kind"`
		ItemID string `json:"item_id"`
		Sender string `json:"sender_pubkey"`
		Wire   []byte `json:"wire_b64"`
	} `json:"items"`
	LastSeq int64 `json:"last_seq"`
	More    bool  `json:"more"`
}

func (p *reply) page() (pg pulled) {
	p.t.Helper()
	p.wantStatus(200).decodeInto(&pg)
	return pg
}

func (r *rig) epoch() string {
	r.t.Helper()
	return r.call(nil, "GET", "/v2/relay/info", nil).json()["epoch"].(string)
}

// snapshot returns the store's totals and its data for the given hosts, as text.
func (r *rig) snapshot(hosts ...*wiretest.Host) string {
	r.t.Helper()
	var b strings.Builder
	err := r.Store.View(context.Background(), func(v store.Reader) error {
		in, err := v.Info()
		if err != nil {
			return err
		}
		totals, err := v.Totals()
		if err != nil {
			return err
		}
		ops, err := v.Log("", 0, 1000)
		if err != nil {
			return err
		}
		fmt.Fprintln(&b, in.Epoch, totals, len(ops))
		for _, h := range hosts {
			e, err1 := v.Enrolment(h.Pub())
			head, err2 := v.Head(h.Pub())
			acked, err3 := v.Acked(h.Pub())
			usage, err4 := v.QueueUsage(h.Pub())
			list, err5 := v.SenderList(h.Pub())
			ad, err6 := v.EncAd(h.Pub())
			v1, err7 := v.EncKey(h.Pub())
			for _, err := range []error{err1, err2, err3, err4, err5, err6, err7} {
				if err != nil && !errors.Is(err, store.ErrNotFound) {
					return err
				}
			}
			fmt.Fprintf(&b, "%s %v %d %d %v %s %s %v\n", h.Name, e, head, acked, usage, list.Record, ad.Record, v1)
		}
		return nil
	})
	if err != nil {
		r.t.Fatalf("read the store: %v", err)
	}
	return b.String()
}

// wantLongPolls waits until the given number of long polls are waiting.
func (r *rig) wantLongPolls(polls int) {
	r.t.Helper()
	testkit.WaitUntil(r.t, fmt.Sprintf("%d long polls wait", polls), func() bool {
		return testkit.Must(r.Relay.Status(context.Background())).LongPolls == polls
	})
}

// logLines is a slog.Handler that keeps its records for inspection.
type logLines struct {
	mu    sync.Mutex
	lines []map[string]string
}

func (l *logLines) Enabled(context.Context, slog.Level) bool { return true }
func (l *logLines) WithAttrs([]slog.Attr) slog.Handler       { return l }
func (l *logLines) WithGroup(string) slog.Handler            { return l }
func (l *logLines) Handle(_ context.Context, rec slog.Record) error {
	line := map[string]string{"level": rec.Level.String(), "msg": rec.Message}
	rec.Attrs(func(a slog.Attr) bool { line[a.Key] = a.Value.String(); return true })
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
	return nil
}

// find returns the lines that have all the given attributes.
func (l *logLines) find(want map[string]string) (found []map[string]string) {
	l.mu.Lock()
	defer l.mu.Unlock()
next:
	for _, line := range l.lines {
		for k, v := range want {
			if line[k] != v {
				continue next
			}
		}
		found = append(found, line)
	}
	return found
}

func (l *logLines) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprint(l.lines)
}

// dial opens a raw TCP connection to the server.
func (r *rig) dial() net.Conn {
	r.t.Helper()
	c := testkit.Must(net.Dial("tcp", r.addr))
	r.t.Cleanup(func() { c.Close() })
	testkit.NoError(r.t, c.SetDeadline(time.Now().Add(testkit.Timeout)))
	return c
}

// rawHead returns a request line and headers as text, with a signature over body unless
// from is nil.
func (r *rig) rawHead(from *wiretest.Host, method, target string, body []byte, headers ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s HTTP/1.1\r\nHost: relay\r\n", method, target)
	if from != nil {
		for k, v := range from.Hop(method, signedPath(target), body, r.Clock.Now()) {
			fmt.Fprintf(&b, "%s: %s\r\n", k, v)
		}
	}
	for _, h := range headers {
		b.WriteString(h + "\r\n")
	}
	return b.String() + "\r\n"
}
