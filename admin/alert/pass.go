package alert

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// These are variables so that tests can change them.
var (
	// passTimeout is the time after which a pass starts no new work. An attempt in progress
	// may still finish.
	passTimeout = 30 * time.Second
	// routeInterval is how often a pass routes new alerts while channels are sending.
	routeInterval = 2 * time.Second
)

const (
	// maxSends limits the deliveries per channel in one pass.
	maxSends = 100
	// A failed attempt that takes longer than slowAttempt ends the channel's share of the
	// pass, because further attempts would probably be as slow.
	slowAttempt = time.Second
)

// Pass routes alerts and sends the deliveries that are due. Channels run concurrently, so
// the others still get new alerts while one hangs. Pass returns within a minute and leaves
// the remaining work to the next pass, which may start at once, even in another process.
//
// It returns only store errors, because each delivery records its own outcome. The caller
// must keep the passes of different processes from overlapping.
func (dp *Dispatcher) Pass(ctx context.Context) (detail string, err error) {
	select {
	case dp.passLock <- struct{}{}:
		defer func() { <-dp.passLock }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	deadline, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	timeUp := func() bool { return deadline.Err() != nil }

	// Before sending anything, store the unsaved outcomes and mark the deliveries that may
	// already have been sent.
	if err := dp.retryStoreWrites(ctx); err != nil {
		return "", err
	}
	if err := dp.recoverPeers(ctx); err != nil {
		return "", err
	}
	if err := dp.reviewAfterCopy(ctx); err != nil {
		return "", err
	}
	alerts, err := dp.routeAlerts(ctx, timeUp)
	err = errors.Join(err, dp.cleanUp(ctx, timeUp))
	more, states, err2 := dp.drainChannels(ctx, timeUp)
	return summarisePass(alerts+more, states), errors.Join(err, err2)
}

// drainChannels sends due deliveries on all channels concurrently. While any channel is
// busy, it routes new alerts and restarts the idle channels. It returns the number of
// alerts routed and the number of attempts by resulting state.
func (dp *Dispatcher) drainChannels(ctx context.Context, timeUp func() bool) (alerts int, states map[string]int, err error) {
	states, left := map[string]int{}, map[string]int{} // left is each channel's remaining allowance
	ended, running := make(chan drainResult), 0
	begin := func() {
		for _, ch := range dp.settings.Load().Channels {
			n, known := left[ch.Name()]
			if !known {
				n = maxSends
			}
			if n > 0 {
				left[ch.Name()] = 0 // prevents a second goroutine for this channel
				running++
				go func() { ended <- dp.drainChannel(ctx, timeUp, ch.Name(), n) }()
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
			n, err = dp.routeAlerts(ctx, timeUp)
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
	add(alerts, display.Agree(alerts, "alert routed", "alerts routed"))
	add(states[store.DeliveryDelivered], "delivered")
	add(states[store.DeliveryPending], "to be retried")
	add(states[store.DeliveryReview], "to be reviewed")
	add(states[store.DeliveryFailed], "failed")
	return strings.Join(details, ", ")
}

// retryStoreWrites repeats the commits that failed in earlier passes and in Recover.
func (dp *Dispatcher) retryStoreWrites(ctx context.Context) error {
	dp.mu.Lock()
	unsaved, needsRecovery := dp.unsaved, dp.needsRecovery
	dp.mu.Unlock()
	if needsRecovery {
		if _, err := dp.Recover(ctx); err != nil {
			return err
		}
	}
	for _, t := range unsaved {
		if err := ignoreChanged(dp.commitTransition(ctx, t)); err != nil {
			return err
		}
		dp.mu.Lock()
		dp.unsaved = dp.unsaved[1:]
		dp.mu.Unlock()
	}
	return nil
}

func (dp *Dispatcher) hasUnsaved() bool {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	return len(dp.unsaved) > 0 || dp.needsRecovery
}

func (dp *Dispatcher) addUnsaved(t transition) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.unsaved = append(dp.unsaved, t)
}

// drainResult is the result of drainChannel.
type drainResult struct {
	channel string
	states  map[string]int // the number of attempts by resulting state
	left    int            // the channel's remaining allowance in this pass
	err     error          // a store failure
}

// drainChannel sends up to left of a channel's due deliveries in order. It loads one at a time.
func (dp *Dispatcher) drainChannel(ctx context.Context, timeUp func() bool, name string, left int) drainResult {
	t := drainResult{channel: name, states: map[string]int{}, left: left}
	for ; t.left > 0 && !timeUp(); t.left-- {
		due, err := store.View(ctx, dp.options.Store, func(r store.Reader) ([]store.Delivery, error) { return dp.nextDelivery(r, name, dp.now()) })
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("read due deliveries for channel %s: %w", name, err)
			return t
		}
		ch := dp.settings.Load().findChannel(name) // a reload may have replaced or removed it
		if ch == nil || len(due) == 0 {
			return t
		}
		begun := dp.options.Now()
		state, sendErr, err := dp.attemptDelivery(ctx, timeUp, ch, due[0])
		if err != nil {
			t.left, t.err = 0, fmt.Errorf("delivery %s: %w", due[0].ID, err)
			return t
		}
		if state == "" {
			continue
		}
		t.states[state]++
		paused := dp.recordHealth(ch.Name(), sendErr)
		failedSlowly := sendErr != nil && dp.options.Now().Sub(begun) > slowAttempt
		if paused || failedSlowly {
			t.left = 0
			return t
		}
	}
	return t
}
