package alert

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	cleanupInterval = time.Hour
	// finishedRetention is how long delivered and discarded deliveries are kept. Those that
	// need review or have failed are never pruned.
	finishedRetention = 30 * day
	// maxOverdue is how long a delivery may be overdue on a failing channel before it fails too.
	maxOverdue = time.Hour
	// updatePageSize limits the rows that one transaction changes.
	updatePageSize = 500
)

func (dp *Dispatcher) cleanupDue() bool {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	return dp.cleanedWith != dp.settings.Load() || dp.options.Now().Sub(dp.cleanedAt).Abs() >= cleanupInterval
}

// cleanUp runs at start-up, after a reload and hourly. It prunes old finished deliveries
// and applies revisePending to all pending ones.
func (dp *Dispatcher) cleanUp(ctx context.Context, timeUp func() bool) error {
	if !dp.cleanupDue() {
		return nil
	}
	now, settings := dp.now(), dp.settings.Load()
	for n := int64(updatePageSize); n == updatePageSize; {
		if timeUp() {
			return nil // the next pass continues
		}
		err := dp.options.Store.Update(ctx, func(tx store.Tx) (err error) {
			n = 0
			if suspected, err := store.ClockSuspected(tx); suspected || err != nil {
				return err
			}
			n, err = tx.PruneDeliveries(now.Add(-finishedRetention), updatePageSize)
			return err
		})
		if err != nil {
			return fmt.Errorf("prune deliveries: %w", err)
		}
	}
	for n := updatePageSize; n == updatePageSize; {
		if timeUp() {
			return nil
		}
		var err error
		if n, err = dp.revisePendingPage(ctx, now); err != nil {
			return fmt.Errorf("update pending deliveries: %w", err)
		}
	}
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.cleanedAt, dp.cleanedWith = dp.options.Now(), settings
	return nil
}

// revisePendingPage revises up to updatePageSize deliveries and returns their number.
func (dp *Dispatcher) revisePendingPage(ctx context.Context, now time.Time) (int, error) {
	var changes []transition
	err := dp.options.Store.View(ctx, func(r store.Reader) error {
		return r.Deliveries(store.DeliveryPending, nil, func(d store.Delivery) bool {
			if is, ok := dp.revisePending(d, now); ok {
				changes = append(changes, transition{d, is})
			}
			return len(changes) < updatePageSize
		})
	})
	if err != nil || len(changes) == 0 {
		return 0, err
	}
	if err := dp.options.Store.Update(ctx, func(tx store.Tx) error {
		for _, t := range changes {
			if err := t.apply(tx, false); ignoreChanged(err) != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	type result struct{ state, channel, why string }
	results := map[result]int{}
	for _, t := range changes {
		results[result{t.to.State, t.to.Channel, t.to.Error}]++
	}
	for r, n := range results {
		switch r.state {
		case store.DeliveryFailed:
			dp.log.Error("alert deliveries failed", "channel", r.channel, "deliveries", n, "err", r.why)
		case store.DeliveryDiscarded:
			dp.log.Warn("alerts discarded", "channel", r.channel, "deliveries", n, "why", r.why)
		}
	}
	return len(changes), nil
}

// revisePending returns the new form of a pending delivery, and whether it changed. The
// delivery fails if its channel was removed or has been down for a day, and is discarded if
// no rule matches it any more. It is rescheduled if it is due later than any rule allows.
func (dp *Dispatcher) revisePending(d store.Delivery, now time.Time) (store.Delivery, bool) {
	s := dp.settings.Load()
	rule, wanted := s.ruleForAlert(d.Kind, d.Subject, d.Channel)
	why := ""
	switch {
	case s.findChannel(d.Channel) == nil:
		why = "the channel was removed from the settings"
	case !wanted && !d.Asked:
		d.State, d.NextAt, d.EndedAt, d.Error = store.DeliveryDiscarded, time.Time{}, now, "no rule sends this kind to the channel any more"
		return d, true
	case dp.isDownForADay(d.Channel) && now.Sub(d.CreatedAt) >= day && now.Sub(d.NextAt) >= maxOverdue: // most of a long queue never gets an attempt
		why = "the channel has accepted no alerts for a day"
	}
	if why != "" {
		return dp.applyResult(d, fatal(why), now), true
	}
	longest := maxRetryAfter
	if awaitsFirstAttempt(d) {
		longest = rule.Repeat
	}
	if !d.NextAt.After(s.afterQuiet(d, now.Add(longest))) {
		return d, false
	}
	d.NextAt = s.afterQuiet(d, now) // the clock was set back, or the rules were changed
	return d, true
}
