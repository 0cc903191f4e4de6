package relay

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Values of Outcome.Notice, which says whether the item's sender is notified.
const (
	NoticeQueued      = "queued"       // a notice was queued for the sender
	NoticeNone        = "none"         // the item is a receipt or a notice, which gets no notice
	NoticeBefore      = "told before"  // the sender was already notified
	NoticeNotEnrolled = "not enrolled" // the sender is no longer enrolled

	noticeOverQuota = "over cap" // the notice would exceed the sender's quota
)

// Hold moves queued items into quarantine, where pulls and acks ignore them. Held items
// keep their dedup rows and sequence numbers. They still count against quotas and still
// expire.
func (r *Relay) Hold(ctx context.Context, refs []ItemRef, d Deed) ([]Outcome, error) {
	return r.applyToItems(ctx, refs, d, itemAction{"hold", true, (*txn).findQueuedItem, d.holdItem})
}

func (d Deed) holdItem(c *txn, now time.Time, _ *Outcome, it store.Item) error {
	if err := c.Hold(it.Target, it.Seq, now, d.Actor, d.Reason); err != nil {
		return err
	}
	it.Held = true
	return c.emitEffect(Effect{Kind: Held, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// Release moves held items to the end of their queues. Each gets a new seq, because its
// host may have acknowledged the old one. An item that has expired is removed by the
// next sweep. A damaged item stays held.
func (r *Relay) Release(ctx context.Context, refs []ItemRef, d Deed) ([]Outcome, error) {
	return r.applyToItems(ctx, refs, d, itemAction{"release", true, (*txn).findHeldItem, (*txn).releaseItem})
}

func (c *txn) releaseItem(now time.Time, o *Outcome, it store.Item) error {
	e, err := c.Enrolment(it.Target)
	if err := ignoreNotFound(err); err != nil {
		return err
	}
	if err != nil || !e.Live() {
		o.Problem = ProblemNoHost
		return nil
	}
	if err := c.refuseDamaged(o, it, now); err != nil || o.Problem != "" {
		return err
	}
	if o.NewSeq, err = c.Release(it.Target, it.Seq); err != nil {
		return err
	}
	it.Held, it.Seq = false, o.NewSeq
	return c.emitEffect(Effect{Kind: Released, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// Discard removes held items and sends their senders a signed discard notice with the
// current time as expired_at. An item stays held if its sender's queue is too full for
// the notice. Dedup rows are kept, so a retry is a duplicate. Discard returns
// [ErrDetached] if the relay has no key.
func (r *Relay) Discard(ctx context.Context, refs []ItemRef, d Deed) ([]Outcome, error) {
	if r.lacksKey() { // the notices must be signed
		return nil, fmt.Errorf("discard: %w", ErrDetached)
	}
	return r.applyToItems(ctx, refs, d, itemAction{"discard", false, (*txn).findHeldItem, discardItem(false)})
}

// discardItem returns the function that discards an item and notifies its sender.
func discardItem(ignoreQuota bool) func(*txn, time.Time, *Outcome, store.Item) error {
	return func(c *txn, now time.Time, o *Outcome, it store.Item) error {
		notice, noticeResult, err := c.makeNotice(it, now, now, wire.MakeDiscardNotice)
		if err != nil {
			return err
		}
		if noticeResult == noticeOverQuota {
			if !ignoreQuota {
				o.Problem = ProblemSenderFull
				return nil
			}
			noticeResult = NoticeQueued
		}
		o.Notice = noticeResult
		if err := c.dropItem(it, store.CopyDiscarded, now, notice, noticeResult); err != nil {
			return err
		}
		return c.emitEffect(Effect{Kind: Discarded, At: now, Host: it.Target, Item: it, Seq: it.Seq})
	}
}
