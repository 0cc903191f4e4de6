package host

//test:package race

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The tests in this package run real hosts, each with its own home and loopback server,
// against a real relay and store. Clocks move only when a test moves them, and the relay's
// sequence numbers count up from 1.

var t0 = relaytest.T0

// deadAddr is an address with no listener.
const deadAddr = "127.0.0.1:1"

// world holds the clock and the relay that a test's hosts share.
type world struct {
	t     testing.TB
	clock *testkit.Clock
	relay *testRelay

	useScrypt bool // derive pairing keys as the program does, which is slow
	noSockets bool // for testing/synctest: the test passes requests to the handlers itself
}

// newWorld creates a world with a running relay, and marks the test as parallel.
func newWorld(t testing.TB, change ...func(l *relay.Limits)) *world {
	t.Helper()
	if t, is := t.(*testing.T); is {
		t.Parallel()
	}
	w := &world{t: t, clock: testkit.NewClock(t0)}
	l := openLimits()
	for _, f := range change {
		f(&l)
	}
	w.relay = newTestRelay(w, l)
	return w
}

// testRelay is a relay at a fixed address. Tests can stop it, wipe it, change its key and
// intercept its requests.
type testRelay struct {
	*relaytest.Rig
	w   *world
	url string

	publicURL string // applies from the next start

	// authority, if set, creates the enrolment authority at each start. By default any host
	// key may enrol.
	authority func() relay.EnrolmentAuthority

	mu      sync.Mutex
	handler http.Handler // nil while the relay is stopped

	// between, if set, handles each request and may pass it to the relay.
	between func(out http.ResponseWriter, in *http.Request, relay http.Handler)
}

func newTestRelay(w *world, l relay.Limits) *testRelay {
	r := &testRelay{Rig: relaytest.New(w.t), w: w}
	r.Clock, r.Now, r.StoreNow = w.clock, w.clock.Now, w.clock.Now
	r.Limits, r.Free = l, smallDisk
	r.Start()
	if w.noSockets {
		return r
	}
	front := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		r.mu.Lock()
		handler, between := r.handler, r.between
		r.mu.Unlock()
		switch {
		case handler == nil: // behave like a killed process
			hangUp(out)
		case between != nil:
			between(out, in, handler)
		default:
			handler.ServeHTTP(out, in)
		}
	}))
	r.url = front.URL
	w.t.Cleanup(front.Close)
	return r
}

// smallDisk reports a small disk to keep the relay's reserve file small, since hundreds of
// tests each create one.
func smallDisk(string) (free, size int64, err error) { return 40 << 20, 1 << 20, nil }

// Start starts the relay and serves it.
func (r *testRelay) Start() {
	r.w.t.Helper()
	r.OpenStore()
	if r.authority != nil {
		r.Authority = r.authority()
	}
	r.StartRelay()
	s := server.New(server.Options{Relay: r.Relay.Relay, PublicURL: r.publicURL})
	r.mu.Lock()
	r.handler = s
	r.mu.Unlock()
}

// Stop stops serving the relay, and checks and closes its store.
func (r *testRelay) Stop() {
	r.w.t.Helper()
	r.mu.Lock()
	r.handler = nil
	r.mu.Unlock()
	r.Rig.Stop()
}

// wipe starts the relay again with an empty store and the same key.
func (r *testRelay) wipe() {
	r.w.t.Helper()
	r.Stop()
	r.Dir = r.w.t.TempDir()
	r.Start()
}

// intercept routes all requests to the relay through fn. A nil fn removes the interceptor.
func (r *testRelay) intercept(fn func(out http.ResponseWriter, in *http.Request, relay http.Handler)) {
	r.mu.Lock()
	r.between = fn
	r.mu.Unlock()
}

// queued counts the items in h's queue.
func (r *testRelay) queued(h *testHost) (n int) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		u, err := v.QueueUsage(h.Key())
		n = int(u.Items)
		return err
	}))
	return n
}

// testHost is a host with its LAN server.
type testHost struct {
	*Host
	w      *world
	lanUp  atomic.Bool
	addr   string
	ahead  atomic.Int64 // offset from the world's clock, in milliseconds
	opts   Options
	lanSrv *httptest.Server

	watchLAN func(*http.Request) // if set, sees each request that the LAN server handles
}

// newDB is the host.db of a new home. Copying it is much quicker than calling Init.
var newDB = sync.OnceValue(func() []byte {
	dir := testkit.Must(os.MkdirTemp("", "agentmbx-template-"))
	defer os.RemoveAll(dir)
	if err := Init(context.Background(), Options{Home: dir}, "template"); err != nil {
		panic(err)
	}
	return testkit.Must(os.ReadFile(filepath.Join(dir, hostdb.FileName)))
})

