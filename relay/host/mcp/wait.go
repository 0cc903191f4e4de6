package mcp

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
)

type waitArgs struct {
	Thread  string       `json:"thread,omitempty" jsonschema:"take only mail in the thread of this ID"`
	Timeout waitSeconds  `json:"timeout_seconds,omitempty" jsonschema:"how long to wait; more than 45 counts as 45"`
	Lease   leaseSeconds `json:"lease_seconds,omitempty" jsonschema:"how long other workers skip the message; allow for all your work on it"`
	sizeArg
}

type waitResult struct {
	Message    *message `json:"message,omitempty"`
	TimedOut   bool     `json:"timed_out"`
	Unfinished []string `json:"unfinished,omitempty" jsonschema:"messages that your earlier waits took, and that are still open"`
	Note       string   `json:"note,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
}

var errDaemonStopped = errors.New("the daemon is not running, so no mail moves between hosts: ask your user to run agentmbx daemon")

// maxUnfinished is how many unfinished messages a result lists.
const maxUnfinished = 3

func (s *server) wait(ctx context.Context, a host.Agent, in waitArgs) (r waitResult, err error) {
	m, daemon, errNext := s.next(ctx, a, in)
	r.TimedOut = errors.Is(errNext, host.ErrNoMail)
	unanswerable := errors.Is(errNext, host.ErrUnanswerable)
	if errNext != nil && !r.TimedOut && !unanswerable {
		return r, errNext
	}
	unfinished, err := s.handed.unfinished(context.WithoutCancel(ctx), a, in.Thread)
	if errNext == nil {
		s.handed.add(m) // even after an error, so that the next wait names it
	}
	if err != nil {
		return r, err
	}
	var notes []string
	if r.Unfinished = unfinished[:min(len(unfinished), maxUnfinished)]; len(r.Unfinished) > 0 {
		notes = append(notes, "an earlier mbx_wait took "+r.Unfinished[0]+", which is still open: if you did not see it, get it with mbx_read")
	}
	switch {
	case errNext == nil:
		if m.Kind == "status" && m.ReplyTo != "" && !m.NeedsReply {
			notes = append(notes, "this is a progress note, not the answer: ack it, and wait again")
		}
		shown, err := inFull(host.SentMessage{Message: m}, partArgs{}, in.Size)
		return waitResult{Message: &shown, Unfinished: r.Unfinished, Note: strings.Join(notes, "; ")}, err
	case unanswerable && len(notes) == 0:
		return r, errNext
	case unanswerable:
		return r, fmt.Errorf("%s; apart from that, %w", notes[0], errNext)
	case !daemon.Runs:
		return r, fmt.Errorf("%s, and %w", strings.Join(append(notes, "no mail has arrived"), "; "), errDaemonStopped)
	case len(notes) > 0:
		r.Note = notes[0]
	default:
		r.Note, err = a.ExplainNoMail(ctx, in.Thread)
	}
	r.Warnings = shortWarnings(append(daemon.MailProblems(), s.questions.warnings()...))
	return r, err
}

// next waits for a message. If none arrives, it also returns the daemon's status.
func (s *server) next(ctx context.Context, a host.Agent, in waitArgs) (m host.Message, daemon host.DaemonStatus, err error) {
	if in.Thread != "" {
		if err := s.questions.await(ctx, a, in.Thread); err != nil {
			return m, daemon, err
		}
	}
	seconds := min(time.Duration(in.Timeout), maxWait/time.Second)
	w := &host.Wait{Timeout: max(seconds*time.Second, time.Nanosecond), Idle: func(status host.DaemonStatus) error {
		daemon = status
		if status.Missing { // a host without peers gets all its mail without a daemon
			return host.ErrNoMail
		}
		return nil
	}}
	m, err = a.Next(ctx, host.NextQuery{Thread: in.Thread, Client: s.questions.client, Lease: time.Duration(in.Lease) * time.Second, Wait: w})
	return m, daemon, err
}
