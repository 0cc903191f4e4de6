package jobs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var ctx = context.Background()

// Jobs with an interval run by the monotonic clock, whatever the wall clock does.
func TestIntervals(t *testing.T) {
	t.Parallel()
	beat, sweep := &worker{}, &worker{}
	r := newRig(t,
		Job{Name: "beat", Every: 30 * time.Second, Do: beat.do},
		Job{Name: "sweep", Every: 10 * time.Minute, AtStart: true, Do: sweep.do},
		Job{Name: "by hand", Do: beat.do})
	beat.r, sweep.r = r, r
	r.poll()
	testkit.Equal(t, "at the start", fmt.Sprint(len(beat.at), len(sweep.at)), "0 1")
	testkit.Equal(t, "next", r.stateOf("sweep").Next, t0.Add(10*time.Minute))
	testkit.Equal(t, "next run of an unscheduled job", r.stateOf("by hand").Next.IsZero(), true)
	r.advance(10*time.Minute, pollEvery)
	testkit.Equal(t, "after ten minutes", fmt.Sprint(len(beat.at), len(sweep.at)), "20 2")
	for i, by := range []time.Duration{40 * day, -80 * day} {
		r.wall.Advance(by)
		r.poll()
		testkit.Equal(t, "a jump starts nothing", fmt.Sprint(len(beat.at), len(sweep.at)), fmt.Sprint(20*(i+1), i+2))
		r.advance(10*time.Minute, pollEvery)
		testkit.Equal(t, "and stops nothing", fmt.Sprint(len(beat.at), len(sweep.at)), fmt.Sprint(20*(i+2), i+3))
	}
	r.mono.Advance(time.Hour) // a late poll
	r.poll()
	r.poll()
	testkit.Equal(t, "missed intervals are not caught up", fmt.Sprint(len(beat.at), len(sweep.at)), "61 5")
	testkit.Equal(t, "schedules", r.stateOf("beat").Schedule+", "+r.stateOf("sweep").Schedule+", "+r.stateOf("by hand").Schedule, "every 30s, every 10m, ")
}

// Run polls at once, then every few seconds, until its context is cancelled.
func TestRunPollsUntilCancelled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var beats, sweeps, stopped atomic.Int64
		r := newRig(t)
		count := func(n *atomic.Int64, err error) func(context.Context, *Task) (string, error) {
			return func(context.Context, *Task) (string, error) { n.Add(1); return "", err }
		}
		run, err := New(Options{Store: r.store, Jobs: []Job{
			{Name: "beat", Every: 30 * time.Second, Do: count(&beats, nil)},
			{Name: "sweep", Every: 10 * time.Minute, AtStart: true, Do: count(&sweeps, errors.New("the disk is slow"))},
			{Name: "long", Every: time.Hour, AtStart: true, Timeout: day, Do: func(ctx context.Context, _ *Task) (string, error) {
				<-ctx.Done()
				stopped.Add(1)
				return "", ctx.Err()
			}},
		}})
		testkit.Succeeds(t, "new", err)
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan error)
		go func() { ended <- run.Run(ctx) }()
		synctest.Sleep(time.Second) // synctest's fake clock; the store's writer may need some time to pass
		testkit.Equal(t, "at once", fmt.Sprint(beats.Load(), sweeps.Load()), "0 1")
		synctest.Sleep(30 * time.Minute) // synctest's fake clock
		testkit.Equal(t, "after half an hour", fmt.Sprint(beats.Load(), sweeps.Load()), "60 4")
		cancel()
		testkit.Succeeds(t, "run", <-ended)
		testkit.Equal(t, "the running job was cancelled and awaited", stopped.Load(), 1)
		runs, err := run.Runs(t.Context(), "long", 0, 10)
		testkit.Succeeds(t, "runs", err)
		testkit.Equal(t, "its row", brief(&runs[0]), `schedule failed "the relay stopped"`)
		_, err = run.Start(t.Context(), Request{Job: "beat", By: "op"})
		testkit.ErrorIs(t, "a start after the stop", err, ErrStopped)
	})
}

