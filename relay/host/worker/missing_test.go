package worker

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// inspect returns the host's status, after checking that doctor agrees with its warnings.
func (r *rig) inspect() host.Status {
	r.t.Helper()
	o := host.Options{Home: r.Home, Now: r.clock.Now, WorkerLocks: func() ([]host.WorkerLock, error) { return Locks(r.Home) }}
	h := testkit.Must(host.Open(r.t.Context(), o))
	s := testkit.Must(h.View().Status(r.t.Context()))
	other := testkit.Must(h.Agent("lead").Status(r.t.Context()))
	testkit.Equal(r.t, "another mailbox's problems", len(other.MissingWorkers)+len(other.DeadLeases), 0)
	s.Warnings = s.Warnings[len(other.Warnings):] // those about the whole host
	testkit.NoError(r.t, h.Close())
	var warnings []string
	for _, c := range host.Doctor(r.t.Context(), o).Checks {
		if c.Name == "workers" && c.Level == host.LevelWarn {
			warnings = append(warnings, c.Text+"; "+c.Fix)
		}
	}
	testkit.EqualSlices(r.t, "doctor's warnings", warnings, s.Warnings)
	return s
}

// expectWaiting checks the number of tasks that lack a worker, and of those that a dead worker has leased.
func (r *rig) expectWaiting(when string, withoutWorker, leased int64) {
	r.t.Helper()
	s := r.inspect()
	var got [2]int64
	for _, m := range s.MissingWorkers {
		got[0] += m.Tasks
	}
	for _, l := range s.DeadLeases {
		got[1] += l.Tasks
	}
	testkit.Equal(r.t, when+": tasks without a worker, and with a dead one's lease", got, [2]int64{withoutWorker, leased})
}

// runIdle starts and stops a worker that gets no task.
func (r *rig) runIdle() {
	stop := r.start()
	r.awaitLog("ready", 1)
	stop()
}

func (r *rig) ack(id string) { testkit.Must(r.agent.Ack(r.t.Context(), id, "", "")) }

func TestOpenTasksWarnOnlyAfterAWorkerHasGone(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	id := r.send(host.Draft{})
	testkit.Must(r.agent.Next(t.Context(), host.NextQuery{}))
	r.advance(time.Hour)
	r.expectWaiting("with only an agent", 0, 0)
	r.ack(id)
	r.runIdle()
	r.expectWaiting("without tasks", 0, 0)
	id = r.send(host.Draft{})
	testkit.EqualSlices(t, "warnings", r.inspect().Warnings, []string{"the mailbox worker has 1 open task and no worker; start its worker again; " +
		"if that is retired, ack the mail that agentmbx inbox worker lists, or run agentmbx mailbox remove worker --move-to owner"})
	testkit.Must(r.agent.Next(t.Context(), host.NextQuery{}))
	r.expectWaiting("while an agent has the task", 0, 0)
	testkit.Must(r.agent.Postpone(t.Context(), id, time.Hour))
	r.expectWaiting("before a retry", 1, 0)
	r.ack(id)
	r.expectWaiting("after the ack", 0, 0)
}

func TestOnlyTasksNeedAWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	r.runIdle()
	parent := r.send(host.Draft{})
	r.ack(parent)
	for _, kind := range []string{"message", "task", "request", "reply", "status", "alert"} {
		for _, d := range []host.Draft{{}, {NeedsReply: true}, {ReplyTo: parent}, {ReplyTo: parent, NeedsReply: true}} {
			d.Kind = kind
			id := r.send(d)
			testkit.Equal(t, fmt.Sprintf("a warning for %+v", d), len(r.inspect().Warnings) > 0, r.state(id).IsTask())
			r.ack(id)
		}
	}
}

func TestBusyWorkerIsNotMissingBesideADeadOne(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease)
	r.send(host.Draft{})
	r.send(host.Draft{})
	stop := r.start()
	r.awaitLog("running", 1)
	r.leaveLockFile()
	r.expectWaiting("while it is busy", 0, 0)
	stop()
	r.expectWaiting("after its stop", 2, 0)
}

