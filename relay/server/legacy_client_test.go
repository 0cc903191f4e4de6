package server_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// site is a relay behind one URL: a process on SQLite, or two replicas on PostgreSQL. Info and
// challenges go to the first replica, and every other request goes to the second.
type site struct {
	*rig
	database string // empty for SQLite
	stores   []store.Store
	relays   []*relay.Control
	handlers atomic.Pointer[[]http.Handler]
}

var byOperator = relay.Action{Actor: "test", Reason: "test"}

// onEachStore runs a test on SQLite and on replicas.
func onEachStore(t *testing.T, change func(*relay.Options), test func(*testing.T, *site)) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { test(t, newSite(t, "", change)) })
	t.Run("replicas", func(t *testing.T) { test(t, newSite(t, pgtest.URL(t), change)) })
}

func requireApproval(o *relay.Options) { o.RequireApproval = true }

func newSite(t *testing.T, database string, change func(*relay.Options)) *site {
	s := &site{rig: &rig{Rig: relaytest.New(t), t: t}, database: database}
	s.Clock.Set(time.Now())
	s.SeqNow = nil
	if change != nil {
		change(&s.Options)
	}
	s.start()
	t.Cleanup(s.shutDown)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		handlers := *s.handlers.Load()
		if q.URL.Path != "/v2/relay/info" && q.URL.Path != "/v1/relay/challenge" {
			handlers = handlers[len(handlers)-1:]
		}
		handlers[0].ServeHTTP(w, q)
	}))
	t.Cleanup(front.Close)
	s.url, s.addr, s.client = front.URL, front.Listener.Addr().String(), front.Client()
	return s
}

func (s *site) start() {
	if s.database == "" {
		s.OpenStore()
		s.stores = []store.Store{s.Store}
	} else {
		o := postgres.Options{URL: s.database, Key: s.Key.Public()}
		s.stores = []store.Store{pgtest.Open(s.t, o), pgtest.Open(s.t, o)}
	}
	s.relays = nil
	var handlers []http.Handler
	for _, st := range s.stores {
		s.Options.Store = st
		s.StartRelay()
		s.relays = append(s.relays, s.Relay)
		handlers = append(handlers, server.New(server.Options{Relay: s.Relay.Relay}))
	}
	s.handlers.Store(&handlers)
}

func (s *site) shutDown() {
	if s.database == "" {
		s.Stop()
		return
	}
	for _, st := range s.stores {
		if err := st.Close(); !errors.Is(err, store.ErrClosed) { // pgtest may have closed it
			testkit.NoError(s.t, err)
		}
	}
}

func (s *site) restart() {
	s.shutDown()
	s.start()
}

// backUp returns a function that puts the store back under a new epoch. On SQLite it copies
// the files to a new folder. On PostgreSQL it puts back only what the store has for h.
func (s *site) backUp(h *legacyHost) (restore func()) {
	ctx := context.Background()
	if s.database == "" {
		s.shutDown()
		saved := s.t.TempDir()
		testkit.NoError(s.t, os.CopyFS(saved, os.DirFS(s.Dir)))
		s.start()
		return func() {
			s.shutDown()
			s.Dir = saved
			s.start()
			testkit.Must(s.Relay.RotateEpoch(ctx, "test", "restore"))
		}
	}
	var list store.SenderList
	var state []byte
	testkit.NoError(s.t, s.stores[0].View(ctx, func(v store.Reader) error {
		list, state = testkit.Must(v.SenderList(h.Pub())), testkit.Must(v.State(h.stateRow()))
		return nil
	}))
	return func() {
		testkit.NoError(s.t, s.stores[0].Update(ctx, func(tx store.Tx) error {
			return errors.Join(tx.PutSenderList(list), tx.SetState(h.stateRow(), state))
		}))
		testkit.Must(s.Relay.RotateEpoch(ctx, "test", "restore"))
	}
}

// legacyHost behaves like the relay client of AgentMBX 0.5.x, which
//   - enrols at every pass, without backoff, until info has its exact name in "you";
//   - publishes its sender list only after a change or an enrolment;
//   - pushes the oldest max_batch mails that are due, whatever their size;
//   - backs off every mail that is left, from 20 s to an hour;
//   - pulls without max_bytes, and drops a page that takes over 15 s.
type legacyHost struct {
	*wiretest.Host
	site      *site
	userAgent string
	peers     []wire.PublicKey

	bitsPerSecond  int  // of pulls; 0 means unlimited
	losesResponses bool // never learns that an enrolment succeeded

	published string
	epoch     string
	after     int64
	outbox    []legacyMail

	enrolments, tooLarge int
	received             []string
}

type legacyMail struct {
	item    m
	backoff time.Duration
	due     time.Time
}

type legacyInfo struct {
	Epoch  string `json:"epoch"`
	Limits struct {
		MaxBatch int `json:"max_batch"`
		MaxPull  int `json:"max_pull"`
	} `json:"limits"`
	You *struct {
		Host string `json:"host"`
	} `json:"you"`
}

const legacyPassEvery = 2 * time.Second

