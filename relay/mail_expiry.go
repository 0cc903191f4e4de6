package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SweepEvery is the interval between sweeps.
const (
	SweepEvery   = 10 * time.Minute
	sweepBatch   = 500
	sweepBatches = 20
	dedupGrace   = 7 * 24 * time.Hour // added to the retention period to give the dedup horizon
)

// SweepResult is the result of a sweep.
type SweepResult struct {
	At      string         `json:"at"`
	Expired ExpiredCounts  `json:"expired"`
	Notices int64          `json:"notices"`
	Skipped SkippedNotices `json:"skipped"`
	Pruned  int64          `json:"dedup_pruned"`
	More    bool           `json:"more"` // work remains for the next sweep
	// Forgotten counts hosts; see [Relay.SetForgetAfter].
	Forgotten int64 `json:"hosts_forgotten,omitempty"`
}

// ExpiredCounts counts dropped items by kind.
type ExpiredCounts struct {
	Envelopes int64 `json:"envelope"`
	Receipts  int64 `json:"receipt"`
	Notices   int64 `json:"expired"`
}

// SkippedNotices counts the expiry notices that were not sent, by reason.
type SkippedNotices struct {
	NotEnrolled int64 `json:"not_enrolled"`
	OverCap     int64 `json:"over_cap"`
	Duplicate   int64 `json:"duplicate"` // the sender was already notified
}

// Sweep removes expired items, notifies their senders, and removes dedup rows older
// than [Relay.DedupHorizon]. One call handles about 10,000 of each, in transactions of
// up to 500. A sweep that changes anything is recorded in the relay log.
//
// Sweep returns a [*HeldSweepError] if it is postponed after a clock jump, and
// [ErrDetached] on a detached relay.
func (r *Relay) Sweep(ctx context.Context) (SweepResult, error) {
	now, err := r.sweepTime(ctx)
	var clockTrusted bool
	if err == nil {
		clockTrusted, err = r.clockWatch.mayExpire(ctx, now)
	}
	if err != nil {
		return SweepResult{At: wire.FormatTime(now)}, err
	}
	return r.runSweep(ctx, now, clockTrusted)
}

// SweepConfirmed is like [Relay.Sweep], but clears a recorded clock jump and runs
// however many items expire.
func (r *Relay) SweepConfirmed(ctx context.Context) (SweepResult, error) {
	now, err := r.sweepTime(ctx)
	if err == nil {
		err = r.clockWatch.confirmSweep(ctx, now)
	}
	if err != nil {
		return SweepResult{At: wire.FormatTime(now)}, fmt.Errorf("sweep: %w", storeError(err))
	}
	return r.runSweep(ctx, now, true)
}

// sweepTime returns the time at which a sweep expires items. On a shared store it is the
// database's, taken from a heartbeat so that a jump of that clock is recorded first.
func (r *Relay) sweepTime(ctx context.Context) (time.Time, error) {
	if !r.Shared() || r.detached {
		return r.now(), nil
	}
	return r.writeCheckedHeartbeat(ctx, actorDatabase)
}

