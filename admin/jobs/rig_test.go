package jobs

//test:package race

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// t0 is when each test starts. The tests use a real store, advance both clocks by hand and
// poll explicitly, so nothing sleeps.
var t0 = time.Date(2026, 3, 27, 12, 0, 0, 0, time.UTC) // a Friday, two days before summer time begins in Europe

const day = 24 * time.Hour

// rig is a runner with its store and clocks.
type rig struct {
	t     testing.TB
	dir   string
	key   wire.PublicKey
	zone  *time.Location
	wall  testkit.Clock
	mono  testkit.Clock // the monotonic clock, which shows t0 at a boot
	store *sqlite.Store
	o     Options
	*Runner
}

// smallDevice reports a tiny disk, so that the store writes no reserve file.
func smallDevice(string) (free, size int64, err error) { return 1 << 30, 1 << 20, nil }

func newRig(t testing.TB, list ...Job) *rig { return newRigWith(t, Options{Jobs: list}) }

func newRigWith(t testing.TB, o Options) *rig {
	t.Helper()
	key, err := wire.GenerateKey()
	testkit.Succeeds(t, "key", err)
	r := &rig{t: t, dir: t.TempDir(), key: key.Public(), zone: time.UTC, o: o}
	r.wall.Set(t0)
	r.openStore()
	if w, ok := o.Store.(wrapper); ok {
		w.wrap(r.store)
	}
	r.boot()
	t.Cleanup(func() {
		testkit.Succeeds(t, "close the runner", r.Close())
		testkit.Succeeds(t, "close the store", r.store.Close())
	})
	return r
}

func (r *rig) now() time.Time { return r.wall.Now().In(r.zone) }

// sinceBoot reads the monotonic clock.
func (r *rig) sinceBoot() time.Duration { return r.mono.Now().Sub(t0) }

func (r *rig) openStore() {
	r.t.Helper()
	st, err := testdb.Open(context.Background(), sqlite.Options{Dir: r.dir, Key: r.key, Now: r.now, Free: smallDevice})
	testkit.Succeeds(r.t, "open the store", err)
	r.store = st
}

// boot creates a runner and resets the monotonic clock, as a start of the relay does.
func (r *rig) boot() {
	r.t.Helper()
	r.mono.Set(t0)
	o := r.o
	if o.Store == nil {
		o.Store = r.store
	}
	o.Now, o.Since = r.now, r.sinceBoot
	var err error
	r.Runner, err = New(o)
	testkit.Succeeds(r.t, "make a runner", err)
}

// restart stops the runner and starts a new one after away has passed.
func (r *rig) restart(away time.Duration) {
	r.t.Helper()
	testkit.Succeeds(r.t, "close", r.Close())
	r.wall.Advance(away)
	r.boot()
}

// advance moves both clocks forward by the duration by, polling after every step.
func (r *rig) advance(by, step time.Duration) {
	for range by / step {
		r.wall.Advance(step)
		r.mono.Advance(step)
		r.poll()
	}
}

// poll starts the jobs that are due and waits for them.
func (r *rig) poll() {
	r.startDueJobs(context.Background())
	r.runs.Wait()
}

func (r *rig) stateOf(job string) State {
	r.t.Helper()
	list, err := r.States(context.Background())
	testkit.Succeeds(r.t, "states", err)
	for _, s := range list {
		if s.Name == job {
			return s
		}
	}
	r.t.Fatalf("states: got %+v; want %s among them", list, job)
	return State{}
}

func (r *rig) list(job string) []Run {
	r.t.Helper()
	runs, err := r.Runs(context.Background(), job, 0, 1000)
	testkit.Succeeds(r.t, "runs", err)
	return runs
}

// outcomes returns the outcomes of a job's runs, oldest first.
func (r *rig) outcomes(job string) string {
	r.t.Helper()
	var s []string
	for _, run := range r.list(job) {
		s = append([]string{run.Outcome}, s...)
	}
	return strings.Join(s, " ")
}

// started runs a job on request and waits for it.
func (r *rig) started(q Request) Run {
	r.t.Helper()
	run, err := r.Start(context.Background(), q)
	testkit.Succeeds(r.t, "start "+q.Job, err)
	return r.awaitEnd(run.ID)
}

// awaitEnd returns a run once it has ended.
func (r *rig) awaitEnd(id int64) Run {
	r.t.Helper()
	return r.awaitRun(id, "the run ends", func(run Run) bool { return run.Outcome != "" })
}

// awaitRun returns a run once it satisfies done.
func (r *rig) awaitRun(id int64, what string, done func(Run) bool) (run Run) {
	r.t.Helper()
	testkit.WaitUntil(r.t, what, func() bool {
		var err error
		run, err = r.Find(context.Background(), id)
		testkit.Succeeds(r.t, "find the run", err)
		return done(run)
	})
	return run
}

func (r *rig) requestRun(job, why string) {
	r.t.Helper()
	testkit.Succeeds(r.t, "want", r.store.Update(context.Background(), func(tx store.Tx) error { return MarkDue(tx, job, why) }))
}

// worker is a job that notes when it ran, and fails on demand.
type worker struct {
	r    *rig
	mu   sync.Mutex
	at   []time.Time
	fail error
}

func (w *worker) do(context.Context, *Task) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.at = append(w.at, w.r.now().UTC())
	return "done", w.fail
}

// times returns the times of the runs since it was last called.
func (w *worker) times() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var s []string
	for _, at := range w.at {
		s = append(s, at.Format("02T15:04"))
	}
	w.at = nil
	return strings.Join(s, " ")
}

// daily returns a rig with one job that runs daily at 03:17.
func daily(t testing.TB) (*rig, *worker) {
	t.Helper()
	w := &worker{}
	w.r = newRig(t, Job{Name: "backup", Cron: "17 3 * * *", Do: w.do})
	return w.r, w
}

// gate is a job that runs until it receives from free.
type gate struct {
	began chan *Task
	free  chan error
}

func newGate() *gate { return &gate{make(chan *Task, 100), make(chan error, 100)} }

func (g *gate) do(ctx context.Context, t *Task) (string, error) {
	g.began <- t
	select {
	case err := <-g.free:
		return "through", err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// A wrapper in Options.Store gets the rig's store before the runner starts.
type wrapper interface{ wrap(store.Store) }

// flaky is a store that fails on demand.
type flaky struct {
	store.Store
	beforeUpdate func() error // called before Update; an error fails it
	afterCommit  func() error // called after the commit; an error hides its success
}

func (f *flaky) wrap(st store.Store) { f.Store = st }

func (f *flaky) Update(ctx context.Context, fn func(store.Tx) error) error {
	if err := f.beforeUpdate(); err != nil {
		return err
	}
	if err := f.Store.Update(ctx, fn); err != nil {
		return err
	}
	return f.afterCommit()
}

func brief(r *Run) string {
	if r == nil {
		return "none"
	}
	return fmt.Sprintf("%s %s %q", r.AskedBy, r.Outcome, r.Detail)
}
