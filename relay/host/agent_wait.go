package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors that end a wait.
var (
	ErrNoMail       = errors.New("no mail")
	ErrUndelivered  = errors.New("the message was not delivered")
	ErrUnanswerable = errors.New("no reply can arrive")
)

// Wait configures a wait for mail.
type Wait struct {
	// Timeout ends the wait with ErrNoMail. Zero means no limit.
	Timeout time.Duration

	// Idle, if not nil, is called after each check that found nothing, which is at least once a
	// second. An error ends the wait.
	Idle func(DaemonStatus) error

	// Sync sends and receives mail during the wait, whenever no daemon is running.
	Sync bool
}

// repeatUntilMail calls find until it finds mail, or only once if w is nil. It fails if the
// mailbox does not exist, or is removed during the wait. Before it waits, it compiles the statements
// of prepare, unless that is nil.
func (a Agent) repeatUntilMail(ctx context.Context, w *Wait, prepare func(*hostdb.Tx) error, find func() (found bool, err error)) error {
	if found, err := find(); found || err != nil {
		return err
	}
	if err := a.CheckMailbox(ctx); err != nil || w == nil {
		return err
	}
	if prepare != nil {
		if err := a.host.db.Prepare(ctx, prepare); err != nil {
			return err
		}
	}
	waitCtx := ctx
	if w.Timeout > 0 {
		var cancel func()
		waitCtx, cancel = context.WithTimeout(ctx, w.Timeout)
		defer cancel()
	}
	rounds := standIn{host: a.host}
	check := func() (done bool, err error) {
		if err := a.host.reloadFiles(ctx); err != nil { // after a rotation, receipts need the new key
			return false, err
		}
		if w.Sync {
			if err := rounds.runIfDue(waitCtx); err != nil && waitCtx.Err() == nil {
				return false, err
			}
		}
		if found, err := find(); found || err != nil {
			return found, err
		}
		if err := a.CheckMailbox(ctx); err != nil || w.Idle == nil {
			return false, err
		}
		s, err := a.host.DaemonStatus(ctx)
		if err != nil {
			return false, err
		}
		return false, w.Idle(s)
	}
	err := a.host.waitForMail(waitCtx, check)
	if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
		return err
	}
	if found, err := check(); found || err != nil { // mail may have arrived without a wake-up
		return err
	}
	return ErrNoMail
}

// waitUntil is repeatUntilMail for a condition of the whole host.
func (h *Host) waitUntil(ctx context.Context, w Wait, isDone func(*hostdb.Tx) (bool, error)) error {
	return h.Agent("owner").repeatUntilMail(ctx, &w, nil, func() (bool, error) { return h.db.ReadValue(ctx, isDone) })
}

// ExplainNoMail returns what a worker should know when Next finds nothing in a thread, or in
// the whole mailbox if thread is empty. It returns "" if mail has simply not arrived yet.
func (a Agent) ExplainNoMail(ctx context.Context, thread string) (string, error) {
	if thread == "" {
		open, err := a.host.Inbox(ctx, a.Mailbox(), "", false, 1)
		if err != nil || len(open) == 0 || open[0].LeasedUntil.IsZero() {
			return "", err
		}
		return open[0].ID + " is leased until " + wire.FormatTime(open[0].LeasedUntil), nil
	}
	return a.host.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) { return a.explainQuietThread(t, thread) })
}

func (a Agent) explainQuietThread(t *hostdb.Tx, thread string) (string, error) {
	id, err := a.findID(t, hostdb.Sent, thread)
	if isUnknownID(err) {
		if _, err = a.findThread(t, thread); errors.Is(err, ErrNoMessage) {
			return "this mailbox has no message in that thread: check the ID", nil
		}
		return "", err
	}
	if err != nil {
		return "", err
	}
	if reply, err := firstReply(t, id, a.Mailbox()); err != nil || reply != "" {
		return id + " was already answered by " + reply + ", which is in its thread", err
	}
	m := SentMessage{Message: Message{ID: id}}
	if err := a.host.loadProgress(t, &m); err != nil {
		return "", err
	}
	err = a.host.checkAnswerable(t, m)
	if errors.Is(err, ErrUnanswerable) {
		return err.Error(), nil
	}
	return m.explainSilence(), err
}

func isUnknownID(err error) bool {
	return errors.Is(err, ErrNoMessage) || errors.Is(err, ErrAmbiguousID)
}

// WaitForReply waits for the first reply to the message id, which the agent sent with
// Draft.AwaitReply, and returns it as Next would. The error matches ErrUnanswerable once no
// recipient can reply, and also ErrUndelivered if the message has failed for all of them. Later replies
// go to the mailbox's workers, and so do progress notes, which have the kind "status" and ask for no reply.
func (a Agent) WaitForReply(ctx context.Context, id string, w Wait) (reply Message, err error) {
	a.host.addIndexes(ctx)
	var replyID string
	waitErr := a.repeatUntilMail(ctx, &w, a.prepareClaim, func() (found bool, err error) {
		if err := a.host.catchUpOnRemovals(ctx); err != nil {
			return false, err
		}
		err = a.host.db.WriteIf(ctx, func(t *hostdb.Tx) (mustRenew bool, err error) {
			if replyID, err = firstReply(t, id, a.Mailbox()); err != nil || replyID != "" {
				return false, err
			}
			if err := a.host.checkAwaited(t, id); err != nil {
				return false, err
			}
			lease, err := hostdb.LeaseOnReplies(id, a.Mailbox()).Load(t)
			return !lease.Holds(t.Now + replyLease.Milliseconds()/2), err
		}, func(t *hostdb.Tx) error { return a.leaseReplies(t, id, "") })
		return replyID != "", err
	})
	defer a.host.requestTick()
	err = a.host.db.Write(context.WithoutCancel(ctx), func(t *hostdb.Tx) (err error) {
		t.Delivered = true
		if err := a.eachReplyLease(t, id, hostdb.MailFact[hostdb.Lease].Delete); err != nil || waitErr != nil {
			return err
		}
		reply, err = a.claimMessage(t, replyID, claimQuery{lease: DefaultLease, read: true})
		return err
	})
	return reply, cmp.Or(err, waitErr)
}

// WaitUntilSent waits until the relay or the peer has the message id, for every host that it was
// sent to. It returns ErrNoMail after w.Timeout. If the message can no longer reach one of the hosts,
// it still waits for the others, and the error then matches ErrUndelivered.
func (a Agent) WaitUntilSent(ctx context.Context, id string, w Wait) error {
	return a.repeatUntilMail(ctx, &w, nil, func() (bool, error) {
		return a.host.db.ReadValue(ctx, func(t *hostdb.Tx) (bool, error) { return a.host.hasLeft(t, id) })
	})
}

func (h *Host) hasLeft(t *hostdb.Tx, id string) (bool, error) {
	m, err := h.loadDestinations(t, id)
	if err != nil {
		return false, err
	}
	var failure error
	for _, r := range m.Routes {
		switch r.State {
		case "undelivered", "unconfirmed":
			failure = cmp.Or(failure, r.failure())
		case "queued":
			gone, err := h.explainDeadRoute(t, id, r)
			if err != nil || gone == "" {
				return false, err
			}
			failure = cmp.Or(failure, fmt.Errorf("%w to %s: %s", ErrUndelivered, r.Host, gone))
		}
	}
	return failure == nil, failure
}