func TestTwoOfOneJobNeverRun(t *testing.T) {
	t.Parallel()
	g := newGate()
	r := newRig(t, Job{Name: "backup", Cron: "17 3 * * *", Do: g.do}, Job{Name: "sweep", Every: 10 * time.Minute, Do: g.do})
	byHand, err := r.Start(ctx, Request{Job: "backup", By: "op"})
	testkit.Succeeds(t, "start", err)
	<-g.began
	_, err = r.Start(ctx, Request{Job: "backup", By: "another"})
	testkit.ErrorIs(t, "a second request", err, store.ErrRunning)
	r.wall.Advance(day) // the backup is now due
	r.startDueJobs(ctx)
	testkit.Equal(t, "rows while it runs", len(r.list("backup")), 1)
	testkit.Equal(t, "running", brief(r.stateOf("backup").Running), `op  ""`)
	_, err = r.Start(ctx, Request{Job: "no such", By: "op"})
	testkit.ErrorIs(t, "an unknown job", err, ErrNoJob)
	r.mono.Advance(10 * time.Minute)
	r.startDueJobs(ctx) // the other job still starts
	<-g.began
	_, err = r.Start(ctx, Request{Job: "sweep", By: "op"})
	testkit.ErrorIs(t, "a request during a scheduled run", err, store.ErrRunning)
	g.free <- nil
	g.free <- nil
	run := r.awaitEnd(byHand.ID)
	testkit.Equal(t, "its end", brief(&run), `op ok "through"`)
	r.runs.Wait()

	// Concurrent requests never produce overlapping runs.
	var in, let, refused atomic.Int64
	r = newRig(t, Job{Name: "job", Do: func(context.Context, *Task) (string, error) {
		defer in.Add(-1)
		if in.Add(1) != 1 {
			return "", errors.New("two at once")
		}
		runtime.Gosched()
		return "", nil
	}})
	var all sync.WaitGroup
	for n := range 8 {
		all.Go(func() {
			for range 20 {
				switch _, err := r.Start(ctx, Request{Job: "job", By: fmt.Sprint(n)}); {
				case err == nil:
					let.Add(1)
				case errors.Is(err, store.ErrRunning):
					refused.Add(1)
				default:
					t.Errorf("start: %v", err)
				}
			}
		})
	}
	all.Wait()
	r.runs.Wait()
	testkit.Equal(t, "requests handled", let.Load()+refused.Load(), 160)
	testkit.Equal(t, "rows", int64(len(r.list("job"))), let.Load())
	testkit.Equal(t, "failed", strings.Count(r.outcomes("job"), "failed"), 0)
}

// A panic fails the run, and later runs start normally.
func TestAPanicIsAFailedRun(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	how := func() {}
	r := newRigWith(t, Options{
		Log:  slog.New(slog.NewTextHandler(&log, nil)),
		Jobs: []Job{{Name: "job", Cron: "* * * * *", Do: func(context.Context, *Task) (string, error) { how(); return "fine", nil }}},
	})
	for _, tt := range []struct {
		name string
		how  func()
		want string
	}{
		{"text", func() { panic("no such thing") }, "panic: no such thing"},
		{"an error of the runtime", func() { _ = []int{}[len(r.dir)] }, "panic: runtime error: index out of range"},
		{"Goexit", runtime.Goexit, "the job exited without a result"},
	} {
		how = tt.how
		run := r.started(Request{Job: "job", By: "op"})
		testkit.Equal(t, tt.name, run.Outcome, store.OutcomeFailed)
		testkit.Contains(t, tt.name, run.Detail, tt.want)
		if strings.Contains(run.Detail, "goroutine") || strings.Contains(run.Detail, ".go:") {
			t.Errorf("%s: got %q; want no stack in it", tt.name, run.Detail)
		}
	}
	testkit.Contains(t, "the log has the stack", log.String(), "runner_test.go")
	how = func() { panic("by schedule") }
	r.advance(time.Hour, time.Minute)
	testkit.Equal(t, "tried again", r.outcomes("job"), "failed failed failed failed")
	how = func() {}
	r.advance(2*time.Hour, time.Minute)
	testkit.Contains(t, "the job can run again", r.outcomes("job"), "failed ok ok ok")
}

