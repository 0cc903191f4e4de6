package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// workQueue names the state row that exists while there is work.
const workQueue = "box"

func full(r store.Reader, _ time.Time) (bool, error) {
	_, err := r.State(workQueue)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// A job with a Due function runs at the first poll that finds work. While there is none, it
// writes no rows and causes no commits.
func TestAsNeeded(t *testing.T) {
	t.Parallel()
	var commits atomic.Int64
	f := &flaky{beforeUpdate: func() error { commits.Add(1); return nil }, afterCommit: func() error { return nil }}
	w := &worker{}
	r := newRigWith(t, Options{Store: f, Jobs: []Job{{Name: "empty", Due: full, Do: func(ctx context.Context, task *Task) (string, error) {
		if w.fail == nil {
			if err := f.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(workQueue, nil) }); err != nil {
				return "", err
			}
		}
		return w.do(ctx, task)
	}}}})
	w.r = r
	fill := func() {
		testkit.Succeeds(t, "fill", r.store.Update(ctx, func(tx store.Tx) error { return tx.SetState(workQueue, []byte("1")) }))
	}
	r.advance(time.Hour, pollEvery)
	testkit.Equal(t, "without work", fmt.Sprint(w.times(), len(r.list("empty")), commits.Load()), "0 0")
	testkit.Equal(t, "schedule", r.stateOf("empty").Schedule, "as needed")
	testkit.Equal(t, "next", r.stateOf("empty").Next.IsZero(), true)

	for n := range 3 {
		fill()
		r.advance(time.Minute, pollEvery)
		testkit.Equal(t, "with work", strings.Count(w.times(), "T"), 1)
		testkit.Equal(t, "commits", commits.Load(), int64(n+1))
	}
	testkit.Equal(t, "rows", r.outcomes("empty"), "ok")

	w.fail = errors.New("no room")
	fill()
	r.advance(5*time.Minute, pollEvery)
	testkit.Equal(t, "one that fails is tried each minute", strings.Count(w.times(), "T"), 5)
	w.fail = nil
	r.started(Request{Job: "empty", By: "op"})
	testkit.Equal(t, "on request", w.times(), r.now().UTC().Format("02T15:04"))
	w.fail = errors.New("no room")
	r.started(Request{Job: "empty", By: "op"})
	w.fail = nil
	w.times()
	r.restart(time.Second)
	fill()
	r.poll()
	testkit.Equal(t, "after a failure and a restart", strings.Count(w.times(), "T"), 1)
}

func TestFailingDueBlocksNoOtherJob(t *testing.T) {
	t.Parallel()
	w, other := &worker{}, &worker{}
	bad := errors.New("a row that can't be read")
	r := newRig(t,
		Job{Name: "silent", Due: func(store.Reader, time.Time) (bool, error) { return true, bad }, Do: w.do},
		Job{Name: "backup", AtStart: true, Do: other.do})
	w.r, other.r = r, r
	r.poll()
	testkit.Equal(t, "silent", w.times(), "")
	testkit.Equal(t, "the other", other.times(), "27T12:00")
	testkit.Contains(t, "complaint", r.lastPollError, "check whether job silent is due: a row that can't be read")
	r.requestRun("silent", "a test")
	r.poll()
	testkit.Equal(t, "silent, but wanted", w.times(), "27T12:00")
}

