package host

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// A lease keeps a message from a mailbox's other workers until it is acked or the lease ends. It
// belongs to no process, because the command that takes it exits before the work begins.
const (
	DefaultLease = 10 * time.Minute
	MaxLease     = 24 * time.Hour
)

// errBadLease is returned for a lease that is negative or longer than MaxLease.
var errBadLease = errors.New("a lease can last up to 24 hours")

func checkLease(d time.Duration) error {
	if d < 0 || d > MaxLease {
		return errBadLease
	}
	return nil
}

// newLease returns a lease for d from now. It does not use the transaction's time, which precedes
// the wait for the write lock. It starts early to cover others' waits and small corrections of the clock.
func (h *Host) newLease(d time.Duration, claims, failures int) hostdb.Lease {
	now := h.now()
	return hostdb.Lease{From: now.Add(-5 * time.Minute).UnixMilli(), Until: now.Add(d).UnixMilli(), Claims: claims, Failures: failures}
}

// NextQuery selects a message for [Agent.Next].
type NextQuery struct {
	Thread string        // if not empty, the ID of a thread or of a message in it
	Lease  time.Duration // zero means DefaultLease
	Wait   *Wait         // if not nil, wait until there is a message

	// Client also selects the replies that [Agent.ReserveReplies] keeps for this client.
	Client string

	// Worker, if not empty, is the ID of the caller's [WorkerLock]. Taking a message then implies [Agent.MarkServed].
	Worker string

	// SkipAwaited leaves replies and notices alone while an older message is leased, because the
	// work on that message may be waiting for them.
	SkipAwaited bool

	// Cursor, if not nil, keeps the cost of repeated calls with SkipAwaited from growing with the
	// mail that they skip. It has no effect with Thread.
	Cursor *NextCursor
}

// A NextCursor remembers what [Agent.Next] has skipped in one mailbox. Start with the zero value,
// and use it for one call at a time.
type NextCursor struct{ skipped hostdb.ClaimCursor }

// claimCursor returns the cursor for one call of Next, or nil if the query cannot use one.
func (q NextQuery) claimCursor() *hostdb.ClaimCursor {
	if !q.SkipAwaited || q.Thread != "" {
		return nil
	}
	cursor := &cmp.Or(q.Cursor, &NextCursor{}).skipped
	cursor.Rewind() // the caller may have opened host.db again
	return cursor
}

// Next leases the oldest message that is not acked, withheld or leased, marks it as read and returns it
// with its body. It returns ErrNoMail if there is none. A wait in the thread of a message that the
// agent sent ends with ErrUnanswerable once no recipient can reply.
func (a Agent) Next(ctx context.Context, q NextQuery) (Message, error) {
	if q.Thread != "" {
		a.host.addIndexes(ctx)
	}
	var page Page[Message]
	cursor := q.claimCursor()
	err := a.repeatUntilMail(ctx, q.Wait, a.prepareClaim, func() (found bool, err error) {
		var ended error // checked first, because a peer can reply and then leave
		if q.Wait != nil && q.Thread != "" {
			ended = a.checkThreadAnswerable(ctx, q.Thread)
		}
		page, err = a.claim(ctx, claimQuery{
			ClaimFilter: hostdb.ClaimFilter{Thread: q.Thread, Client: q.Client, SkipAwaited: q.SkipAwaited},
			limit:       1, lease: cmp.Or(q.Lease, DefaultLease), read: true, cursor: cursor, worker: q.Worker,
		})
		if len(page.Messages) > 0 {
			return true, nil
		}
		return false, cmp.Or(err, ended)
	})
	switch {
	case err != nil:
		return Message{}, err
	case len(page.Messages) == 0:
		return Message{}, ErrNoMail
	}
	// An unreadable message keeps its lease, so that it does not block the mail behind it.
	return page.Messages[0], page.Messages[0].checkReadable()
}

type claimQuery struct {
	hostdb.ClaimFilter // its Thread may be a message's ID; findClaimable sets Mailbox and After

	after string
	limit int
	lease time.Duration
	read  bool // mark the messages as read, and include their bodies

	cursor *hostdb.ClaimCursor // if not nil, limit is 1
	worker string              // see NextQuery.Worker
}

// claim leases the messages that q selects. It takes no write lock if there are none.
func (a Agent) claim(ctx context.Context, q claimQuery) (Page[Message], error) {
	page := Page[Message]{Messages: []Message{}}
	if err := checkLease(q.lease); err != nil {
		return page, err
	}
	if err := a.host.catchUpOnRemovals(ctx); err != nil {
		return page, err
	}
	err := a.host.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		ids, err := a.findClaimable(t, q, 1)
		return len(ids) > 0, err
	}, func(t *hostdb.Tx) error {
		ids, err := a.findClaimable(t, q, q.limit+1)
		if err != nil {
			return err
		}
		page.More = len(ids) > q.limit
		for _, id := range ids[:min(len(ids), q.limit)] {
			m, err := a.claimMessage(t, id, q)
			if err != nil {
				return err
			}
			page.Messages = append(page.Messages, m)
		}
		return ctx.Err() // a cancelled caller must not keep the leases
	})
	if err != nil {
		return Page[Message]{}, err
	}
	if len(page.Messages) > 0 {
		a.host.requestTick()
	}
	return page, nil
}