// Another process's unfinished run is shown as crashed, and does not block a new run.
func TestAnotherHolderTakesOver(t *testing.T) {
	t.Parallel()
	g := newGate()
	r := newRig(t, Job{Name: "backup", Cron: "17 3 * * *", Do: g.do}, Job{Name: "drill", Do: g.do})
	var orphaned int64
	testkit.Succeeds(t, "a run of another process", r.store.Update(ctx, func(tx store.Tx) (err error) {
		if _, err = tx.StartRun(store.Run{Job: "drill", AskedBy: "op", Holder: "another", StartedAt: t0}); err != nil {
			return err
		}
		orphaned, err = tx.StartRun(store.Run{Job: "backup", AskedBy: "op", Holder: "another", StartedAt: t0})
		return err
	}))
	run, err := r.Find(ctx, orphaned)
	testkit.Succeeds(t, "find", err)
	testkit.Equal(t, "shown", brief(&run), `op crashed "the process exited before the job finished"`)
	testkit.Equal(t, "last", brief(r.stateOf("backup").Last), brief(&run))
	testkit.Equal(t, "running", brief(r.stateOf("backup").Running), "none")
	next, err := r.Start(ctx, Request{Job: "backup", By: "op"})
	testkit.Succeeds(t, "start", err)
	<-g.began
	g.free <- nil
	r.awaitEnd(next.ID)
	testkit.Equal(t, "rows", r.outcomes("backup"), "crashed ok")
	r.poll()
	var row store.Run
	testkit.Succeeds(t, "view", r.store.View(ctx, func(rd store.Reader) (err error) { row, err = rd.LastRun("drill", store.OutcomeCrashed); return err }))
	testkit.Equal(t, "the scheduler records the other crashed run", row.AskedBy, "op")
}

// Want makes a job due at the next poll, until a run that started after it succeeds.
func TestWant(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	r.poll()
	r.requestRun("backup", "a restore")
	testkit.Equal(t, "shown", r.stateOf("backup").Wanted, "a restore")
	testkit.Equal(t, "next", r.stateOf("backup").Next, t0)
	r.poll()
	testkit.Equal(t, "ran", w.times(), "27T12:00")
	testkit.Equal(t, "cleared", r.stateOf("backup").Wanted, "")
	r.poll()
	testkit.Equal(t, "once", w.times(), "")

	w.fail = errors.New("no room")
	r.requestRun("backup", "another")
	r.advance(4*time.Hour, time.Minute)
	testkit.Equal(t, "retried with backoff", w.times(), "27T12:01 27T12:06 27T12:21 27T13:21 27T14:21 27T15:21")
	r.restart(time.Minute)
	r.poll()
	testkit.Equal(t, "after a restart too", w.times(), "")
	r.requestRun("backup", "a newer wish")
	r.poll()
	testkit.Equal(t, "a newer request skips the backoff", w.times(), "27T16:01")
	w.fail = nil
	r.started(Request{Job: "backup", By: "op"})
	testkit.Equal(t, "a manual run clears the request", r.stateOf("backup").Wanted, "")

	testkit.Succeeds(t, "foreign words", r.store.Update(ctx, func(tx store.Tx) error { return tx.SetState("job-wanted:backup", []byte(`"?"`)) }))
	w.times()
	r.poll()
	testkit.Equal(t, "ran", w.times(), "27T16:01")
	testkit.Equal(t, "cleared", r.stateOf("backup").Wanted, "")
}

