package jobs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Options.Ended is called once for each run, including those that a crash interrupted.
func TestEndedIsCalled(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var notified []string
	g := newGate()
	r := newRigWith(t, Options{
		Ended: func(r Run) { mu.Lock(); defer mu.Unlock(); notified = append(notified, r.Job+" "+r.Outcome) },
		Jobs: []Job{
			{Name: "good", Do: func(context.Context, *Task) (string, error) { return "", nil }},
			{Name: "bad", Do: func(context.Context, *Task) (string, error) { return "", errors.New("no") }},
			{Name: "cut", Do: g.do},
		},
	})
	for _, job := range []string{"good", "bad"} {
		run, err := r.Start(ctx, Request{Job: job, By: "op"})
		testkit.Succeeds(t, "start", err)
		r.awaitEnd(run.ID)
	}
	testkit.Equal(t, "ends", fmt.Sprint(notified), "[good ok bad failed]")
	testkit.Succeeds(t, "a run that a crash leaves", r.store.Update(ctx, func(tx store.Tx) error {
		_, err := tx.StartRun(store.Run{Job: "cut", AskedBy: "op", Holder: "another process", StartedAt: t0})
		return err
	}))
	r.boot()
	r.startDueJobs(ctx)
	r.startDueJobs(ctx)
	mu.Lock()
	defer mu.Unlock()
	testkit.Equal(t, "after the crash", fmt.Sprint(notified), "[good ok bad failed cut crashed]")
}

// The end of a run is committed before the runner releases the job. In between, the state of
// the job must not show a last run without an outcome.
func TestStateRightAfterTheCommit(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{nil, errors.New("no")} {
		var last *Run
		f := &flaky{beforeUpdate: func() error { return nil }}
		r := newRigWith(t, Options{Store: f, Jobs: []Job{{Name: "backup", Do: func(context.Context, *Task) (string, error) { return "taken", failure }}}})
		f.afterCommit = func() error {
			states, err := r.States(ctx)
			if err == nil {
				last = states[0].Last
			}
			return err
		}
		run := r.started(Request{Job: "backup", By: "op"})
		testkit.Equal(t, "the last run", brief(last), brief(&run))
	}
}
