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
	// passTime is when a pass begins nothing new any more. What has begun may take one
	// attempt longer.
	passTime = 30 * time.Second
	// maxSends is how many deliveries a channel gets in one pass.
	maxSends = 100
	// slow is how long an attempt takes that ends its channel's turn when it fails: the
	// next one would keep the pass from its end as long.
	slow = time.Second
	// lookAgain is how often a pass looks for new alerts while a channel keeps it.
	lookAgain = 2 * time.Second
)

// Pass makes deliveries of the alerts and sends what is due, all channels side by
// side: while one hangs, the others get what comes meanwhile. It ends within a minute
// and leaves the rest to the next one, which may come at once, from another process too.
// It returns only errors of the store; each delivery records its own outcome. The caller
// must keep the passes of different processes from overlapping.
func (c *Courier) Pass(ctx context.Context) (detail string, err error) {
	select {
	case c.passing <- struct{}{}:
		defer func() { <-c.passing }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	span, cancel := context.WithTimeout(ctx, passTime)
	defer cancel()
	over := func() bool { return span.Err() != nil }

	// First of all what is known and not stored, and what may have been sent: nothing is
	// sent until both are settled.
	if err := c.settle(ctx); err != nil {
		return "", err
	}
	if err := c.recoverPeers(ctx); err != nil {
		return "", err
	}
	if err := c.doubt(ctx); err != nil {
		return "", err
	}
	alerts, err := c.route(ctx, over)
	err = errors.Join(err, c.tidy(ctx, over))
	more, states, err2 := c.serve(ctx, over)
	return summary(alerts+more, states), errors.Join(err, err2)
}

// serve gives each channel its turn, and takes up alerts while one of them hangs: the
// others get theirs in another turn. It answers how many, and how many deliveries were
// left in which state.
func (c *Courier) serve(ctx context.Context, over func() bool) (alerts int, states map[string]int, err error) {
	states, left := map[string]int{}, map[string]int{} // left: what a channel may yet get
	ended, running := make(chan turn), 0
	begin := func() {
		for _, ch := range c.settings.Load().Channels {
			n, known := left[ch.Name()]
			if !known {
				n = maxSends
			}
			if n > 0 {
				left[ch.Name()] = 0 // until it has ended
				running++
				go func() { ended <- c.drain(ctx, over, ch.Name(), n) }()
			}
		}
	}
	begin()
	again := time.NewTicker(lookAgain)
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
			if over() || err != nil {
				continue
			}
			var n int
			n, err = c.route(ctx, over)
			alerts += n
			begin()
		}
	}
	return alerts, states, err
}

func summary(alerts int, states map[string]int) string {
	var facts []string
	say := func(n int, what string) {
		if n > 0 {
			facts = append(facts, fmt.Sprintf("%d %s", n, what))
		}
	}
	say(alerts, "alerts routed")
	say(states[store.DeliveryDelivered], "delivered")
	say(states[store.DeliveryPending], "to be retried")
	say(states[store.DeliveryReview], "to be reviewed")
	say(states[store.DeliveryFailed], "failed")
	return strings.Join(facts, ", ")
}

// settle finishes what earlier passes and Recover could not for want of the store.
func (c *Courier) settle(ctx context.Context) error {
	c.mu.Lock()
	owed, unfound := c.owed, c.unfound
	c.mu.Unlock()
	if unfound {
		if _, err := c.Recover(ctx); err != nil {
			return err
		}
	}
	for _, o := range owed {
		if err := notMoved(c.replace(ctx, o)); err != nil {
			return err
		}
		c.mu.Lock()
		c.owed = c.owed[1:]
		c.mu.Unlock()
	}
	return nil
}

func (c *Courier) owes() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.owed) > 0 || c.unfound
}

func (c *Courier) owe(o outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owed = append(c.owed, o)
}

// turn is what a channel was sent in one go.
type turn struct {
	channel string
	states  map[string]int // how many deliveries were left in which state
	left    int            // how many more it may get in this pass
	err     error          // the store's
}

// drain sends up to left deliveries that are due at a channel, one after the other.
// Only one is in memory at a time.
func (c *Courier) drain(ctx context.Context, over func() bool, name string, left int) turn {
	t := turn{channel: name, states: map[string]int{}, left: left}
	for ; t.left > 0 && !over(); t.left-- {
		due, err := storetx.View(ctx, c.o.Store, func(r store.Reader) ([]store.Delivery, error) { return c.next(r, name, c.now()) })
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("read due deliveries for channel %s: %w", name, err)
			return t
		}
		ch := c.settings.Load().channel(name) // a reload may have replaced or removed it
		if ch == nil || len(due) == 0 {
			return t
		}
		begun := c.o.Now()
		state, fault, err := c.attempt(ctx, over, ch, due[0])
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("delivery %s: %w", due[0].ID, err)
			return t
		}
		if state == "" {
			continue
		}
		t.states[state]++
		if c.heard(ch.Name(), fault) || fault != nil && c.o.Now().Sub(begun) > slow {
			t.left = 0
			return t
		}
	}
	return t
}
