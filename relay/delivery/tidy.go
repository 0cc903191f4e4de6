package delivery

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	tidyEvery = time.Hour
	// keepDone is how long delivered and discarded ones can be looked up. What waits
	// for a person never goes by itself.
	keepDone = 30 * day
	// starved is how long a delivery is due without an attempt before it is given up
	// with its channel.
	starved = time.Hour
	// tidyPage is how many rows one transaction changes.
	tidyPage = 500
)

func (c *Courier) untidy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tidied != c.settings.Load() || c.o.Now().Sub(c.looked).Abs() >= tidyEvery
}

// tidy looks at everything that waits, at a start or reload and hourly, and removes what
// has been done for long. Here a channel is missed that left the settings, what no rule
// sends any more is discarded, the queue of a channel that has been away for a day is
// given up, and a clock is noticed that was set back.
func (c *Courier) tidy(ctx context.Context, over func() bool) error {
	if !c.untidy() {
		return nil
	}
	now, settings := c.now(), c.settings.Load()
	for n := int64(tidyPage); n == tidyPage; {
		if over() {
			return nil // the next pass goes on
		}
		err := c.o.Store.Update(ctx, func(tx store.Tx) (err error) {
			n, err = tx.PruneDeliveries(now.Add(-keepDone), tidyPage)
			return err
		})
		if err != nil {
			return fmt.Errorf("prune deliveries: %w", err)
		}
	}
	for n := tidyPage; n == tidyPage; {
		if over() {
			return nil
		}
		var err error
		if n, err = c.amendPage(ctx, now); err != nil {
			return fmt.Errorf("update pending deliveries: %w", err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.looked, c.tidied = c.o.Now(), settings
	return nil
}

// amendPage amends up to tidyPage deliveries and reports how many.
func (c *Courier) amendPage(ctx context.Context, now time.Time) (int, error) {
	var amiss []outcome
	err := c.o.Store.View(ctx, func(r store.Reader) error {
		return r.Deliveries(store.DeliveryPending, nil, func(d store.Delivery) bool {
			if is, ok := c.amended(d, now); ok {
				amiss = append(amiss, outcome{d, is})
			}
			return len(amiss) < tidyPage
		})
	})
	if err != nil || len(amiss) == 0 {
		return 0, err
	}
	if err := c.o.Store.Update(ctx, func(tx store.Tx) error {
		for _, o := range amiss {
			if err := o.put(tx, false); notMoved(err) != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	type loss struct{ state, channel, why string }
	lost := map[loss]int{}
	for _, o := range amiss {
		lost[loss{o.is.State, o.is.Channel, o.is.Error}]++
	}
	for l, n := range lost {
		switch l.state {
		case store.DeliveryFailed:
			c.log.Error("alert deliveries failed", "channel", l.channel, "deliveries", n, "err", l.why)
		case store.DeliveryDiscarded:
			c.log.Warn("alerts discarded", "channel", l.channel, "deliveries", n, "why", l.why)
		}
	}
	return len(amiss), nil
}

// amended is what a waiting delivery has to become, if it can't stay as it is.
func (c *Courier) amended(d store.Delivery, now time.Time) (store.Delivery, bool) {
	s := c.settings.Load()
	rule, wanted := s.ruleFor(d.Kind, d.Channel)
	why := ""
	switch {
	case s.channel(d.Channel) == nil:
		why = "the channel was removed from the settings"
	case !wanted && !d.Asked:
		d.State, d.NextAt, d.EndedAt, d.Error = store.DeliveryDiscarded, time.Time{}, now, "no rule sends this kind to the channel any more"
		return d, true
	case c.deaf(d.Channel) && now.Sub(d.CreatedAt) >= day && now.Sub(d.NextAt) >= starved: // of a long queue few get an attempt
		why = "the channel has accepted no alerts for a day"
	}
	if why != "" {
		return c.after(d, fatal(why), now), true
	}
	longest := maxRetryAfter
	if untold(d) {
		longest = rule.Repeat
	}
	if !d.NextAt.After(s.loud(d, now.Add(longest))) {
		return d, false
	}
	d.NextAt = s.loud(d, now) // the clock was set back, or the rules were changed
	return d, true
}
