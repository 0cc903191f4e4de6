package tui

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// A busy machine must not look like a relay that hangs.
func init() { kit.ReadTimeout, kit.WriteTimeout = testkit.Timeout, testkit.Timeout }

// realRelay runs the TUI against a real relay, store and admin service, which share one
// fake clock.
type realRelay struct {
	*driver
	store *sqlite.Store
	relay *relay.Control
	local *service.Local
	dir   string
	sent  int // the number of messages, which gives each its ID
}

func newRealRelay(t testing.TB, change ...func(*service.Options)) *realRelay {
	t.Helper()
	return newRealRelayWith(t, func(*relay.Options) {}, change...)
}

// newRealRelayWith is newRealRelay with changed relay options.
func newRealRelayWith(t testing.TB, changeRelay func(*relay.Options), change ...func(*service.Options)) *realRelay {
	t.Helper()
	r := &realRelay{dir: t.TempDir()}
	now := func() time.Time {
		if r.driver == nil {
			return clock
		}
		return r.driver.now
	}
	key := seededKey("relay")
	var err error
	free := func(string) (int64, int64, error) { return 40 << 20, 40 << 20, nil }
	r.store, err = testdb.Open(t.Context(), sqlite.Options{Dir: r.dir, Key: key.Public(), Now: now, Free: free})
	testkit.NoError(t, err)
	ro := relay.Options{Store: r.store, Key: key, Version: "test", Limits: relay.DefaultLimits(), Authority: authority.HostKey{}, Now: now}
	changeRelay(&ro)
	r.relay, err = relay.New(t.Context(), ro)
	testkit.NoError(t, err)
	o := service.Options{Relay: r.relay, Store: r.store, Key: key, Version: "test", Now: now, FolderTimeout: time.Minute,
		Backups: &backup.Folder{Dir: filepath.Join(r.dir, "backups"), StoreDir: r.dir, Key: key.Public(), Keep: 7, Version: "test", Log: slog.New(slog.DiscardHandler), Now: now}}
	for _, f := range change {
		f(&o)
	}
	r.local, err = service.New(o)
	testkit.NoError(t, err)
	t.Cleanup(func() {
		if err := errors.Join(r.local.Close(), r.store.Check(context.Background()), r.store.Close()); err != nil {
			t.Error(err)
		}
	})
	r.driver = newDriver(t, r.local, func(o *Options) {
		o.StoreDir = r.dir
		o.schedule = func(_ time.Duration, then func(time.Time) tea.Msg) tea.Cmd { return tea.Tick(5*time.Millisecond, then) }
	})
	return r
}

// seededKey returns the same key for a name in every run.
func seededKey(name string) wire.PrivateKey {
	seed := sha256.Sum256([]byte(name))
	return testkit.Must(wire.ParsePrivateKey(base64.StdEncoding.EncodeToString(seed[:])))
}

// seededHost returns a host with the key for its name.
func seededHost(name string) *wiretest.Host {
	h := wiretest.NewHost(name)
	h.Key = seededKey(name)
	return h
}

func (r *realRelay) enrol(name string) *wiretest.Host {
	r.t.Helper()
	h := seededHost(name)
	if err := r.requestEnrolment(h, ""); err != nil {
		r.t.Fatalf("enrol %q: %v", name, err)
	}
	return h
}

// requestEnrolment asks the relay to enrol h from the address addr, which may be empty.
func (r *realRelay) requestEnrolment(h *wiretest.Host, addr string) error {
	r.t.Helper()
	challenge, err := r.relay.Challenge(context.Background(), h.Name, h.Pub().String())
	testkit.NoError(r.t, err)
	return r.relay.Enrol(r.t.Context(), relay.EnrolRequest{Host: h.Name, Key: h.Pub().String(), Addr: addr, Sig: h.Key.Sign(wire.EnrolPayload(challenge, h.Name, h.Pub(), ""))})
}

