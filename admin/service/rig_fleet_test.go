package service_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// fleet is a relay, which may have replicas, and its hosts. One fake clock drives them and the database.
type fleet struct {
	t        *testing.T
	clock    *testkit.Clock
	key      wire.PrivateKey
	dir, url string // of the SQLite store, or else of the database
	full     atomic.Bool
	change   func(*service.Options) // for the processes that start next; may be nil
	nodes    []*rig                 // the running processes; the first leads
	started  int
	hosts    []*machine
}

// machine is a host, which pulls at each tick while it is running.
type machine struct {
	*wiretest.Host
	running bool
	version string
}

func (m *machine) label() string { return m.Name + " (" + m.Pub().Fingerprint() + ")" }

// newFleet starts a relay on SQLite if url is "", and otherwise two replicas.
func newFleet(t *testing.T, url string) *fleet {
	f := &fleet{t: t, clock: testkit.NewClock(time.Now()), key: admintest.NewKey(), dir: t.TempDir(), url: url}
	f.start()
	return f
}

// onFleets runs a test on SQLite and, unless it is short, on replicas.
func onFleets(t *testing.T, test func(t *testing.T, f *fleet)) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { t.Parallel(); test(t, newFleet(t, "")) })
	if !testing.Short() {
		t.Run("postgres", func(t *testing.T) { t.Parallel(); test(t, newFleet(t, pgtest.URL(t))) })
	}
}

func (f *fleet) leader() *rig { return f.nodes[0] }
func (f *fleet) last() *rig   { return f.nodes[len(f.nodes)-1] }

func (f *fleet) start() {
	f.addNode()
	if f.url != "" {
		f.addNode()
	}
	f.elect()
}

func (f *fleet) openStore() service.Store {
	if f.url != "" {
		return clockedDatabase{pgtest.Open(f.t, postgres.Options{URL: f.url, Key: f.key.Public(), Now: f.clock.Now}), f.clock}
	}
	return admintest.OpenSQLite(f.t, sqlite.Options{Dir: f.dir, Key: f.key.Public(), Now: f.clock.Now, Free: func(string) (free, size int64, err error) {
		if f.full.Load() {
			return 0, 1 << 20, nil
		}
		return 1 << 30, 1 << 20, nil
	}})
}

func (f *fleet) addNode() {
	f.started++
	name := func(o *service.Options) { o.ReplicaName, o.LeaseTime = fmt.Sprint("node-", f.started), 30*time.Second }
	o := admintest.Options{Clock: f.clock, Key: f.key, Store: f.openStore(), Relay: withAlertObserver, Admin: []func(*service.Options){withIdleDispatcher, name}}
	if f.change != nil {
		o.Admin = append(o.Admin, f.change)
	}
	r := &rig{Rig: admintest.New(f.t, o), refs: map[string]relay.ItemRef{}}
	testkit.NoError(f.t, r.Started(f.t.Context()))
	f.nodes = append(f.nodes, r)
}

func (r *rig) replicaID() string {
	list := testkit.Must(r.Replicas(r.T.Context()))
	return list[slices.IndexFunc(list, func(p admin.Replica) bool { return p.Self })].ID
}

// elect gives the lease to the first process. Elections run on the system's clock, and have their own tests.
func (f *fleet) elect() {
	if f.url != "" {
		id := f.leader().replicaID()
		f.leader().Update(func(tx store.Tx) error {
			return tx.SetLease(store.Lease{Holder: id, Term: int64(f.started), Expires: f.clock.Now()})
		})
	}
}

// endNode stops a process. After a crash, nothing of its memory is saved.
func (f *fleet) endNode(i int, crash bool) {
	r := f.nodes[i]
	f.nodes = slices.Delete(f.nodes, i, i+1)
	if !crash {
		testkit.NoError(f.t, r.Stopped(f.t.Context()))
	} else if f.url != "" {
		id := r.replicaID()
		testkit.NoError(f.t, r.Close())
		r.Update(func(tx store.Tx) error { return tx.RemoveEntry(store.EntryReplica, id) })
	}
	testkit.NoError(f.t, r.Close(), r.Store.Close())
}

func (f *fleet) stop(crash bool) {
	for len(f.nodes) > 0 {
		f.endNode(0, crash)
	}
}

// restart stops every process for d.
func (f *fleet) restart(d time.Duration) {
	f.stop(false)
	f.clock.Advance(d)
	f.start()
}

// backUp returns the path of a copy of the store.
func (f *fleet) backUp() string {
	path := filepath.Join(f.t.TempDir(), sqlite.FileName)
	testkit.NoError(f.t, f.leader().Store.Copy(f.t.Context(), path, sqlite.CopyOptions{}))
	return path
}

// restore stops the relay and puts a backup in place. If the volume is lost, only the record that a bucket
// would have is merged, and otherwise the replaced store.
func (f *fleet) restore(backup string, volumeLost bool) {
	ctx, replaced := f.t.Context(), ""
	o := sqlite.RestoreOptions{Epoch: uuid.NewString(), At: f.clock.Now()}
	if volumeLost {
		o.Access = []revocation.Record{testkit.Must(f.leader().Store.RevocationRecord(ctx))}
	} else {
		replaced = f.backUp()
	}
	f.stop(volumeLost)
	f.dir = f.t.TempDir()
	path := filepath.Join(f.dir, sqlite.FileName)
	testkit.NoError(f.t, os.WriteFile(path, testkit.Must(os.ReadFile(backup)), 0o600))
	testkit.Must(sqlite.PrepareRestore(ctx, path, replaced, o))
	f.loadDatabase()
}