func TestRequestDuringARunAppliesToTheNext(t *testing.T) {
	t.Parallel()
	for name, job := range map[string]Job{"with a lease": {Name: "job"}, "short": {Name: "job", Every: time.Minute}} {
		g := newGate()
		job.Do = g.do
		r := newRig(t, job)
		r.requestRun("job", "first")
		r.startDueJobs(ctx)
		<-g.began
		r.requestRun("job", "second")
		g.free <- nil
		r.runs.Wait()
		testkit.Equal(t, name+": still wanted", r.stateOf("job").Wanted, "second")
		r.startDueJobs(ctx)
		<-g.began
		g.free <- nil
		r.runs.Wait()
		testkit.Equal(t, name+": granted", r.stateOf("job").Wanted, "")
	}
}

// A frequent job keeps one row and costs one commit per run. Other jobs keep their last 200 rows.
func TestRowsThatAreKept(t *testing.T) {
	t.Parallel()
	var commits atomic.Int64
	do := func(context.Context, *Task) (string, error) { return "", nil }
	f := &flaky{beforeUpdate: func() error { commits.Add(1); return nil }, afterCommit: func() error { return nil }}
	r := newRigWith(t, Options{Store: f, Jobs: []Job{{Name: "short", Every: time.Minute, Do: do}, {Name: "long", Every: 5 * time.Minute, Do: do}}})
	r.poll()
	testkit.Equal(t, "commits at first", commits.Load(), 0)
	r.advance(4*time.Minute, 5*time.Second)
	testkit.Equal(t, "commits of four short runs", commits.Load(), 4)
	testkit.Equal(t, "rows", r.outcomes("short"), "ok")
	r.advance(20*time.Hour, time.Minute)
	testkit.Equal(t, "rows of the frequent job", len(r.list("short")), 1)
	testkit.Equal(t, "rows of the infrequent job", len(r.list("long")), 200)
	last := r.stateOf("short").Last
	testkit.Equal(t, "the last run", last.StartedAt, t0.Add(20*time.Hour+4*time.Minute))
}

// A job runs even if its row cannot be written, because the sweep is what frees disk space.
// The row is written once there is space.
func TestAFullStoreStopsNoRun(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	f := &flaky{afterCommit: func() error { return nil }, beforeUpdate: func() error {
		if full.Load() {
			return fmt.Errorf("start: %w", store.ErrFull)
		}
		return nil
	}}
	w := &worker{}
	r := newRigWith(t, Options{Store: f, Jobs: []Job{{Name: "sweep", Every: 10 * time.Minute, AtStart: true, Do: w.do}}})
	w.r = r
	full.Store(true)
	r.poll()
	testkit.Equal(t, "ran", w.times(), "27T12:00")
	testkit.Equal(t, "rows", len(r.list("sweep")), 0)
	r.advance(9*time.Minute, time.Minute)
	testkit.Equal(t, "not again before its time", w.times(), "")
	run := r.started(Request{Job: "sweep", By: "op"})
	testkit.Equal(t, "a request runs too", brief(&run), `op ok "done"`)
	testkit.Equal(t, "with a temporary ID", run.ID < 0, true)
	full.Store(false)
	r.startDueJobs(ctx)
	testkit.Equal(t, "rows once there is space", r.outcomes("sweep"), "ok ok")
	found, err := r.Find(ctx, run.ID)
	testkit.Succeeds(t, "find under the first id", err)
	testkit.Equal(t, "its id now", found.ID > 0, true)
}

