package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rig is an admin service with a real store and a fake clock.
type rig struct {
	*admin.Local
	t     *testing.T
	now   atomic.Int64
	relay *relay.Relay
	store *sqlite.Store
	dir   string
	refs  map[string]relay.ItemRef // the items that put has queued, by ID
}

func newRig(t *testing.T, change ...func(o *admin.Options)) *rig {
	t.Helper()
	r := &rig{t: t, dir: t.TempDir(), refs: map[string]relay.ItemRef{}}
	r.now.Store(time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC).UnixMilli())
	clock := func() time.Time { return time.UnixMilli(r.now.Load()).UTC() }
	key, err := wire.GenerateKey()
	noErrors(t, err)
	free := func(string) (int64, int64, error) { return 40 << 20, 40 << 20, nil }
	if r.store, err = testdb.Open(t.Context(), sqlite.Options{Dir: r.dir, Key: key.Public(), Now: clock, Free: free}); err != nil {
		t.Fatal(err)
	}
	rl, err := relay.New(t.Context(), relay.Options{Store: r.store, Key: key, Version: "test", Limits: relay.DefaultLimits(),
		Authority: authority.HostKey{}, Observers: []relay.Observer{admin.AlertObserver{}}, Now: clock})
	noErrors(t, err)
	r.relay = rl
	log := slog.New(slog.DiscardHandler)
	o := admin.Options{Relay: rl, Store: r.store, Key: key, Version: "test", Now: clock, BackupSchedule: "17 3 * * *", DrillSchedule: "43 4 * * 0",
		Backups: &backup.Folder{Dir: filepath.Join(r.dir, "backups"), StoreDir: r.dir, Key: key.Public(), Keep: 2, Version: "test", Log: log, Now: clock}}
	for _, f := range change {
		f(&o)
	}
	if r.Local, err = admin.NewLocal(o); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(r.Close(), r.store.Check(context.Background()), r.store.Close()); err != nil {
			t.Error(err)
		}
	})
	return r
}

func withoutSchedules(o *admin.Options) { o.BackupSchedule, o.DrillSchedule = "", "" }

// run starts a job and waits for it to finish.
func (r *rig) run(job string, args any) jobs.Run {
	r.t.Helper()
	b, err := json.Marshal(args)
	noErrors(r.t, err)
	run, err := r.StartJob(r.t.Context(), jobs.Request{Job: job, By: "test", Args: b})
	noErrors(r.t, err)
	return r.await(run)
}

func (r *rig) mustRun(job string, args any) jobs.Run {
	r.t.Helper()
	run := r.run(job, args)
	if run.Outcome != "ok" {
		r.t.Fatalf("got %+v; want it to succeed", run)
	}
	return run
}

// await waits for the end of a run.
func (r *rig) await(run jobs.Run) jobs.Run {
	r.t.Helper()
	var err error
	for tick := time.NewTicker(5 * time.Millisecond); run.Outcome == ""; <-tick.C {
		if run, err = r.Run(r.t.Context(), run.ID); err != nil {
			r.t.Fatal(err)
		}
	}
	return run
}

// logged lists the relay log, newest first.
func (r *rig) logged(op string) []admin.LogEntry {
	r.t.Helper()
	list, err := r.Log(r.t.Context(), admin.LogFilter{Op: op, Limit: 100})
	noErrors(r.t, err)
	return list
}

func waitUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	tick, timeout := time.NewTicker(20*time.Millisecond), time.After(5*time.Minute)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-timeout:
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// noErrors ends the test if any of errs is not nil.
func noErrors(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
