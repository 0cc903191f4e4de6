// Package relaytest runs a relay on a real store in the process of a test. It is
// the one rig of the tests under relay/. A package's own rig embeds it and adds
// what only that package needs.
package relaytest

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// T0 is the time at which a rig's clock starts.
var T0 = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// Config is what a test may change. A change takes effect at the next start.
type Config struct {
	// Options are the relay's. OpenStore sets Options.Store. For another store,
	// set it yourself and call only StartRelay.
	relay.Options
	// Wrap, if not nil, wraps the store that the relay uses.
	Wrap func(store.Store) store.Store

	// These are the sqlite.Options Dir, Now, SeqNow and Free.
	Dir      string
	StoreNow func() time.Time
	SeqNow   func() int64
	Free     func(dir string) (free, size int64, err error)
}

// Rig is a relay with its store and clock.
type Rig struct {
	Config
	Clock *testkit.Clock
	Store *sqlite.Store // nil if the test supplies Options.Store
	Relay *relay.Control

	t      testing.TB
	isOpen bool
}

// New returns a rig that is not yet started, and stops it at the end of the test.
// It has a new key and the default limits, and any host may enrol. Its clock
// moves only when the test moves it, and sequence numbers start at 1.
func New(t testing.TB) *Rig {
	clock := testkit.NewClock(T0)
	r := &Rig{t: t, Clock: clock, Config: Config{
		Options: relay.Options{
			Key:       testkit.Must(wire.GenerateKey()),
			Version:   "test",
			Limits:    relay.DefaultLimits(),
			Authority: authority.HostKey{},
			Now:       clock.Now,
		},
		Dir:      t.TempDir(),
		StoreNow: clock.Now,
		SeqNow:   func() int64 { return 0 },
	}}
	t.Cleanup(r.Stop)
	return r
}

// UseRealTime makes the relay, the store and the sequence numbers follow the
// system's clock, as in production.
func (c *Config) UseRealTime() { c.Now, c.StoreNow, c.SeqNow = time.Now, time.Now, nil }

// Start opens the store and starts a relay on it.
func (r *Rig) Start() {
	r.t.Helper()
	r.OpenStore()
	r.StartRelay()
}

// OpenStore opens the SQLite store in Dir, and creates it if there is none.
func (r *Rig) OpenStore() {
	r.t.Helper()
	st, err := testdb.Open(context.Background(), sqlite.Options{
		Dir: r.Dir, Key: r.Key.Public(), Now: r.StoreNow, SeqNow: r.SeqNow, Free: r.Free,
	})
	testkit.Succeeds(r.t, "open the store", err)
	r.Store, r.Options.Store, r.isOpen = st, st, true
}

// StartRelay starts a relay on Options.Store.
func (r *Rig) StartRelay() {
	r.t.Helper()
	o := r.Options
	if r.Wrap != nil {
		o.Store = r.Wrap(o.Store)
	}
	var err error
	r.Relay, err = relay.New(context.Background(), o)
	testkit.Succeeds(r.t, "start the relay", err)
}

// Stop checks the consistency of the SQLite store and closes it, if it is open.
func (r *Rig) Stop() {
	r.t.Helper()
	if !r.isOpen {
		return
	}
	r.isOpen = false
	if err := r.Store.Check(context.Background()); err != nil {
		r.t.Errorf("the store is inconsistent: %v", err)
	}
	if err := r.Store.Close(); err != nil {
		r.t.Errorf("close the store: %v", err)
	}
}

// View reads the store directly, bypassing the relay and Wrap.
func (r *Rig) View(fn func(store.Reader) error) {
	r.t.Helper()
	testkit.Succeeds(r.t, "view", r.Options.Store.View(context.Background(), fn))
}

// Epoch returns the store's epoch.
func (r *Rig) Epoch() (epoch string) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		in, err := v.Info()
		epoch = in.Epoch
		return err
	})
	return epoch
}
