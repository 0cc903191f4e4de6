package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file has what `send --join` does differently with a job link.

const (
	defaultJobTimeout = "1h"

	// jobExitTime is added to a job's timeout to give its deadline. It lets the job stop its task and leave.
	jobExitTime = minSendWait + jobStopTimeout + jobLeaveTimeout

	// A job asks for the reply to its request after pauses that double from the first to the longest.
	firstJobPoll   = 20 * time.Millisecond
	longestJobPoll = time.Second

	// unknownLinkWait is how long a job waits for a link that the relay does not know. After a restore,
	// the daemon of the link's host offers it again within that time.
	unknownLinkWait = 2 * time.Minute
)

func (j *job) usesJobLink() bool { return j.link.Host.Jobs > 0 }

// applyJobLinkRules checks the flags, and gives the job a timeout if it has none.
func (j *job) applyJobLinkRules() (err error) {
	switch {
	case j.cmd.Flags().Changed("name"):
		return errkind.Usage(errors.New("a job link generates the names of its jobs: omit --name"))
	case j.wait.timeout > wire.MaxJobLife:
		return errkind.Usage(fmt.Errorf("--timeout is %s: with a job link, the limit is 24h", j.wait.timeoutText))
	case j.wait.timeout == 0:
		j.wait.timeoutText = defaultJobTimeout
		j.wait.timeout, err = time.ParseDuration(defaultJobTimeout)
	}
	j.wait.timeout = min(j.wait.timeout, wire.MaxJobLife-jobExitTime) // after its deadline, a job cannot stop its task
	return err
}

// joinAsJob waits for a free slot, and until the link's host has accepted this job.
func (j *job) joinAsJob(ctx context.Context, h *host.Host) error {
	began := time.Now()
	join, err := h.JoinAsJob(j.link, began.Add(j.wait.timeout+jobExitTime))
	if err != nil {
		return err
	}
	var pending error // why the job has no slot, or nil
	lastKnown, shown := began, map[string]bool{}
	for pause := firstJobPoll; ; pause = min(2*pause, longestJobPoll) {
		left := j.wait.timeout - time.Since(began)
		confirmed, err := joinWhenAdmitted(ctx, j.Streams, h, join.Advance, joinWait{timeout: &left, forRelay: true})
		if !errors.Is(err, host.ErrLinkUnknown) {
			lastKnown = time.Now()
		}
		mayEnd := errors.Is(err, host.ErrLinkBusy) || errors.Is(err, host.ErrLinkUnknown)
		if confirmed || ctx.Err() != nil || time.Since(lastKnown) > unknownLinkWait {
			return err
		}
		if err != nil && !mayEnd {
			return err
		}
		if pending != nil && err == nil { // it has just got a slot, so the reply is near
			pause = firstJobPoll
		}
		pending = err
		if notice := j.describeJobWait(pending); time.Since(began) >= cmdutil.NoticeDelay && !shown[notice] {
			shown[notice] = true
			fmt.Fprintln(j.Err, "waiting for "+notice)
		}
		if time.Since(began) >= j.wait.timeout {
			return j.explainJobTimeout(pending)
		}
		if err := backoff.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (j *job) describeJobWait(pending error) string {
	switch name := j.link.Host.Name; {
	case errors.Is(pending, host.ErrLinkBusy):
		return fmt.Sprintf("a free slot: the link admits %d at once", j.link.Host.Jobs)
	case pending != nil:
		return name + " to offer the link, which the relay does not know"
	default:
		return name + " to accept this job"
	}
}

func (j *job) explainJobTimeout(pending error) error {
	switch {
	case errors.Is(pending, host.ErrLinkBusy):
		return fmt.Errorf("no slot of the link was free within %s: check that the daemon of %s is running, and see agentmbx pair --list there",
			j.wait.timeoutText, j.link.Host.Name)
	case pending != nil:
		return pending
	}
	return host.ErrNoMail
}

// adviseOnInvite returns the next step after the relay has refused the link's invite.
func (j *job) adviseOnInvite() string {
	name := j.link.Host.Name
	if j.usesJobLink() {
		return fmt.Sprintf("ask the relay's operator for a new invite for jobs, run agentmbx pair --jobs %d --invite INVITE on %s for a new link, and put that in %s",
			j.link.Host.Jobs, name, config.EnvLink)
	}
	return fmt.Sprintf("ask the relay's operator for a new invite, run agentmbx pair --group --invite INVITE on %s for a new link, and put that in %s",
		name, config.EnvLink)
}
