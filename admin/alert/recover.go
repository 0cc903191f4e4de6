package alert

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Backlog counts the deliveries that the operator has to resolve.
type Backlog struct {
	Found  int64     // deliveries that the previous process was sending when it ended
	Review int64     // deliveries that may have arrived, including those in Found
	Failed int64     // deliveries that were given up
	Since  time.Time // when the oldest began to wait; zero if there is none
}

// Recover marks the deliveries that a dead process was sending for review, since they may
// have arrived, and logs the backlog. Call it once before the first Pass, which repeats it
// if it failed.
//
// In a shared store those deliveries may belong to a live replica, so Recover marks none
// unless ctx has the leader's term. The leader's passes call it when needed.
func (dp *Dispatcher) Recover(ctx context.Context) (b Backlog, err error) {
	defer func() {
		dp.mu.Lock()
		defer dp.mu.Unlock()
		dp.needsRecovery = err != nil
	}()
	exclusive := !dp.shared || store.Term(ctx) != 0
	for n := updatePageSize; exclusive && n == updatePageSize; b.Found += int64(n) {
		n, err = store.Update(ctx, dp.options.Store, dp.recoverPage)
		if err != nil {
			return b, fmt.Errorf("recover interrupted alert deliveries: %w", err)
		}
	}
	if err := dp.options.Store.View(ctx, b.readCounts); err != nil {
		return b, fmt.Errorf("count unresolved alert deliveries: %w", err)
	}
	if b.Review+b.Failed == 0 {
		dp.log.Debug("no unresolved alert deliveries")
		return b, nil
	}
	dp.log.Warn("unresolved alert deliveries", "needs_review", b.Review, "failed", b.Failed, "since", b.Since.Format(time.RFC3339),
		"found_now", b.Found, "see", "agentmbx relay admin alerts list")
	return b, nil
}

func (dp *Dispatcher) recoverPage(tx store.Tx) (int, error) {
	var left []store.Delivery
	if err := tx.Deliveries(store.DeliverySending, nil, func(d store.Delivery) bool {
		left = append(left, d)
		return len(left) < updatePageSize
	}); err != nil {
		return 0, err
	}
	for _, d := range left {
		interrupted := doubtful("the relay stopped while sending this alert")
		if err := tx.PutDelivery(dp.applyResult(d, interrupted, dp.now())); err != nil {
			return 0, err
		}
	}
	return len(left), nil
}

func (b *Backlog) readCounts(r store.Reader) error {
	counts, err := r.DeliveryCounts()
	if err != nil {
		return err
	}
	b.Review, b.Failed = counts[store.DeliveryReview], counts[store.DeliveryFailed]
	first, err := r.WaitingDelivery()
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	b.Since = first.EndedAt
	return err
}