// writeHome creates a new home from newDB.
func writeHome(t testing.TB, home, name string) {
	t.Helper()
	testkit.NoError(t, os.MkdirAll(home, 0o700))
	testkit.NoError(t, os.WriteFile(filepath.Join(home, hostdb.FileName), newDB(), 0o600))
	testkit.NoError(t, testkit.Must(hostdir.NewKeyring()).Write(filepath.Join(home, hostdir.KeysFile)))
	testkit.NoError(t, hostdir.WriteConfig(home, hostdir.Config{V: 1, Host: name}))
}

// host creates a host that uses the world's relay.
func (w *world) host(name string) *testHost {
	w.t.Helper()
	h := &testHost{w: w}
	h.opts = Options{Home: filepath.Join(w.t.TempDir(), name), Now: func() time.Time {
		return w.clock.Now().Add(time.Duration(h.ahead.Load()) * time.Millisecond)
	}}
	if w.relay != nil {
		h.opts.RelayURL = w.relay.url
	}
	writeHome(w.t, h.opts.Home, name)
	h.open()
	w.t.Cleanup(func() {
		testkit.NoError(w.t, h.db.Check(context.Background()))
		testkit.NoError(w.t, h.Close())
	})
	if w.noSockets {
		return h
	}
	h.lanUp.Store(true)
	h.lanSrv = httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		if !h.lanUp.Load() {
			hangUp(out)
			return
		}
		if h.watchLAN != nil {
			h.watchLAN(in)
		}
		lan.NewServer(lan.Options{Node: h.Host, Version: "test", Now: h.opts.Now}).ServeHTTP(out, in)
	}))
	h.addr = h.lanSrv.Listener.Addr().String()
	h.lan.port.Store(int64(h.lanSrv.Listener.Addr().(*net.TCPAddr).Port))
	w.t.Cleanup(func() { h.lanSrv.Close() })
	return h
}

// open opens the home.
func (h *testHost) open() {
	h.Host = testkit.Must(Open(context.Background(), h.opts))
	h.pairingKey = h.w.pairingKey
}

// pairingKey is a cheap hash, or with useScrypt wire.PairingKey.
func (w *world) pairingKey(token string) [32]byte {
	if !w.useScrypt {
		return sha256.Sum256([]byte(token))
	}
	return wire.PairingKey(token)
}

// reopen closes the home and opens it again, as a restart does.
func (h *testHost) reopen() {
	h.w.t.Helper()
	port := h.lan.port.Load()
	testkit.NoError(h.w.t, h.Close())
	h.open()
	h.lan.port.Store(port)
}

// pair makes a and b peers. Unless overLAN is set, each gets an unreachable address for the other.
func pair(a, b *testHost, overLAN bool) {
	a.w.t.Helper()
	addrA, addrB := deadAddr, deadAddr
	if overLAN {
		addrA, addrB = a.addr, b.addr
	}
	a.pin(b, addrB)
	b.pin(a, addrA)
}

// pairedHosts returns two new hosts that are paired as by pair.
func (w *world) pairedHosts(overLAN bool) (alpha, beta *testHost) {
	w.t.Helper()
	alpha, beta = w.host("alpha"), w.host("beta")
	pair(alpha, beta, overLAN)
	return alpha, beta
}

// enrolledPair returns two paired hosts that cannot reach each other over the LAN.
// Beta has enrolled at the relay, so alpha can send mail to it.
func (w *world) enrolledPair() (alpha, beta *testHost) {
	w.t.Helper()
	alpha, beta = w.pairedHosts(false)
	beta.tick()
	return alpha, beta
}

// sql runs a statement on the host's database and returns the number of rows changed. Tests
// use it to set up states that would take days to reach.
func (h *testHost) sql(query string, args ...any) int64 {
	h.w.t.Helper()
	var n int64
	testkit.NoError(h.w.t, h.db.Write(context.Background(), func(t *hostdb.Tx) (err error) {
		n, err = t.ExecCount(query, args...)
		return err
	}))
	return n
}

// queryValue reads one value from h's database.
func (h *testHost) queryValue[T any](query string, args ...any) T {
	h.w.t.Helper()
	var v T
	testkit.NoError(h.w.t, h.db.Read(context.Background(), func(t *hostdb.Tx) error {
		_, err := t.Get(query, args, &v)
		return err
	}))
	return v
}

