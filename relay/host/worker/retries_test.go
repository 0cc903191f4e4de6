package worker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// awaitStatus returns the status of the only worker once it matches.
func (r *rig) awaitStatus(what string, matches func(Status) bool) (s Status) {
	r.t.Helper()
	testkit.WaitUntil(r.t, what, func() bool {
		list := testkit.Must(List(r.Home, r.clock.Now()))
		if len(list) == 1 {
			s = list[0]
		}
		return len(list) == 1 && matches(s)
	})
	return s
}

func TestFailedTaskIsTriedAgainAfterGrowingDelays(t *testing.T) {
	t.Parallel()
	r := newRig(t, `echo "attempt $MBX_TASK_ATTEMPT"; [ "$MBX_TASK_ATTEMPT" = "$(cat)" ]`)
	r.Retries = 4
	r.start()
	failures := 0
	failFourTimes := func(id string) {
		for _, delay := range []time.Duration{2 * time.Second, 10 * time.Second, 30 * time.Second, 2 * time.Minute} {
			failures++
			r.awaitLog("will retry", failures)
			testkit.Equal(t, "delay", r.state(id).LeasedUntil.Sub(r.clock.Now().Truncate(time.Millisecond)), delay)
			r.advance(delay)
		}
	}
	recovers := r.send(host.Draft{Body: "5"})
	failFourTimes(recovers)
	reply := r.replyTo(recovers)
	testkit.Equal(t, "reply", fmt.Sprint(reply.Failed, " ", reply.Body), "false attempt 5\n")

	hopeless := r.send(host.Draft{})
	failFourTimes(hopeless)
	reply = r.replyTo(hopeless)
	testkit.Equal(t, "reply", fmt.Sprint(reply.Failed, " ", reply.Body), "true The command failed: exit status 1. That was the last of 5 attempts.\nattempt 5\n")
	testkit.Equal(t, "one task causes a pause", strings.Contains(r.log.String(), "paused"), false)
}

//test:slow gate
func TestOutagePausesTheWorkerAndFailsNoTask(t *testing.T) {
	t.Parallel()
	r := newRig(t, `[ -e "$MBX_HOME/go" ]`)
	r.Retries = 12
	var tasks []string
	for range 10 {
		tasks = append(tasks, r.send(host.Draft{}))
	}
	r.start()
	var pauses []time.Duration
	for failures := 2; !slices.Contains(pauses, maxPause); failures++ {
		r.awaitLog("will retry", failures)
		s := r.awaitStatus("a pause", func(s Status) bool { return !s.PausedUntil.IsZero() })
		testkit.Equal(t, "starts", strings.Count(r.log.String(), "task started"), failures)
		testkit.Contains(t, "problem", s.Problems()[0].Text, fmt.Sprintf("paused after %d failures", failures))
		pause := s.PausedUntil.Sub(r.clock.Now())
		pauses = append(pauses, pause)
		if pause < maxPause {
			r.advance(pause)
		}
	}
	testkit.EqualSlices(t, "lengths of the pauses", slices.Compact(slices.Sorted(slices.Values(pauses))),
		[]time.Duration{2 * time.Second, 10 * time.Second, 30 * time.Second, 2 * time.Minute, maxPause})
	r.release()
	r.advance(time.Hour)
	for _, id := range tasks {
		testkit.Equal(t, "failed", r.replyTo(id).Failed, false)
	}
	r.awaitStatus("no failures", func(s Status) bool { return s.Failures == 0 && len(s.Problems()) == 0 })
}

func TestHopelessTasksHardlyDelayOthers(t *testing.T) {
	t.Parallel()
	r := newRig(t, "exit 1")
	r.Retries = 12
	r.send(host.Draft{})
	r.send(host.Draft{})
	r.start()
	for failures := 2; failures < 10; failures++ {
		r.awaitLog("will retry", failures)
		s := r.awaitStatus("a pause", func(s Status) bool { return !s.PausedUntil.IsZero() })
		testkit.Equal(t, "the pause is short", s.PausedUntil.Sub(r.clock.Now()) <= maxPauseAfterRetry, true)
		r.advance(time.Hour)
	}
}

func TestStatusReportsFailuresWithoutRetries(t *testing.T) {
	t.Parallel()
	r := newRig(t, "exit 1")
	r.start()
	for range 3 {
		testkit.Equal(t, "failed", r.replyTo(r.send(host.Draft{})).Failed, true)
	}
	testkit.Contains(t, "problem", testkit.Must(List(r.Home, r.clock.Now()))[0].Problems()[0].Text, "the last 3 commands")
}

func TestPauseEndsInTheStatusOfAWaitingWorker(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"exit 1")
	r.Retries, r.Jobs = 1, 3
	tasks := []string{r.send(host.Draft{}), r.send(host.Draft{})}
	r.start()
	r.awaitLog("running", 2) // the third job is now waiting for a task
	r.release()
	r.awaitLog("will retry", 2)
	r.awaitStatus("a pause", func(s Status) bool { return !s.PausedUntil.IsZero() })
	for _, id := range tasks {
		testkit.Must(r.agent.Ack(t.Context(), id, "", ""))
	}
	r.advance(maxPause)
	testkit.Equal(t, "problems", len(testkit.Must(List(r.Home, r.clock.Now()))[0].Problems()), 0)
}

func TestIdleJobTakesNoTaskDuringAPause(t *testing.T) {
	t.Parallel()
	r := newRig(t, `exit 1`)
	r.Retries, r.Jobs = 1, 4
	r.send(host.Draft{})
	r.send(host.Draft{})
	r.start()
	r.awaitLog("will retry", 2)
	late := r.send(host.Draft{})
	testkit.WaitUntil(t, "the task is given back", func() bool {
		m := testkit.Must(r.agent.Inbox(t.Context(), host.InboxQuery{Limit: 3})).Messages[2]
		return m.ID == late && m.Claims == 0
	})
	testkit.Equal(t, "starts", strings.Count(r.log.String(), "task started"), 2)
}

func TestTaskThatItsCommandHasClosedIsNotTriedAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"exit 1")
	r.Retries = 3
	id := r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	testkit.Must(r.agent.Reply(t.Context(), id, host.Draft{Body: "done"}, true))
	r.release()
	r.awaitLog("already answered", 1)
	testkit.Equal(t, "retries", strings.Count(r.log.String(), "will retry"), 0)
}

func TestWaitingRetryHoldsBackNoOtherMail(t *testing.T) {
	t.Parallel()
	r := newRig(t, "exit 1")
	r.Retries = 1
	r.send(host.Draft{})
	r.start()
	r.awaitLog("will retry", 1)
	r.send(host.Draft{Kind: "alert"})
	r.awaitLog("not a task", 1)
}