// The writes of Options.Recorded are stored exactly once, together with the end of the run.
func TestRecordedIsInTheTransaction(t *testing.T) {
	t.Parallel()
	bad := errors.New("no room")
	var refuse, hideCommit atomic.Bool
	f := &flaky{beforeUpdate: func() error { return nil }, afterCommit: func() error {
		if hideCommit.Swap(false) {
			return store.ErrUnknownOutcome
		}
		return nil
	}}
	g := newGate()
	r := newRigWith(t, Options{
		Store: f, Jobs: []Job{{Name: "backup", Do: g.do}, {Name: "short", Every: time.Minute, Do: g.do}},
		Recorded: func(tx store.Tx, run Run, err error) error {
			text := fmt.Sprintf("%s %s %v %v", run.Job, run.Outcome, run.ID > 0, err)
			if refuse.Load() {
				return bad
			}
			return tx.AppendLog(run.FinishedAt, "told", []byte(fmt.Sprintf("%q", text)))
		},
	})
	notified := func() (list []string) {
		t.Helper()
		testkit.Succeeds(t, "log", r.store.View(ctx, func(rd store.Reader) error {
			lines, err := rd.Log("told", 0, 100)
			for _, l := range lines {
				list = append(list, strings.Trim(string(l.Receipt), `"`))
			}
			return err
		}))
		return list
	}
	g.free <- nil
	r.started(Request{Job: "backup", By: "op"})
	g.free <- bad
	r.started(Request{Job: "short", By: "op"})
	testkit.Equal(t, "recorded", strings.Join(notified(), ", "), "short failed true no room, backup ok true <nil>")

	refuse.Store(true)
	g.free <- nil
	r.started(Request{Job: "backup", By: "op"})
	testkit.Equal(t, "refused: the end is not recorded", r.outcomes("backup"), "ok ok") // the outcome comes from memory
	testkit.Equal(t, "Recorded's writes are rolled back", len(notified()), 2)
	refuse.Store(false)
	r.poll()
	testkit.Equal(t, "after the retry", len(notified()), 3)

	run, err := r.Start(ctx, Request{Job: "backup", By: "op"})
	testkit.Succeeds(t, "start", err)
	hideCommit.Store(true)
	g.free <- nil
	r.awaitEnd(run.ID)
	r.poll()
	testkit.Equal(t, "an end of unknown outcome is recorded once", len(notified()), 4)

	testkit.Succeeds(t, "a run that a crash leaves", r.store.Update(ctx, func(tx store.Tx) error {
		_, err := tx.StartRun(store.Run{Job: "backup", AskedBy: "op", Holder: "another process", StartedAt: t0})
		return err
	}))
	r.restart(time.Minute)
	r.poll()
	testkit.Equal(t, "of a crash", notified()[0], "backup crashed true the process exited before the job finished")
}

// A crash is still reported if the first attempts to record it fail, even if the job runs
// again in between.
func TestCrashIsReportedOnceRecorded(t *testing.T) {
	t.Parallel()
	var refusals atomic.Int64
	var notified atomic.Int64
	bad := errors.New("the disk does not answer")
	f := &flaky{beforeUpdate: func() error {
		if refusals.Add(-1) >= 0 {
			return bad
		}
		return nil
	}, afterCommit: func() error { return nil }}
	r := newRigWith(t, Options{
		Store: f, Jobs: []Job{{Name: "backup", Do: func(context.Context, *Task) (string, error) { return "", nil }}},
		Recorded: func(_ store.Tx, run Run, err error) error {
			if run.Outcome == store.OutcomeCrashed && errors.Is(err, ErrCrashed) {
				notified.Add(1)
			}
			return nil
		},
	})
	for _, n := range []int64{1, 3} {
		notified.Store(0)
		testkit.Succeeds(t, "a run that a crash leaves", r.store.Update(ctx, func(tx store.Tx) error {
			_, err := tx.StartRun(store.Run{Job: "backup", AskedBy: "op", Holder: fmt.Sprint("another process ", n), StartedAt: r.now()})
			return err
		}))
		r.restart(time.Minute)
		refusals.Store(n)
		for range n {
			r.poll()
			testkit.Contains(t, "complaint", r.lastPollError, "record job runs interrupted by a crash: the disk does not answer")
		}
		r.started(Request{Job: "backup", By: "op"})
		r.poll()
		r.poll()
		testkit.Equal(t, fmt.Sprintf("reported after %d failed writes", n), notified.Load(), 1)
	}
}

// noRuns is a store whose table of runs cannot be read.
type noRuns struct{ store.Store }

type noRunsReader struct{ store.Reader }

func (noRunsReader) Runs(string, int64, int) ([]store.Run, error) { return nil, errors.New("damaged") }

func (s *noRuns) wrap(st store.Store) { s.Store = st }

func (s *noRuns) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(r store.Reader) error { return fn(noRunsReader{r}) })
}

// The alerts job has to run to report such damage.
func TestAsNeededWithUnreadableRuns(t *testing.T) {
	t.Parallel()
	s, w := &noRuns{}, &worker{}
	always := func(store.Reader, time.Time) (bool, error) { return true, nil }
	r := newRigWith(t, Options{Store: s, Jobs: []Job{{Name: "alerts", Due: always, Do: w.do}}})
	w.r = r
	r.poll()
	testkit.Equal(t, "runs", strings.Count(w.times(), "T"), 1)
}
