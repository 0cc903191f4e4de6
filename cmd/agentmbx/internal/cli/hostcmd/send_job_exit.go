package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	jobStopTimeout     = 10 * time.Second // for the outcome of a stop
	jobLeaveTimeout    = 30 * time.Second // covers a restart of the relay
	jobWithdrawTimeout = 10 * time.Second
	jobLeavePause      = time.Second

	// jobWithdrawReserve is the part of signalGrace that a job with a deadline keeps for leaving without
	// a notice. Otherwise a job that is cancelled during maintenance would keep its slot.
	jobWithdrawReserve = 2500 * time.Millisecond
)

// jobExit cleans up after a job. Its failures are warnings, because the job already has its result.
type jobExit struct {
	cmdutil.Streams
	host       *host.Host
	introducer string
	hasTask    bool // the message has left, and has no reply

	hasDeadline bool // it has used a job link, so the relay and the introducer remove it by themselves
}

// stopTask stops the job's task, because the job will not receive its reply. It waits for the outcome
// until ctx ends. Without an outcome, it queues the request for leave to send.
func (x jobExit) stopTask(ctx, exitCtx context.Context, id string) {
	view := x.host.View()
	if ctx.Err() == nil {
		tasks, err := view.StopTasks(ctx, []string{id}, host.Wait{Timeout: jobStopTimeout, Sync: true})
		isUnconfirmed := func(task host.TaskStop) bool { return task.Err != nil }
		if err == nil && !slices.ContainsFunc(tasks, isUnconfirmed) {
			for _, task := range tasks {
				fmt.Fprintln(x.Err, cmdutil.Printable("the task: "+describeStop(task)))
			}
			return
		}
	}
	if err := view.QueueStop(exitCtx, []string{id}); err != nil {
		x.Advise("warning: cannot stop the task: " + display.OneLine(err))
		return
	}
	fmt.Fprintln(x.Err, "stopping the task")
}

// leave leaves, and prints what remains to do if that fails. It stops repeating its notice when retryCtx
// ends. jobErr is the job's result.
func (x jobExit) leave(ctx, retryCtx context.Context, jobErr error) {
	if !x.host.HasTriedToEnrol() {
		return
	}
	introducer, errPeer := findPeer(context.WithoutCancel(ctx), x.host, x.introducer)
	hasAsked := introducer.Name != "" || errPeer != nil
	d, err := x.leaveWithRetries(ctx, retryCtx)
	if errors.Is(err, host.ErrCannotNotify) && ctx.Err() == nil {
		d, err = x.withdrawRequest(ctx, err)
	}
	isEnrolled := d.Relay != "" && d.Enrolment != host.EnrolmentEnded && d.Enrolment != host.EnrolmentDenied
	if x.hasDeadline {
		x.reportDeparture(d, err, isEnrolled, hasAsked)
		return
	}
	isWithdrawn := introducer.Pending && !isEnrolled // the relay drops the request of a host that has left
	lacksNotice := slices.Contains(d.NotNotified, x.introducer) && !isWithdrawn
	if err == nil && lacksNotice {
		err = errors.New(x.introducer + " was not notified")
	}
	name := x.host.Name()
	remove := fmt.Sprintf("run this on %s: agentmbx peers remove %s --keep-links", x.introducer, name)
	switch {
	case err != nil && hasAsked:
		problem := "could not leave"
		if x.hasTask {
			problem += ", and its task may still run"
		}
		fmt.Fprintf(x.Err, "warning: %s %s: %s\n", name, problem, cmdutil.Printable(display.OneLine(err)))
		fmt.Fprintln(x.Err, "to remove it, "+remove)
	case err != nil, isEnrolled:
		fmt.Fprintf(x.Err, "warning: %s may still be enrolled: the relay's operator can run agentmbx relay admin hosts revoke %s --reason left\n",
			name, x.host.Key().Fingerprint())
		if mayHaveAsked := !hasAsked && !errors.Is(jobErr, host.ErrLinkRefused); mayHaveAsked { // the relay's response may be lost
			fmt.Fprintln(x.Err, "if it becomes a member, "+remove)
		}
	case hasAsked:
		fmt.Fprintln(x.Err, name+" has left")
	}
}

// reportDeparture prints the result of leaving for a job with a deadline, which leaves nothing to do by hand.
func (x jobExit) reportDeparture(d host.Departure, err error, isEnrolled, wasPaired bool) {
	name := x.host.Name()
	lacksNotice := err != nil || len(d.NotNotified) > 0
	if x.hasTask && lacksNotice {
		fmt.Fprintf(x.Err, "warning: %s could not notify %s, so its task may still run\n", name, x.introducer)
	}
	if err == nil && isEnrolled {
		err = errors.New(cmp.Or(d.Problem, "the relay has not ended its enrolment"))
	}
	switch {
	case err != nil:
		fmt.Fprintf(x.Err, "warning: %s could not leave, and is removed after its deadline: %s\n", name, cmdutil.Printable(display.OneLine(err)))
	case wasPaired:
		fmt.Fprintln(x.Err, name+" has left")
	}
}

// leaveWithRetries repeats an attempt to leave that the relay has failed, for up to jobLeaveTimeout.
func (x jobExit) leaveWithRetries(ctx, retryCtx context.Context) (d host.Departure, err error) {
	ctx, cancel := context.WithTimeout(ctx, jobLeaveTimeout)
	defer cancel()
	retryCtx, endRetries := context.WithTimeout(retryCtx, jobLeaveTimeout)
	defer endRetries()
	for {
		d, err = x.host.Leave(ctx, false)
		mayRecover := errors.Is(err, host.ErrCannotNotify) && !errors.Is(err, host.ErrNotEnrolled)
		if !mayRecover || backoff.Sleep(retryCtx, jobLeavePause) != nil {
			break
		}
	}
	for err == nil && d.Enrolment == host.EnrolmentFailed && backoff.Sleep(ctx, jobLeavePause) == nil {
		if again, err := x.host.Leave(ctx, false); err == nil { // only the first result lists the peers
			d.Enrolment = again.Enrolment
		}
	}
	return d, err
}

// withdrawRequest leaves without a notice if the introducer has not accepted this host yet. That works
// in maintenance mode, and makes the relay drop the request. For a member, it returns notifyErr. A job
// with a deadline always leaves, because the relay reports that to the introducer.
func (x jobExit) withdrawRequest(ctx context.Context, notifyErr error) (host.Departure, error) {
	ctx, cancel := context.WithTimeout(ctx, jobWithdrawTimeout)
	defer cancel()
	introducer, err := findPeer(ctx, x.host, x.introducer)
	mayLeave := introducer.Pending || x.hasDeadline
	if err != nil || !mayLeave {
		return host.Departure{}, errors.Join(notifyErr, err)
	}
	return x.host.Leave(ctx, true)
}