// runSweep expires items. It prunes hosts, dedup rows, pairing slots and rejections only if clockTrusted is set.
func (r *Relay) runSweep(ctx context.Context, now time.Time, clockTrusted bool) (SweepResult, error) {
	total := SweepResult{At: wire.FormatTime(now)}
	if r.detached { // it may lack the key that signs the notices
		return total, fmt.Errorf("sweep: %w", ErrDetached)
	}
	limit := r.batchSize(sweepBatch)
	for n, more := 0, true; more; {
		if n >= sweepBatches*sweepBatch {
			total.More = true
			break
		}
		found, err := r.sweepBatch(ctx, now, limit, &total)
		if isStoreFull(err) && limit > lowSpaceBatch {
			limit = lowSpaceBatch
			continue
		}
		if err != nil {
			return total, fmt.Errorf("sweep: %w", err)
		}
		n, more = n+found, found == limit
	}
	if clockTrusted {
		if err := r.pruneDedup(ctx, now, &total); err != nil {
			return total, fmt.Errorf("prune dedup rows: %w", err)
		}
		if err := r.pruneSlots(ctx, now); err != nil {
			return total, fmt.Errorf("prune pairing slots: %w", err)
		}
		if err := r.pruneDepartures(ctx); err != nil {
			return total, fmt.Errorf("prune the hosts that have left: %w", err)
		}
		if err := r.forgetAbsentHosts(ctx, &total); err != nil {
			return total, fmt.Errorf("forget absent hosts: %w", err)
		}
	}
	if clockTrusted && r.Shared() {
		if err := r.rejections.RemoveStored(ctx, r.pastHorizon(now)); err != nil {
			return total, fmt.Errorf("prune rejections: %w", err)
		}
	}
	if total == (SweepResult{At: total.At}) {
		return total, nil
	}
	return total, r.update(ctx, func(tx *txn) error {
		if err := storeio.AppendLog(tx, now, "sweep", total); err != nil {
			return err
		}
		return tx.emitEffect(Effect{Kind: Swept, At: now})
	})
}

// sweepBatch expires up to limit items in one transaction, and updates total after the commit.
func (r *Relay) sweepBatch(ctx context.Context, now time.Time, limit int, total *SweepResult) (found int, err error) {
	var counts SweepResult
	err = r.update(ctx, func(tx *txn) error {
		counts = *total
		in, err := tx.Info()
		if err != nil {
			return err
		}
		list, err := tx.Expired(in.ExpiryFrom, now, limit)
		if err != nil {
			return err
		}
		found = len(list)
		for _, it := range list {
			if err := tx.expireItem(it, now, &counts); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	*total = counts
	return found, nil
}

// expireItem drops one item. Its dedup row stays as a tombstone, so that a late retry
// counts as a duplicate and is not delivered.
func (tx *txn) expireItem(it store.Item, now time.Time, counts *SweepResult) error {
	sign := wire.MakeExpiryNotice
	if discarded, err := tx.wasDiscarded(it); err != nil {
		return err
	} else if discarded {
		sign = wire.MakeDiscardNotice
	}
	notice, noticeResult, err := tx.makeNotice(it, now, it.ExpiresAt, sign)
	if err != nil {
		return err
	}
	switch it.Kind {
	case store.KindReceipt: // receipts are advisory, so no notice is sent
		counts.Expired.Receipts++
	case store.KindExpired:
		counts.Expired.Notices++
	default:
		counts.Expired.Envelopes++
	}
	switch noticeResult {
	case NoticeQueued:
		counts.Notices++
	case NoticeNotEnrolled:
		counts.Skipped.NotEnrolled++
	case NoticeBefore:
		counts.Skipped.Duplicate++
	case noticeOverQuota:
		counts.Skipped.OverCap++
	}
	if err := tx.dropItem(it, store.CopyExpired, now, notice, noticeResult); err != nil {
		return err
	}
	return tx.emitEffect(Effect{Kind: Expired, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// DedupHorizon returns how long after acceptance the relay recognises a repeated item:
// the retention period plus seven days. A sender stops retrying before then.
func (r *Relay) DedupHorizon() time.Duration { return r.retentionPeriod() + dedupGrace }

// pruneDedup removes the dedup rows of items accepted before the dedup horizon. It finds
// them in a read transaction, so that the search does not block writes.
func (r *Relay) pruneDedup(ctx context.Context, now time.Time, total *SweepResult) error {
	before := now.Add(-r.DedupHorizon())
	keys, err := storeio.View(ctx, r.store, func(v store.Reader) ([]store.DedupKey, error) { return v.Prunable(before, sweepBatch*sweepBatches) })
	if err != nil {
		return err
	}
	if len(keys) == sweepBatch*sweepBatches {
		total.More = true
	}
	for batch := range slices.Chunk(keys, r.batchSize(sweepBatch)) {
		var pruned int64
		if err := r.update(ctx, func(tx *txn) (err error) { pruned, err = tx.Forget(batch, before); return err }); err != nil {
			return err
		}
		total.Pruned += pruned
	}
	return nil
}