// If the commit of a run's start or end has an unknown outcome, the run still has exactly
// one row and the job can run again.
func TestUnknownOutcomes(t *testing.T) {
	t.Parallel()
	for _, at := range []int64{1, 2} {
		for _, request := range []bool{false, true} {
			var n atomic.Int64
			f := &flaky{beforeUpdate: func() error { return nil }, afterCommit: func() error {
				if n.Add(1) == at {
					return store.ErrUnknownOutcome
				}
				return nil
			}}
			w := &worker{}
			r := newRigWith(t, Options{Store: f, Jobs: []Job{{Name: "job", Every: time.Hour, AtStart: !request, Do: w.do}}})
			w.r = r
			name := fmt.Sprintf("commit %d, on request %v", at, request)
			if request {
				_, err := r.Start(ctx, Request{Job: "job", By: "op"})
				if at == 1 {
					testkit.ErrorIs(t, name, err, store.ErrUnknownOutcome)
				}
			} else {
				r.startDueJobs(ctx)
			}
			r.runs.Wait()
			r.poll()
			want := "ok"
			if request && at == 1 {
				want = "" // it never ran, and the next run finishes its row
			}
			testkit.Equal(t, name, r.outcomes("job"), want)
			r.started(Request{Job: "job", By: "op"})
			if want == "" {
				want = "failed"
			}
			testkit.Equal(t, name+": the next", r.outcomes("job"), want+" ok")
		}
	}
}

func TestATask(t *testing.T) {
	t.Parallel()
	steps := make(chan struct{})
	bad := errors.New("refused")
	r := newRigWith(t, Options{
		Code: func(err error) string {
			if errors.Is(err, bad) {
				return "REFUSED"
			}
			return ""
		},
		Jobs: []Job{{Name: "job", Do: func(_ context.Context, task *Task) (string, error) {
			var n int
			if err := json.Unmarshal(task.Args, &n); err != nil {
				return "", err
			}
			for i := range n {
				task.Progress("copy", int64(i+1), int64(n))
				<-steps
			}
			task.Result = map[string]any{"n": n, "confirm": task.Confirm, "by": task.AskedBy, "id": task.ID, "at": task.Started}
			if n == 0 {
				return "x", fmt.Errorf("none: %w", bad)
			}
			return "all\ncopied", nil
		}}},
	})
	asked, cancel := context.WithCancel(ctx)
	run, err := r.Start(asked, Request{Job: "job", By: "op", Args: json.RawMessage("2"), Confirm: true})
	testkit.Succeeds(t, "start", err)
	cancel() // the run outlives the request's context
	testkit.Equal(t, "begun", fmt.Sprint(run.Outcome, run.ID > 0, run.StartedAt.Equal(t0)), "true true")
	for done := range int64(2) {
		want := Progress{Stage: "copy", Done: done + 1, Total: 2}
		r.awaitRun(run.ID, fmt.Sprint("the progress is ", want), func(run Run) bool { return run.Progress != nil && *run.Progress == want })
		steps <- struct{}{}
	}
	run = r.awaitEnd(run.ID)
	testkit.Equal(t, "end", brief(&run), `op ok "all; copied"`)
	testkit.Equal(t, "result", string(run.Result), fmt.Sprintf(`{"at":"2026-03-27T12:00:00Z","by":"op","confirm":true,"id":%d,"n":2}`, run.ID))

	failed := r.started(Request{Job: "job", By: "op", Args: json.RawMessage("0")})
	testkit.Equal(t, "failed", brief(&failed)+failed.Code, `op failed "none: refused"REFUSED`)
	testkit.Equal(t, "a failed run may have a result", strings.Contains(string(failed.Result), `"n":0`), true)

	_, err = r.Find(ctx, 1_000_000)
	testkit.ErrorIs(t, "find an unknown run", err, ErrNoRun)
	_, err = r.Runs(ctx, "no such", 0, 10)
	testkit.ErrorIs(t, "runs of an unknown job", err, ErrNoJob)

	// Only maxFinishedRuns results are kept in memory.
	for range maxFinishedRuns {
		r.started(Request{Job: "job", By: "op", Args: json.RawMessage("0")})
	}
	found, err := r.Find(ctx, run.ID)
	testkit.Succeeds(t, "find an old run", err)
	testkit.Equal(t, "an old run", brief(&found)+string(found.Result), `op ok "all; copied"`)
	testkit.Equal(t, "remembered", len(r.localRuns), maxFinishedRuns)
}