// send sends a message from builder to the reviewer mailbox of to, and returns its ID.
func (h *testHost) send(to *testHost, subject string) string {
	h.w.t.Helper()
	s, err := h.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@" + to.Name()}, Subject: subject, Body: "the body of " + subject})
	testkit.NoError(h.w.t, err)
	return s.ID
}

// lanFailedTwice gives every outbox row two failed attempts and makes it due, so that it is
// eligible for the relay.
func (h *testHost) lanFailedTwice() {
	h.w.t.Helper()
	h.sql("UPDATE outbox SET attempts = 2, next_at = ?", h.now().Add(-time.Second).UnixMilli())
}

// tick calls Tick and fails the test on an error.
func (h *testHost) tick() Report {
	h.w.t.Helper()
	r, err := h.Tick(context.Background())
	testkit.NoError(h.w.t, err)
	return r
}

// relayPassOnly runs only the relay part of a tick.
func (h *testHost) relayPassOnly() RelayReport {
	h.w.t.Helper()
	d := newDispatcher(h.Host)
	d.lastURL = h.relayURL()
	testkit.NoError(h.w.t, d.startPass(context.Background()))
	d.waitForJobs()
	testkit.NoError(h.w.t, errors.Join(d.errs...))
	return d.report.Relay
}

// tickAsDaemon runs a round that leaves receiving to the long poll, if a session is open.
func (h *testHost) tickAsDaemon() Report {
	h.w.t.Helper()
	d := newDispatcher(h.Host)
	d.longPoll = true
	return testkit.Must(d.runRound(context.Background()))
}

func (h *testHost) outbox() int { return int(h.queryValue[int64]("SELECT count(*) FROM outbox")) }

// inbox counts the messages from other hosts in the reviewer mailbox.
func (h *testHost) inbox() int {
	return int(h.queryValue[int64]("SELECT count(*) FROM deliveries d JOIN messages m ON m.id = d.msg WHERE d.mailbox = 'reviewer' AND m.origin <> ''"))
}

// sentState returns the state of msg in relay_sent, or "" if it has no row there.
func (h *testHost) sentState(msg string) string {
	return h.queryValue[string]("SELECT state FROM relay_sent WHERE msg = ?", msg)
}

// alerts returns the subjects of the alerts in a mailbox.
func (h *testHost) alerts(mailbox string) (subjects []string) {
	h.w.t.Helper()
	msgs, err := h.Inbox(context.Background(), mailbox, "", true, 1000)
	testkit.NoError(h.w.t, err)
	for _, m := range msgs {
		if m.Kind == "alert" {
			subjects = append(subjects, m.Subject)
		}
	}
	return subjects
}

// auditCount counts the audit log entries for event.
func (h *testHost) auditCount(event string) int {
	return int(h.queryValue[int64]("SELECT count(*) FROM audit WHERE event = ?", event))
}

// relayRow returns the host's stored state for its relay.
func (h *testHost) relayRow() *hostdb.Relay {
	h.w.t.Helper()
	r, err := h.db.Load(context.Background(), hostdb.LoadRelay, h.relayURL())
	testkit.NoError(h.w.t, err)
	return r
}

// sql stops the relay, runs statements on its store's file and starts it again.
func (r *testRelay) sql(statements ...string) {
	r.w.t.Helper()
	r.Stop()
	file := testkit.Must(sql.Open("sqlite", "file:"+filepath.Join(r.Dir, sqlite.FileName)))
	for _, s := range statements {
		if _, err := file.Exec(s); err != nil {
			r.w.t.Fatalf("%s: %v", s, err)
		}
	}
	testkit.NoError(r.w.t, file.Close())
	r.Start()
}

func writeJSON(out http.ResponseWriter, v any) {
	out.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(out).Encode(v)
}

// openLimits returns the default limits, with push and enrolment rates too high to reach.
func openLimits() relay.Limits {
	l := relay.DefaultLimits()
	l.PushesPerMinute, l.EnrolPerMinute = 1e6, 1e6
	return l
}

// hexOf encodes b for an SQL x'…' literal.
func hexOf(b []byte) string { return hex.EncodeToString(b) }

// skipBulkTest skips a test that moves a lot of data under -short.
func skipBulkTest(t *testing.T) {
	t.Helper()
	storetest.SkipUnlessQuick(t, false)
}

// quickCases skips the table case with this name under -short, unless quick lists it.
func quickCases(t *testing.T, name string, quick ...string) {
	t.Helper()
	storetest.SkipUnlessQuick(t, slices.Contains(quick, name))
}
