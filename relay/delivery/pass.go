package delivery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/storetx"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// passTimeout is when a pass begins nothing new any more. What has begun may take one
	// attempt longer.
	passTimeout = 30 * time.Second
	// maxSends is how many deliveries a channel gets in one pass.
	maxSends = 100
	// slowAttempt is how long an attempt takes that ends its channel's turn when it fails: the
	// next one would keep the pass from its end as long.
	slowAttempt = time.Second
	// routeInterval is how often a pass looks for new alerts while a channel keeps it.
	routeInterval = 2 * time.Second
)

// Pass makes deliveries of the alerts and sends what is due, all channels side by
// side: while one hangs, the others get what comes meanwhile. It ends within a minute
// and leaves the rest to the next one, which may come at once, from another process too.
// It returns only errors of the store; each delivery records its own outcome. The caller
// must keep the passes of different processes from overlapping.
func (c *Courier) Pass(ctx context.Context) (detail string, err error) {
	select {
	case c.passLock <- struct{}{}:
		defer func() { <-c.passLock }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	deadline, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	timeUp := func() bool { return deadline.Err() != nil }

	// First of all what is known and not stored, and what may have been sent: nothing is
	// sent until both are settled.
	if err := c.retryStoreWrites(ctx); err != nil {
		return "", err
	}
	if err := c.recoverPeers(ctx); err != nil {
		return "", err
	}
	if err := c.reviewAfterCopy(ctx); err != nil {
		return "", err
	}
	alerts, err := c.routeAlerts(ctx, timeUp)
	err = errors.Join(err, c.cleanUp(ctx, timeUp))
	more, states, err2 := c.drainChannels(ctx, timeUp)
	return summarisePass(alerts+more, states), errors.Join(err, err2)
}

// drainChannels gives each channel its turn, and takes up alerts while one of them hangs: the
// others get theirs in another turn. It answers how many, and how many deliveries were
// left in which state.
func (c *Courier) drainChannels(ctx context.Context, timeUp func() bool) (alerts int, states map[string]int, err error) {
	states, left := map[string]int{}, map[string]int{} // left: what a channel may yet get
	ended, running := make(chan drainResult), 0
	begin := func() {
		for _, ch := range c.settings.Load().Channels {
			n, known := left[ch.Name()]
			if !known {
				n = maxSends
			}
			if n > 0 {
				left[ch.Name()] = 0 // until it has ended
				running++
				go func() { ended <- c.drainChannel(ctx, timeUp, ch.Name(), n) }()
			}
		}
	}
	begin()
	again := time.NewTicker(routeInterval)
	defer again.Stop()
	for running > 0 {
		select {
		case t := <-ended:
			running--
			left[t.channel] = t.left
			for state, n := range t.states {
				states[state] += n
			}
			err = errors.Join(err, t.err)
		case <-again.C:
			if timeUp() || err != nil {
				continue
			}
			var n int
			n, err = c.routeAlerts(ctx, timeUp)
			alerts += n
			begin()
		}
	}
	return alerts, states, err
}

func summarisePass(alerts int, states map[string]int) string {
	var details []string
	add := func(n int, what string) {
		if n > 0 {
			details = append(details, fmt.Sprintf("%d %s", n, what))
		}
	}
	add(alerts, "alerts routed")
	add(states[store.DeliveryDelivered], "delivered")
	add(states[store.DeliveryPending], "to be retried")
	add(states[store.DeliveryReview], "to be reviewed")
	add(states[store.DeliveryFailed], "failed")
	return strings.Join(details, ", ")
}

// retryStoreWrites finishes what earlier passes and Recover could not for want of the store.
func (c *Courier) retryStoreWrites(ctx context.Context) error {
	c.mu.Lock()
	unsaved, needsRecovery := c.unsaved, c.needsRecovery
	c.mu.Unlock()
	if needsRecovery {
		if _, err := c.Recover(ctx); err != nil {
			return err
		}
	}
	for _, o := range unsaved {
		if err := ignoreChanged(c.commitTransition(ctx, o)); err != nil {
			return err
		}
		c.mu.Lock()
		c.unsaved = c.unsaved[1:]
		c.mu.Unlock()
	}
	return nil
}

func (c *Courier) hasUnsaved() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.unsaved) > 0 || c.needsRecovery
}

func (c *Courier) addUnsaved(o transition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsaved = append(c.unsaved, o)
}

// drainResult is what a channel was sent in one go.
type drainResult struct {
	channel string
	states  map[string]int // how many deliveries were left in which state
	left    int            // how many more it may get in this pass
	err     error          // the store's
}

// drainChannel sends up to left deliveries that are due at a channel, one after the other.
// Only one is in memory at a time.
func (c *Courier) drainChannel(ctx context.Context, timeUp func() bool, name string, left int) drainResult {
	t := drainResult{channel: name, states: map[string]int{}, left: left}
	for ; t.left > 0 && !timeUp(); t.left-- {
		due, err := storetx.View(ctx, c.options.Store, func(r store.Reader) ([]store.Delivery, error) { return c.nextDelivery(r, name, c.now()) })
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("read due deliveries for channel %s: %w", name, err)
			return t
		}
		ch := c.settings.Load().findChannel(name) // a reload may have replaced or removed it
		if ch == nil || len(due) == 0 {
			return t
		}
		begun := c.options.Now()
		state, sendErr, err := c.attemptDelivery(ctx, timeUp, ch, due[0])
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("delivery %s: %w", due[0].ID, err)
			return t
		}
		if state == "" {
			continue
		}
		t.states[state]++
		if c.recordHealth(ch.Name(), sendErr) || sendErr != nil && c.options.Now().Sub(begun) > slowAttempt {
			t.left = 0
			return t
		}
	}
	return t
}
