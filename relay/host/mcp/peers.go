package mcp

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
)

type responseArgs struct {
	Timeout responseSeconds `json:"timeout_seconds,omitempty" jsonschema:"how long to wait for the other host; more than 45 counts as 45"`
}

// wait ends at once if no daemon is running, which must send the request.
func (in responseArgs) wait() host.Wait {
	seconds := min(time.Duration(in.Timeout), maxWait/time.Second)
	return host.Wait{Timeout: seconds * time.Second, Idle: func(daemon host.DaemonStatus) error {
		if !daemon.Runs {
			return errDaemonStopped
		}
		return nil
	}}
}

type mailboxesArgs struct {
	Host string `json:"host" jsonschema:"your own host or a paired one, as listed by mbx_whoami"`
	responseArgs
	sizeArg
}

type mailboxesResult struct {
	Host      string `json:"verified_host"`
	Untrusted struct {
		Mailboxes []host.PeerMailbox `json:"mailboxes"`
	} `json:"untrusted"`
	Omitted int `json:"omitted,omitempty" jsonschema:"the number of further mailboxes: a larger max_bytes may show some"`
}

func peerMailboxes(ctx context.Context, a host.Agent, in mailboxesArgs) (r mailboxesResult, err error) {
	listing, err := a.PeerMailboxes(ctx, in.Host, in.wait())
	if err != nil {
		return r, err
	}
	r.Host, r.Untrusted.Mailboxes = listing.Host, cutList(listing.Mailboxes, in.Size.forContent())
	r.Omitted = listing.Omitted + len(listing.Mailboxes) - len(r.Untrusted.Mailboxes)
	return r, nil
}

type stopArgs struct {
	idArg
	responseArgs
}

type stopResult struct {
	ID      string     `json:"id"`
	Hosts   []hostStop `json:"hosts" jsonschema:"those with a problem come first"`
	Omitted int        `json:"hosts_omitted,omitempty" jsonschema:"the number of further hosts"`
}

type hostStop struct {
	Host    string `json:"host"`
	Outcome string `json:"outcome" jsonschema:"stopped, finished, not-delivered, or unknown if the task may still run"`
	Problem string `json:"problem,omitempty" jsonschema:"why the task may still run, even if it is stopped"`
}

func stopTask(ctx context.Context, a host.Agent, in stopArgs) (r stopResult, err error) {
	tasks, err := a.StopTasks(ctx, []string{in.ID}, in.wait())
	if errors.Is(err, errDaemonStopped) {
		return r, fmt.Errorf("the task may still run on other hosts, because %w", err)
	}
	var unknown, uninterrupted, others []hostStop
	for _, task := range tasks {
		r.ID = task.ID
		stop := hostStop{task.Host, task.Outcome, shorten(task.Problem, maxNotes)}
		switch {
		case task.Outcome == host.OutcomeUnknown:
			unknown = append(unknown, stop)
		case task.Problem != "":
			uninterrupted = append(uninterrupted, stop)
		default:
			others = append(others, stop)
		}
	}
	r.Hosts = cutList(slices.Concat(unknown, uninterrupted, others), resultSize(defaultResultSize).forContent())
	r.Omitted = len(tasks) - len(r.Hosts)
	return r, err
}
