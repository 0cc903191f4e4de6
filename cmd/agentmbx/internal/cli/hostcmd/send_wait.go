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
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const memberList = "the member list of the group that this host is joining"

// minSendWait is the time that a message has to leave, even if the member list has used up --timeout.
// It covers two failed attempts on the LAN, after which the relay is used.
const minSendWait = 30 * time.Second

// awaitMembers completes a join on which the recipients depend, if the command has --wait-sent. The
// time that it takes counts towards --timeout.
func awaitMembers(ctx context.Context, e cmdutil.Streams, h *host.Host, to []string, flags *waitFlags) (timedOut bool, err error) {
	if !flags.untilSent { // an earlier peer can still reply while an introducer is offline
		return false, nil
	}
	wait := flags.start(e, func() (string, error) { return memberList, nil })
	began := time.Now()
	err = h.WaitForMembers(ctx, to, *wait)
	timedOut = errors.Is(err, host.ErrNoMail)
	if err != nil && !timedOut {
		return false, fmt.Errorf("nothing was sent: %w", flags.explain(err, ""))
	}
	flags.deduct(time.Since(began))
	return timedOut, nil
}

// deduct shortens --timeout by the time that was spent before the message is sent.
func (w *waitFlags) deduct(spent time.Duration) {
	w.timeout = max(w.timeout-spent, min(w.timeout, minSendWait)) // zero, for no limit, stays zero
}

// missingListError is the error of a command whose wait for the member list has timed out.
func (w *waitFlags) missingListError() error {
	timeout := w.explain(host.ErrNoMail, memberList+" did not arrive")
	if w.isJob {
		return fmt.Errorf("%w: the introducer's daemon must be running", timeout)
	}
	return noteSandbox(fmt.Errorf("%w: the introducer's daemon must be running; see agentmbx doctor", timeout))
}

// sentWait is a command's wait for a message that it has just sent.
type sentWait struct {
	streams cmdutil.Streams
	host    *host.Host
	agent   host.Agent
	id      string
	flags   *waitFlags
}

// progress describes how far the message has got, and what holds it up.
func (w sentWait) progress(ctx context.Context) (string, error) {
	m, err := w.agent.SentMail(ctx, w.id)
	return describeProgress(m) + describeCauses(m), err
}

// awaitDeparture waits until the message has left this host.
func (w sentWait) awaitDeparture(ctx context.Context) error {
	describe := func() (string, error) {
		progress, err := w.progress(ctx)
		return w.id + " to leave this host: " + progress, err
	}
	waitErr := w.agent.WaitUntilSent(ctx, w.id, *w.flags.start(w.streams, describe))
	switch {
	case waitErr == nil:
		return nil
	case errors.Is(waitErr, host.ErrUndelivered):
		return fmt.Errorf("%s: %w", w.id, waitErr)
	case errors.Is(waitErr, context.Canceled):
		waitErr = errors.New("interrupted before " + w.id + " had left this host")
	}
	progress, err := w.progress(context.WithoutCancel(ctx))
	if !w.flags.isJob {
		progress += "; it stays queued here for a daemon to send"
	}
	waitErr = fmt.Errorf("%w: %s", w.flags.explain(waitErr, w.id+" did not leave this host"), progress)
	return errors.Join(noteSandbox(waitErr), err)
}

// sendToKnownHosts waits until a message that was stored without the member list has left, because
// no daemon may ever run here. It always returns an error, as some recipients may be missing.
func (w sentWait) sendToKnownHosts(ctx context.Context, s host.Sent) error {
	if err := w.awaitDeparture(ctx); err != nil {
		return err
	}
	return fmt.Errorf("%s was %s, but members may be missing: %w", s.ID, destinationText(s, "sent to"), w.flags.missingListError())
}