// loadDatabase gives stopped replicas a new database, with the store in dir.
func (f *fleet) loadDatabase() {
	if f.url != "" {
		ctx, path := f.t.Context(), filepath.Join(f.dir, sqlite.FileName)
		f.url = pgtest.URL(f.t)
		testkit.NoError(f.t, postgres.Exclusive(ctx, f.url, func(to *postgres.Transfer) error { return to.Load(ctx, path, nil) }))
	}
}

// enrol adds a running host.
func (f *fleet) enrol(name string) *machine {
	m := &machine{Host: wiretest.NewHost(name), running: true, version: "0.13.0"}
	testkit.NoError(f.t, f.leader().Enrol(m.Host, name))
	f.hosts = append(f.hosts, m)
	return m
}

func watchAction(m *machine, after time.Duration) admin.WatchAction {
	return admin.WatchAction{HostAction: admin.HostAction{Action: byAnn, Key: m.Pub()}, Watch: relay.Watch{AfterSeconds: int64(after.Seconds())}}
}

// watch sets a host's mark, or removes it if after is 0.
func (f *fleet) watch(m *machine, after time.Duration) *machine {
	testkit.Must(f.last().SetWatch(f.t.Context(), watchAction(m, after)))
	return m
}

func (r *rig) pullAs(m *machine) {
	r.T.Helper()
	_, err := relaytest.Pull(r.T.Context(), r.Relay, relaytest.Caller(m.Host), relay.PullQuery{Version: m.version})
	testkit.Succeeds(r.T, "the pull of "+m.Name, err)
}

func (r *rig) rotateHost(m *machine) {
	next := wiretest.NewHost(m.Name)
	testkit.Must(r.Relay.Rotate(r.T.Context(), wire.MakeRotation(m.Key, next.Key, m.Name, next.Enc.Public(), r.Now())))
	m.Host = next
}

// beat lets 30 seconds pass. Every process then writes its heartbeat and checks its health.
func (f *fleet) beat() {
	f.clock.Advance(relay.HeartbeatInterval)
	for _, r := range f.nodes {
		testkit.NoError(f.t, r.Relay.WriteHeartbeat(f.t.Context()))
	}
	f.check()
}

func (f *fleet) check() {
	for _, r := range f.nodes {
		service.CheckHealth(f.t.Context(), r.Local)
	}
}

// run lets time pass, in which the running hosts pull from each process in turn.
func (f *fleet) run(d time.Duration) {
	f.t.Helper()
	for tick := range int(d / relay.HeartbeatInterval) {
		for i, m := range f.hosts {
			if m.running {
				f.nodes[(tick+i)%len(f.nodes)].pullAs(m)
			}
		}
		f.beat()
	}
}

// takeAlerts removes all stored alerts, and returns those that are about the given condition or kind.
func (f *fleet) takeAlerts(about string) (list []store.Alert) {
	r := f.leader()
	all := testkit.Must(store.View(f.t.Context(), r.Store, func(v store.Reader) ([]store.Alert, error) { return v.Alerts(1000) }))
	if len(all) > 0 {
		r.dropAlerts()
	}
	return slices.DeleteFunc(all, func(a store.Alert) bool { return !strings.Contains(a.Kind+" "+a.Subject, about) })
}

// wantAlerts compares the result of takeAlerts with a part of the text of each.
func (f *fleet) wantAlerts(about, when string, parts ...string) {
	f.t.Helper()
	got := f.takeAlerts(about)
	if !slices.EqualFunc(got, parts, func(a store.Alert, part string) bool { return strings.Contains(a.Text, part) }) {
		f.t.Errorf("%s: got the alerts %+v; want %q", when, got, parts)
	}
}

// conditionText returns the text of an active condition, or "".
func (r *rig) conditionText(id string) string {
	for _, c := range testkit.Must(r.Status(r.T.Context())).Conditions {
		if c.ID == id {
			return c.Text
		}
	}
	return ""
}

// hostNames returns the names of the hosts that match a filter.
func (r *rig) hostNames(filter admin.EnrolmentFilter) string {
	return strings.Join(r.hostsWith("hosts", filter).readAll(r.T, 100, func(int) {}), " ")
}

// clockedDatabase replaces the time that PostgreSQL reports. Replicas renew their entries and the lease on the
// system's clock, so those last until the test removes them.
type clockedDatabase struct {
	*postgres.Store
	clock *testkit.Clock
}

func (s clockedDatabase) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(v store.Reader) error { return fn(clockedReader{v, s.clock}) })
}

func (s clockedDatabase) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(clockedTx{tx, clockedReader{tx, s.clock}}) })
}

type clockedReader struct {
	store.Reader
	clock *testkit.Clock
}

func (r clockedReader) Now() (time.Time, error) { return r.clock.Now(), nil }

func (r clockedReader) Lease() (store.Lease, error) {
	lease, err := r.Reader.Lease()
	lease.Expires = r.clock.Now().Add(time.Second)
	return lease, err
}

func (r clockedReader) Entries(kind, after string, limit int) ([]store.Entry, error) {
	list, err := r.Reader.Entries(kind, after, limit)
	if kind == store.EntryReplica {
		list = slices.Clone(list)
		for i := range list {
			list[i].Expires = r.clock.Now().Add(time.Second)
		}
	}
	return list, err
}

type clockedTx struct {
	store.Tx
	reader clockedReader
}

func (tx clockedTx) Now() (time.Time, error)     { return tx.reader.Now() }
func (tx clockedTx) Lease() (store.Lease, error) { return tx.reader.Lease() }

func (tx clockedTx) Entries(kind, after string, limit int) ([]store.Entry, error) {
	return tx.reader.Entries(kind, after, limit)
}

var errUnreachable = errors.New("connection refused")