func (r *realRelay) authenticate(h *wiretest.Host) (relay.Caller, error) {
	headers := relay.SignedHeaders{Host: h.Name, Key: h.Pub().String()}
	const path = "/v2/relay/items?after=0"
	headers.TS, headers.Sig = wire.SignHop(h.Key, "GET", path, nil, r.now)
	list, err := r.relay.Candidates(r.t.Context(), headers)
	if err != nil {
		return relay.Caller{}, err
	}
	return r.relay.Verify(list, headers, "GET", path, nil)
}

func (r *realRelay) sendMessage(from, to *wiretest.Host) (id string) {
	r.t.Helper()
	return r.sendMany(from, to, 1)
}

// sendMany sends n messages and returns the ID of the last.
func (r *realRelay) sendMany(from, to *wiretest.Host, n int) (lastID string) {
	r.t.Helper()
	caller, err := r.authenticate(from)
	testkit.NoError(r.t, err)
	items := make([]wire.PushItem, n)
	for i := range items {
		r.sent++
		draft := from.Draft(to, "subject", "body")
		draft.ID = fmt.Sprintf(itemIDs+"%04d", r.sent)
		id, sealed := from.Seal(draft, to)
		items[i] = wire.PushItem{ID: id, IDOK: true, Kind: "envelope", TargetsOK: true, Targets: []wire.PushTarget{{Key: to.Pub(), KeyOK: true, Wire: sealed, WireOK: true}}}
	}
	for batch := range slices.Chunk(items, 100) {
		res, err := r.relay.Push(r.t.Context(), caller, batch)
		if err != nil || res[len(batch)-1].Status != "accepted" {
			r.t.Fatalf("push: got %+v, %v", res, err)
		}
	}
	return items[n-1].ID
}

// pull returns the IDs of h's items after a sequence number, and the last sequence number.
func (r *realRelay) pull(h *wiretest.Host, after int64) (ids []string, last int64) {
	r.t.Helper()
	caller, err := r.authenticate(h)
	testkit.NoError(r.t, err)
	p, err := relaytest.Pull(r.t.Context(), r.relay, caller, relay.PullQuery{After: after})
	testkit.NoError(r.t, err)
	for _, it := range p.Items {
		ids = append(ids, it.ID)
	}
	return ids, p.LastSeq
}

// pullAs pulls for hosts that state a version.
func (r *realRelay) pullAs(version string, hosts ...*wiretest.Host) {
	r.t.Helper()
	for _, h := range hosts {
		testkit.Must(relaytest.Pull(r.t.Context(), r.relay, testkit.Must(r.authenticate(h)), relay.PullQuery{Version: version}))
	}
}

// serve lets time pass with regular heartbeats, so that hosts that do not pull go offline.
func (r *realRelay) serve(d time.Duration) {
	r.t.Helper()
	for end := r.now.Add(d); r.now.Before(end); {
		r.now = r.now.Add(time.Minute)
		testkit.NoError(r.t, r.relay.WriteHeartbeat(r.t.Context()))
	}
}

func (r *realRelay) watch(after time.Duration, hosts ...*wiretest.Host) {
	r.t.Helper()
	for _, h := range hosts {
		testkit.Must(r.relay.SetWatch(r.t.Context(), h.Pub(), relay.Watch{AfterSeconds: int64(after.Seconds())}, relay.Action{Actor: "cli:ops"}))
	}
}

func (r *realRelay) ack(h *wiretest.Host, through int64) {
	r.t.Helper()
	caller, err := r.authenticate(h)
	testkit.NoError(r.t, err)
	in, err := r.relay.Info(r.t.Context(), nil)
	if err == nil {
		_, err = r.relay.Ack(r.t.Context(), caller, in.Epoch, float64(through))
	}
	testkit.NoError(r.t, err)
}

// lastLogEntry returns the JSON of the newest log entry of kind op.
func (r *realRelay) lastLogEntry(op string) string {
	r.t.Helper()
	list, err := r.local.Log(r.t.Context(), admin.LogFilter{Op: op, Limit: 1})
	if err != nil || len(list) != 1 {
		r.t.Fatalf("log of %s: got %v, %v; want a line", op, list, err)
	}
	return string(list[0].Receipt)
}
