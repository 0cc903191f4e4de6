// Package admintest runs a relay and its admin service in the process of a test.
package admintest

import (
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Start is the time at which a clock from [NewClock] starts.
var Start = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// NewClock returns a fake clock that shows [Start].
func NewClock() *testkit.Clock { return testkit.NewClock(Start) }

// NewKey returns a new key for a relay or a host.
func NewKey() wire.PrivateKey { return testkit.Must(wire.GenerateKey()) }

// Options configures [New]. The zero value gives a relay that any host may enrol in, with
// a new SQLite store, the system's clock and no scheduled backups.
type Options struct {
	Clock *testkit.Clock  // nil means the system's clock
	Key   wire.PrivateKey // zero means a new key
	Store service.Store   // nil means a new SQLite store; any other must have Key
	// Relay changes the options of the relay. It may be nil.
	Relay func(*relay.Options)
	// Admin changes the options of the admin service, in order.
	Admin []func(*service.Options)
}

// Rig is a relay and its admin service. It runs no jobs until the test asks for them.
type Rig struct {
	// Local may be replaced, to restart the service. The end of the test closes the last one.
	*service.Local
	T      testing.TB
	Clock  *testkit.Clock // nil with the system's clock
	Key    wire.PrivateKey
	Dir    string // the store's folder, which has the backup folder in it
	Store  service.Store
	SQLite *sqlite.Store // Store, or nil if that is of another type
	Relay  *relay.Control
}

// New returns a rig that ends with the test.
func New(t testing.TB, o Options) *Rig {
	t.Helper()
	r := &Rig{T: t, Clock: o.Clock, Key: o.Key, Store: o.Store}
	if r.Key.IsZero() {
		r.Key = NewKey()
	}
	if r.Store == nil {
		r.Store = OpenSQLite(t, sqlite.Options{Key: r.Key.Public(), Now: r.Now, Free: smallDisk})
	}
	if st, ok := r.Store.(*sqlite.Store); ok {
		r.SQLite, r.Dir = st, st.Dir()
	} else {
		r.Dir = t.TempDir()
	}
	r.Relay = r.NewRelay(o.Relay)

	options := service.Options{
		Relay: r.Relay, Store: r.Store, Key: r.Key, Version: "test", Now: r.Now,
		FolderTimeout: time.Minute, // a busy machine must not look like a share that hangs
		Backups: &backup.Folder{
			Dir: filepath.Join(r.Dir, "backups"), StoreDir: r.Dir, Key: r.Key.Public(), Keep: 2, Version: "test",
			Log: slog.New(slog.DiscardHandler), Now: r.Now,
		},
	}
	for _, change := range o.Admin {
		change(&options)
	}
	var err error
	r.Local, err = service.New(options)
	testkit.Succeeds(t, "create the admin service", err)
	t.Cleanup(func() { testkit.Succeeds(t, "close the admin service", r.Close()) })
	return r
}

// WithSchedules schedules a daily backup and a weekly drill.
func WithSchedules(o *service.Options) {
	o.BackupSchedule, o.DrillSchedule = "17 3 * * *", "43 4 * * 0"
}

// NewRelay starts another relay on the rig's store. change may be nil.
func (r *Rig) NewRelay(change func(*relay.Options)) *relay.Control {
	r.T.Helper()
	o := relay.Options{Store: r.Store, Key: r.Key, Version: "test", Limits: relay.DefaultLimits(), Authority: authority.HostKey{}, Now: r.Now}
	if change != nil {
		change(&o)
	}
	started, err := relay.New(r.T.Context(), o)
	testkit.Succeeds(r.T, "start the relay", err)
	return started
}

// Now returns the time on the rig's clock.
func (r *Rig) Now() time.Time {
	if r.Clock == nil {
		return time.Now()
	}
	return r.Clock.Now()
}

// RunJob runs a job with the given arguments, which may be nil, and waits for its end.
func (r *Rig) RunJob(job string, args any) jobs.Run {
	r.T.Helper()
	request := jobs.Request{Job: job, By: "test", Args: testkit.Must(json.Marshal(args))}
	run, err := r.StartJob(r.T.Context(), request)
	testkit.Succeeds(r.T, "start the job "+job, err)
	return r.AwaitRun(run)
}

// MustRunJob is like RunJob, and ends the test unless the job succeeds.
func (r *Rig) MustRunJob(job string, args any) jobs.Run {
	r.T.Helper()
	run := r.RunJob(job, args)
	if run.Outcome != "ok" {
		r.T.Fatalf("got %+v; want it to succeed", run)
	}
	return run
}

// AwaitRun waits for the end of a run.
func (r *Rig) AwaitRun(run jobs.Run) jobs.Run {
	r.T.Helper()
	testkit.WaitUntil(r.T, "the job "+run.Job+" ends", func() bool {
		if run.Outcome == "" {
			var err error
			run, err = r.Run(r.T.Context(), run.ID)
			testkit.Succeeds(r.T, "read the run", err)
		}
		return run.Outcome != ""
	})
	return run
}

// RunScheduler runs [service.Local.RunJobs] in the background, until stop is called or the test ends.
func (r *Rig) RunScheduler() (stop func()) {
	ctx, cancel := context.WithCancel(r.T.Context())
	local, ended := r.Local, make(chan error, 1)
	go func() { ended <- local.RunJobs(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			r.T.Errorf("run the jobs: %v", err)
		}
	})
	r.T.Cleanup(stop)
	return stop
}