// awaitReply waits for the reply, and claims it.
func (w sentWait) awaitReply(ctx context.Context) (host.Message, error) {
	a := w.agent
	describe := func() (string, error) {
		progress, errProgress := w.progress(ctx)
		reason, err := a.ExplainNoMail(ctx, w.id)
		if reason != "" {
			progress += "; " + reason
		}
		return "a reply to " + w.id + ": " + progress, cmp.Or(errProgress, err)
	}
	reply, err := a.WaitForReply(ctx, w.id, *w.flags.start(w.streams, describe))
	if errors.Is(err, host.ErrUnanswerable) {
		return reply, fmt.Errorf("%s: %w", w.id, err)
	}
	if err != nil {
		advice, errAdvice := w.adviseOnSilence(context.WithoutCancel(ctx))
		return reply, errors.Join(fmt.Errorf("%w: %s", w.flags.explain(err, "no reply arrived"), advice), errAdvice)
	}
	return reply, nil
}

// printReply acks the reply only after printing it, so that a crash cannot lose it.
func (w sentWait) printReply(ctx context.Context, reply host.Message, format messageFormat) error {
	a := w.agent
	if !reply.NeedsReply {
		reply.LeasedUntil = time.Time{} // the ack below ends the lease
	}
	err := printClaimed(ctx, a, []host.Message{reply}, func() error { return w.print(ctx, reply, format) })
	if err == nil && !reply.NeedsReply {
		_, err = a.Ack(ctx, reply.ID, "", "")
	}
	if w.flags.untilSent && !w.flags.isJob { // a job sends them as it leaves
		w.sendReceipts(ctx)
	}
	if err == nil && reply.Failed && w.flags.isJob { // its home is about to be removed, so the ID would lead nowhere
		return fmt.Errorf("the task failed at %s: see its reply on standard output", reply.From)
	}
	if err == nil && reply.Failed {
		return fmt.Errorf("the task failed at %s: see the reply %s", reply.From, reply.ID)
	}
	return err
}

// print prints a reply. A job must leave after a signal, even if nothing reads its output.
func (w sentWait) print(ctx context.Context, reply host.Message, format messageFormat) error {
	if !w.flags.isJob {
		return format.print(w.streams, reply)
	}
	const grace = 500 * time.Millisecond
	write := func(context.Context) (struct{}, error) { return struct{}{}, format.print(w.streams, reply) }
	_, err := fault.Isolate(ctx, nil, write).Wait(ctx, grace)
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted while printing the reply")
	}
	return err
}

// receiptTimeout limits the attempt to confirm a reply. A daemon or leave repeats it.
const receiptTimeout = 10 * time.Second

// sendReceipts confirms the reply, because no daemon may ever run here. It cannot fail, because
// the command has its result.
func (w sentWait) sendReceipts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, receiptTimeout)
	defer cancel()
	if err := w.host.SyncWithoutDaemon(ctx); err != nil {
		w.streams.Advise("warning: the receipt for the reply stays queued: " + display.OneLine(err))
	}
}

// adviseOnSilence returns the next step after a wait that ended while a reply could still arrive.
// A job has none, so it only gets the message's progress.
func (w sentWait) adviseOnSilence(ctx context.Context) (string, error) {
	if w.flags.isJob {
		return w.progress(ctx)
	}
	lateReply := fmt.Sprintf("to get a late reply, run agentmbx next --wait --thread %s --mailbox %s", w.id, w.agent.Mailbox())
	if w.flags.untilSent {
		lateReply = "keep a daemon running, and " + lateReply
	}
	m, err := w.agent.SentMail(ctx, w.id)
	if errors.Is(err, host.ErrNoMessage) {
		return lateReply, nil
	}
	if slices.ContainsFunc(m.Routes, func(r host.Route) bool { return r.State == "queued" }) {
		return "it is still queued here" + describeCauses(m) + ", so do not send it again; " + lateReply, err
	}
	reason, errReason := w.agent.ExplainNoMail(ctx, w.id)
	return cmp.Or(reason, "do not send it again") + "; " + lateReply, cmp.Or(err, errReason)
}
