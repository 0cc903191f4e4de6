package delivery

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	cleanupInterval = time.Hour
	// finishedRetention is how long delivered and discarded ones can be looked up. What waits
	// for a person never goes by itself.
	finishedRetention = 30 * day
	// maxOverdue is how long a delivery is due without an attempt before it is given up
	// with its channel.
	maxOverdue = time.Hour
	// updatePageSize is how many rows one transaction changes.
	updatePageSize = 500
)

func (c *Courier) cleanupDue() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cleanedWith != c.settings.Load() || c.options.Now().Sub(c.cleanedAt).Abs() >= cleanupInterval
}

// cleanUp looks at everything that waits, at a start or reload and hourly, and removes what
// has been done for long. Here a channel is missed that left the settings, what no rule
// sends any more is discarded, the queue of a channel that has been away for a day is
// given up, and a clock is noticed that was set back.
func (c *Courier) cleanUp(ctx context.Context, timeUp func() bool) error {
	if !c.cleanupDue() {
		return nil
	}
	now, settings := c.now(), c.settings.Load()
	for n := int64(updatePageSize); n == updatePageSize; {
		if timeUp() {
			return nil // the next pass goes on
		}
		err := c.options.Store.Update(ctx, func(tx store.Tx) (err error) {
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
		if n, err = c.revisePendingPage(ctx, now); err != nil {
			return fmt.Errorf("update pending deliveries: %w", err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cleanedAt, c.cleanedWith = c.options.Now(), settings
	return nil
}

// revisePendingPage amends up to updatePageSize deliveries and reports how many.
func (c *Courier) revisePendingPage(ctx context.Context, now time.Time) (int, error) {
	var changes []transition
	err := c.options.Store.View(ctx, func(r store.Reader) error {
		return r.Deliveries(store.DeliveryPending, nil, func(d store.Delivery) bool {
			if is, ok := c.revisePending(d, now); ok {
				changes = append(changes, transition{d, is})
			}
			return len(changes) < updatePageSize
		})
	})
	if err != nil || len(changes) == 0 {
		return 0, err
	}
	if err := c.options.Store.Update(ctx, func(tx store.Tx) error {
		for _, o := range changes {
			if err := o.apply(tx, false); ignoreChanged(err) != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	type result struct{ state, channel, why string }
	results := map[result]int{}
	for _, o := range changes {
		results[result{o.to.State, o.to.Channel, o.to.Error}]++
	}
	for l, n := range results {
		switch l.state {
		case store.DeliveryFailed:
			c.log.Error("alert deliveries failed", "channel", l.channel, "deliveries", n, "err", l.why)
		case store.DeliveryDiscarded:
			c.log.Warn("alerts discarded", "channel", l.channel, "deliveries", n, "why", l.why)
		}
	}
	return len(changes), nil
}

// revisePending is what a waiting delivery has to become, if it can't stay as it is.
func (c *Courier) revisePending(d store.Delivery, now time.Time) (store.Delivery, bool) {
	s := c.settings.Load()
	rule, wanted := s.ruleFor(d.Kind, d.Channel)
	why := ""
	switch {
	case s.findChannel(d.Channel) == nil:
		why = "the channel was removed from the settings"
	case !wanted && !d.Asked:
		d.State, d.NextAt, d.EndedAt, d.Error = store.DeliveryDiscarded, time.Time{}, now, "no rule sends this kind to the channel any more"
		return d, true
	case c.isDownForADay(d.Channel) && now.Sub(d.CreatedAt) >= day && now.Sub(d.NextAt) >= maxOverdue: // of a long queue few get an attempt
		why = "the channel has accepted no alerts for a day"
	}
	if why != "" {
		return c.applyResult(d, fatal(why), now), true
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