func (a Agent) findClaimable(t *hostdb.Tx, q claimQuery, limit int) ([]string, error) {
	after, err := positionAfter(t, a.Mailbox(), q.after)
	if err != nil {
		return nil, err
	}
	q.Mailbox, q.After = a.Mailbox(), after
	if q.cursor != nil {
		id, err := q.cursor.First(t, q.ClaimFilter)
		if id == "" {
			return nil, err
		}
		return []string{id}, err
	}
	if q.Thread != "" {
		q.Thread, err = a.findThread(t, q.Thread)
		if errors.Is(err, ErrNoMessage) { // its first message may be on its way
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return hostdb.Claimable(t, q.ClaimFilter, limit)
}

func (a Agent) claimMessage(t *hostdb.Tx, id string, q claimQuery) (Message, error) {
	fact := hostdb.LeaseOn(id, a.Mailbox())
	earlier, err := fact.Load(t)
	if err != nil {
		return Message{}, err
	}
	lease := a.host.newLease(q.lease, earlier.Claims+1, earlier.Failures)
	lease.Worker = q.worker
	if err := fact.Save(t, lease); err != nil {
		return Message{}, err
	}
	if q.worker != "" { // the disk may have been full at its start, or host.db was restored since
		if err := hostdb.MarkMailboxServed(t, a.Mailbox()); err != nil {
			return Message{}, err
		}
	}
	m, _, err := loadDelivery(t, a.Mailbox(), id)
	m.Body = ""
	if err == nil && q.read && m.checkReadable() == nil {
		m, _, err = a.host.advanceDelivery(t, a.Mailbox(), id, StateRead, "", "")
	}
	return m, err
}

// SetLease makes the lease on a message end after d, whichever worker took it. Zero returns the
// message to the workers at once. It does nothing if the message is acked.
func (a Agent) SetLease(ctx context.Context, id string, d time.Duration) error {
	return a.SetWorkerLease(ctx, id, d, "")
}

// SetWorkerLease is like SetLease, and gives the lease to a worker; see NextQuery.Worker.
func (a Agent) SetWorkerLease(ctx context.Context, id string, d time.Duration, worker string) error {
	if err := checkLease(d); err != nil {
		return err
	}
	return a.host.db.Write(ctx, func(t *hostdb.Tx) error {
		id, err := a.findID(t, hostdb.Received, id)
		if err != nil {
			return err
		}
		m, _, err := loadDelivery(t, a.Mailbox(), id)
		if err != nil || m.State == StateAcked {
			return err
		}
		lease := a.host.newLease(d, m.Claims, m.Failures)
		lease.Worker = worker
		if d == 0 {
			lease, t.Delivered = hostdb.Lease{Claims: m.Claims, Failures: m.Failures}, true
		}
		return hostdb.LeaseOn(id, a.Mailbox()).Save(t, lease)
	})
}

// Unclaim undoes the claims on messages that never reached their worker. It leaves a message alone
// if another worker has taken it since.
func (a Agent) Unclaim(ctx context.Context, claimed ...Message) error {
	return a.host.db.Write(ctx, func(t *hostdb.Tx) error {
		t.Delivered = true
		for _, m := range claimed {
			fact := hostdb.LeaseOn(m.ID, a.Mailbox())
			lease, err := fact.Load(t)
			if err == nil && lease.Claims > 0 && lease.Claims == m.Claims {
				err = fact.Save(t, hostdb.Lease{Claims: m.Claims - 1, Failures: lease.Failures})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Postpone counts a failure of the work on a leased message, and offers the message again after
// delay. Unlike a lease that runs out, that does not count in Claims. It reports false, and does
// nothing, if the message is acked or has had a reply other than a progress note.
func (a Agent) Postpone(ctx context.Context, id string, delay time.Duration) (postponed bool, err error) {
	if err := checkLease(delay); err != nil {
		return false, err
	}
	return a.host.db.WriteValue(ctx, func(t *hostdb.Tx) (bool, error) {
		m, _, err := loadDelivery(t, a.Mailbox(), id)
		if err != nil || m.State == StateAcked {
			return false, err
		}
		if answer, err := hostdb.AnswerTo(id, a.Mailbox()).Load(t); err != nil || answer.ID != "" {
			return false, err
		}
		lease := a.host.newLease(delay, max(m.Claims-1, 0), m.Failures+1)
		lease.IsDelay, t.Delivered = true, true // the mail that this message held back is free now
		return true, hostdb.LeaseOn(id, a.Mailbox()).Save(t, lease)
	})
}