// leaveLockFile leaves what a worker does if it is killed, and returns the path.
func (r *rig) leaveLockFile() string {
	path := lockName{workerLocks, r.Mailbox, "DEAD"}.pathIn(r.Home)
	testkit.NoError(r.t, os.WriteFile(path, nil, 0o600))
	return path
}

// Such a worker neither marks its mailbox nor signs its leases.
func TestWorkerOfAnEarlierVersionIsKnownByItsLockFile(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	r.send(host.Draft{})
	r.send(host.Draft{})
	lock := testkit.Must(tryLock(r.leaveLockFile()))
	testkit.Must(r.agent.Next(t.Context(), host.NextQuery{Lease: time.Minute}))
	r.expectWaiting("while it runs", 0, 0)
	testkit.NoError(t, lock.Close())
	r.advance(time.Minute)
	r.expectWaiting("after its death", 2, 0)
}

func TestRemovalOfAMailboxForgetsItsWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	r.runIdle()
	r.leaveLockFile()
	r.send(host.Draft{})
	testkit.Must(r.host.RemoveMailbox(t.Context(), "worker", "owner"))
	r.advance(time.Second)
	testkit.NoError(t, r.host.AddMailbox(t.Context(), "worker", nil))
	r.send(host.Draft{})
	r.expectWaiting("in the new mailbox", 0, 0)
	testkit.NoError(t, r.agent.MarkServed(t.Context()))
	r.expectWaiting("after its own worker", 1, 0)
}

func TestDeadWorkersLeaseIsReportedUntilItEndsOrIsTakenOver(t *testing.T) {
	t.Parallel()
	r := newRig(t, "")
	first, second := r.send(host.Draft{}), r.send(host.Draft{})
	for _, lease := range []time.Duration{time.Hour, time.Minute} {
		testkit.Must(r.agent.Next(t.Context(), host.NextQuery{Lease: lease, Worker: "DEAD"}))
	}
	r.expectWaiting("after the death", 2, 2)
	next := r.inspect().DeadLeases[0]
	testkit.Equal(t, "the next", fmt.Sprint(next.NextID, next.NextAt), fmt.Sprint(second, r.state(second).LeasedUntil))
	testkit.NoError(t, r.agent.SetLease(t.Context(), first, time.Hour))
	r.expectWaiting("after an agent has taken one over", 1, 1)
	r.advance(time.Minute)
	r.expectWaiting("after the other lease", 1, 0)
}

func TestRenewedLeaseStillNamesItsWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease)
	id := r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	r.advance(24 * time.Hour) // as in sleep
	testkit.WaitUntil(t, "the renewal", func() bool { return !r.state(id).LeasedUntil.IsZero() })
	r.expectWaiting("after sleep", 0, 0)
	testkit.NoError(t, os.Remove(lockName{workerLocks, r.Mailbox, r.status.lockID()}.pathIn(r.Home)))
	r.expectWaiting("without its lock", 1, 1)
}

func TestWorkerThatStartsOnAFullDiskMarksItsMailboxLater(t *testing.T) {
	t.Parallel()
	r := newRig(t, "echo done")
	var ready atomic.Bool
	open := r.Open
	r.Ready = func() { ready.Store(true) }
	r.Open = func(ctx context.Context, fn func(host.Agent) error) error {
		if !ready.Load() {
			return syscall.ENOSPC
		}
		return open(ctx, fn)
	}
	stop := r.start()
	testkit.Equal(t, "reply", r.replyTo(r.send(host.Draft{})).Body, "done\n")
	stop()
	testkit.Equal(t, "warnings", strings.Count(r.log.String(), "cannot record that the mailbox has a worker"), 1)
	r.send(host.Draft{})
	r.expectWaiting("after its stop", 1, 0)
}