func (s *site) newHost(name string) *legacyHost {
	return &legacyHost{Host: wiretest.NewHost(name), site: s, userAgent: "node"}
}

// pairedHosts returns two enrolled hosts that accept each other.
func (s *site) pairedHosts() (a, b *legacyHost) {
	a, b = s.newHost("alpha"), s.newHost("beta")
	a.peers, b.peers = []wire.PublicKey{b.Pub()}, []wire.PublicKey{a.Pub()}
	if s.Options.RequireApproval {
		testkit.Must(s.Relay.Approve(context.Background(), []wire.PublicKey{a.Pub(), b.Pub()}, nil, byOperator))
	}
	s.run(1, a, b)
	return a, b
}

// run gives each host a number of passes.
func (s *site) run(passes int, hosts ...*legacyHost) {
	s.t.Helper()
	for range passes {
		s.Clock.Advance(legacyPassEvery)
		for _, h := range hosts {
			h.pass()
		}
	}
}

func (h *legacyHost) stateRow() string { return "legacy-host/" + h.Pub().String() }

func (h *legacyHost) call(method, target string, body any) *reply {
	h.site.t.Helper()
	q := h.site.request(h.Host, method, target, body)
	q.Header.Set("User-Agent", h.userAgent)
	if q.ContentLength > 8<<20 { // over the network, the response races with the upload
		w := httptest.NewRecorder()
		q.RequestURI = target
		handlers := *h.site.handlers.Load()
		handlers[len(handlers)-1].ServeHTTP(w, q)
		return &reply{h.site.t, method + " " + target, w.Code, w.Header(), w.Body.Bytes()}
	}
	return h.site.do(q)
}

func (h *legacyHost) info() (in legacyInfo) {
	h.call("GET", "/v2/relay/info", nil).wantStatus(200).decodeInto(&in)
	return in
}

// tryEnrol returns the last response of an attempt. Real 0.5.x hosts send no invite.
func (h *legacyHost) tryEnrol(invite string) *reply {
	p := h.call("POST", "/v1/relay/challenge", m{"host": h.Name, "pubkey": h.Pub()})
	if p.status != 200 {
		return p
	}
	body := enrolBody(h.Host, p.json()["challenge"].(string))
	if invite != "" {
		body["proof"] = m{"invite": invite}
	}
	return h.call("POST", "/v1/relay/enrol", body)
}

func (h *legacyHost) pass() {
	in := h.info()
	if in.Epoch != h.epoch {
		h.epoch, h.after = in.Epoch, 0
	}
	if in.You == nil || in.You.Host != h.Name {
		if h.tryEnrol("").status != 200 {
			return
		}
		if h.enrolments++; h.losesResponses {
			return
		}
		h.published = ""
	}
	if current := fmt.Sprint(h.Pub(), h.peers); current != h.published {
		list, sig := wire.MakeSenderList(h.Key, h.peers, h.site.Clock.Now())
		if h.call("POST", "/v2/relay/senders", fmt.Sprintf(`{"list":%s,"sig":%q}`, list, sig)).status == 200 {
			h.published = current
		}
	}
	h.pushDue(in.Limits.MaxBatch)
	h.pullAll(in.Limits.MaxPull)
}

// send queues mails whose bodies have the given size.
func (h *legacyHost) send(to *legacyHost, mails, size int) {
	for range mails {
		id, w := h.Envelope(to.Host, "hello", string(slices.Repeat([]byte("x"), size)))
		h.outbox = append(h.outbox, legacyMail{item: item("envelope", id, w, to.Host), backoff: 10 * time.Second})
	}
}

func (h *legacyHost) pushDue(maxBatch int) {
	now := h.site.Clock.Now()
	var batch []m
	for i := range h.outbox {
		if o := &h.outbox[i]; !o.due.After(now) {
			if len(batch) < maxBatch {
				batch = append(batch, o.item)
			}
			o.backoff = min(2*o.backoff, time.Hour)
			o.due = now.Add(o.backoff)
		}
	}
	if len(batch) == 0 {
		return
	}
	p := h.call("POST", "/v2/relay/items", m{"items": batch})
	if p.status == http.StatusRequestEntityTooLarge {
		h.tooLarge++
		return
	}
	for _, res := range p.results() {
		h.outbox = slices.DeleteFunc(h.outbox, func(o legacyMail) bool { return res.Sig != "" && o.item["item_id"] == res.ItemID })
	}
}

func (h *legacyHost) pullAll(limit int) {
	for more := true; more; {
		p := h.call("GET", fmt.Sprintf("/v2/relay/items?after=%d&limit=%d&epoch=%s", h.after, limit, h.epoch), nil)
		const overheadPercent = 110 // TCP, TLS and round trips
		if h.bitsPerSecond > 0 && len(p.body)*8*overheadPercent/100 > 15*h.bitsPerSecond {
			return
		}
		page := p.page()
		for _, it := range page.Items {
			h.received = append(h.received, it.ItemID)
		}
		if h.after, more = page.LastSeq, page.More; len(page.Items) > 0 {
			h.call("POST", "/v2/relay/ack", m{"epoch": h.epoch, "through": h.after}).wantStatus(200)
		}
	}
}
