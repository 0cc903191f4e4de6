package jobs

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newOverdueRig returns a runner whose jobs backup, drill and sweep are overdue.
func newOverdueRig(t *testing.T) *rig {
	var list []Job
	for _, name := range []string{"backup", "drill", "sweep"} {
		list = append(list, Job{Name: name, Cron: "@daily", Do: func(context.Context, *Task) (string, error) { return "", nil }})
	}
	r := newRig(t, list...)
	r.restart(3 * day)
	r.requestRun("backup", "a restore")
	return r
}

func (r *rig) postponeBackup() time.Duration {
	return testkit.Must(r.Postpone(r.t.Context(), 10*time.Minute, "backup", "drill"))
}

func TestPostponedJobsWaitOnlyOnce(t *testing.T) {
	for name, c := range map[string]struct{ away, left time.Duration }{
		"restart":        {time.Minute, 5 * time.Minute},
		"clock set back": {-day, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOverdueRig(t)
			testkit.Equal(t, "delay", r.postponeBackup(), 10*time.Minute)
			r.advance(4*time.Minute, time.Minute)
			testkit.Equal(t, "another job", r.outcomes("sweep"), "ok")

			r.requestRun("backup", "an upload failed")
			r.restart(c.away)
			testkit.Equal(t, "delay after a restart", r.postponeBackup(), c.left)
			testkit.Equal(t, "next drill", r.stateOf("drill").Next, r.now().Add(c.left))
			r.advance(c.left-time.Minute, time.Minute)
			testkit.Equal(t, "early runs", r.outcomes("backup")+r.outcomes("drill"), "")
			r.advance(time.Minute, time.Minute)
			testkit.Equal(t, "backups", r.outcomes("backup"), "ok")
			testkit.Equal(t, "drills", r.outcomes("drill"), "ok")
			testkit.Equal(t, "delay without a request", r.postponeBackup(), 0)
		})
	}
}

func TestOperatorsRunReplacesAPostponedOne(t *testing.T) {
	r := newOverdueRig(t)
	r.postponeBackup()
	testkit.Equal(t, "outcome", r.started(Request{Job: "backup", By: "test"}).Outcome, "ok")
	r.advance(20*time.Minute, time.Minute)
	testkit.Equal(t, "backups", r.outcomes("backup"), "ok")
}

func TestSchedulerStartsNoJobThatWaits(t *testing.T) {
	var waits atomic.Bool
	waits.Store(true)
	r := newRig(t, Job{Name: "backup", Waits: waits.Load, Do: func(context.Context, *Task) (string, error) { return "", nil }})
	r.requestRun("backup", "a restore")
	r.advance(10*time.Minute, time.Minute)
	testkit.Equal(t, "while it waits", r.outcomes("backup"), "")
	waits.Store(false)
	r.advance(time.Minute, time.Minute)
	testkit.Equal(t, "afterwards", r.outcomes("backup"), "ok")
}