func TestTimeoutsAndStops(t *testing.T) {
	t.Parallel()
	g := newGate()
	r := newRig(t, Job{Name: "hasty", Timeout: time.Millisecond, Do: g.do}, Job{Name: "patient", Do: g.do})
	run := r.started(Request{Job: "hasty", By: "op"})
	testkit.Equal(t, "too long", brief(&run), `op failed "timed out after 1ms"`)
	<-g.began
	run, err := r.Start(ctx, Request{Job: "patient", By: "op"})
	testkit.Succeeds(t, "start", err)
	<-g.began
	testkit.Succeeds(t, "close", r.Close())
	run, err = r.Find(ctx, run.ID)
	testkit.Succeeds(t, "find", err)
	testkit.Equal(t, "stopped", brief(&run), `op failed "the relay stopped"`)
	testkit.Equal(t, "its row", r.outcomes("patient"), "failed")
	r.startDueJobs(ctx) // starts nothing after Close
	testkit.Succeeds(t, "close again", r.Close())
}

func TestDetailsAreBounded(t *testing.T) {
	t.Parallel()
	for _, s := range []string{"", "short", "a\n\nb\r\nc\x00d", strings.Repeat("é", 3000), "x" + strings.Repeat("é", 3000), "bad \xff bytes"} {
		got := truncateDetail(s)
		if len(got) > maxDetail || !utf8.ValidString(got) || strings.ContainsAny(got, "\n\r\x00") {
			t.Errorf("%.20q: got %.40q of %d bytes; want one valid line of at most %d", s, got, len(got), maxDetail)
		}
	}
	testkit.Equal(t, "lines", truncateDetail("a\n\nb\r\nc"), "a; b; c")
	testkit.Equal(t, "a short one", truncateDetail("short"), "short")
}

// States reads only a few rows per job.
func TestStatesAreWholeAndFast(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	testkit.Equal(t, "of a new store", fmt.Sprintf("%+v", r.stateOf("backup")), fmt.Sprintf("%+v", State{Name: "backup", Schedule: "17 3 * * *", Next: time.Date(2026, 3, 28, 3, 17, 0, 0, time.UTC)}))
	r.started(Request{Job: "backup", By: "op"})
	w.fail = errors.New("no room")
	r.started(Request{Job: "backup", By: "op"})
	s := r.stateOf("backup")
	testkit.Equal(t, "last", brief(s.Last), `op failed "no room"`)
	testkit.Equal(t, "last success", brief(s.LastOK), `op ok "done"`)
	reads := 0
	testkit.Succeeds(t, "view", r.store.View(ctx, func(rd store.Reader) error {
		_, err := r.readRows(&counting{rd, &reads}, "backup")
		return err
	}))
	testkit.Equal(t, "reads for a job", reads, 5)
	b, err := json.Marshal(s)
	testkit.Succeeds(t, "marshal", err)
	testkit.Contains(t, "JSON", string(b), `"next":"2026-03-28T03:17:00Z"`)
}

// counting counts the reads of a Reader, and rejects list queries.
type counting struct {
	store.Reader
	n *int
}

func (c *counting) Runs(string, int64, int) ([]store.Run, error) { return nil, errors.New("a list") }

func (c *counting) LastRun(job, outcome string) (store.Run, error) {
	*c.n++
	return c.Reader.LastRun(job, outcome)
}

func (c *counting) State(name string) ([]byte, error) { *c.n++; return c.Reader.State(name) }

func TestShutdownDuringACheckLogsNothing(t *testing.T) {
	var logged bytes.Buffer
	r := newRigWith(t, Options{Log: slog.New(slog.NewTextHandler(&logged, nil))})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 32 { // View picks at random between a free reader and the cancellation
		r.startDueJobs(ctx)
	}
	if logged.Len() > 0 {
		t.Errorf("got %q; want no log lines", &logged)
	}
}
