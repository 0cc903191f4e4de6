package demo

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// singleMessages is the number of messages that the demo sends outside injectFailures.
const singleMessages = 8

// injectFailures makes both hosts send while it kills and restarts the relay and a daemon.
// These events are tied to message counts, not times, so that they also happen in a short
// run. Each kill has mail in flight, and at least one message is sent between events.
func (d *demo) injectFailures(ctx context.Context) error {
	n := d.messages - singleMessages
	breaks := []struct {
		percent int // share of the messages sent before the event
		do      func(ctx context.Context, sent int) error
		kills   bool
	}{
		{14, d.killRelay, true}, {26, d.restartRelay, false},
		{34, d.killRelay, true}, {46, d.restartRelay, false},
		{60, d.killWork, true}, {72, d.restartWork, false},
	}
	pace := time.NewTicker(sendInterval(n))
	defer pace.Stop()
	hosts := [2]*demoHost{d.home, d.work}
	for i := range n {
		d.showProgress("%d of %d sent", i, n)
		if _, err := d.sendMessage(ctx, hosts[i%2], hosts[1-i%2], fmt.Sprintf("message %d of %d", i+1, n)); err != nil {
			return err
		}
		if len(breaks) > 0 && breaks[0].percent*n/100 <= i {
			ready := true
			last := n-i <= len(breaks)
			if breaks[0].kills && !last { // near the end, kill at once, while the last message is in flight
				var err error
				if ready, err = d.waitAndCheckInFlight(ctx); err != nil {
					return err
				}
			}
			if ready {
				if err := breaks[0].do(ctx, i+1); err != nil {
					return err
				}
				breaks = breaks[1:]
			}
		}
		select {
		case <-pace.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	open, err := d.countInFlight(ctx)
	d.printDetail("All %s are sent; %s not confirmed yet. A host keeps the messages and receipts\nthat it could not push, and retries after 5 seconds, then 10, 20 and so on.",
		display.Plural(n, "message"), display.PluralOf(open, "is", "are"))
	d.printDetail("If the relay's response is lost, the host resends the message. It is stored once.")
	return err
}

// sendInterval returns the delay between n messages, so that sending takes at most about
// six seconds.
func sendInterval(n int) time.Duration {
	return min(6*time.Second/time.Duration(n), 50*time.Millisecond)
}

// countInFlight counts the messages whose senders have no receipt yet.
func (d *demo) countInFlight(ctx context.Context) (int, error) {
	c, err := d.currentCounts(ctx)
	return c.Sent - c.Confirmed, err
}

// waitAndCheckInFlight sleeps for a short random time, then reports whether any message is
// in flight.
func (d *demo) waitAndCheckInFlight(ctx context.Context) (bool, error) {
	if err := backoff.Sleep(ctx, rand.N(50*time.Millisecond)); err != nil {
		return false, err
	}
	n, err := d.countInFlight(ctx)
	return n > 0, err
}

func (d *demo) killRelay(ctx context.Context, sent int) error {
	d.relay.kill()
	d.result.RelayKills++
	n, err := d.countInFlight(ctx)
	d.printDetail("%4d sent   kill -9 of the relay; in flight: %d", sent, n)
	return err
}

func (d *demo) restartRelay(ctx context.Context, sent int) error {
	n, err := d.countInFlight(ctx)
	if err != nil {
		return err
	}
	d.printDetail("%4d sent   the relay restarts on the same store; in flight: %d", sent, n)
	return d.startRelayProcess(ctx)
}

func (d *demo) killWork(ctx context.Context, sent int) error {
	d.work.kill()
	d.result.HostKills++
	n, err := d.countInFlight(ctx)
	d.printDetail("%4d sent   kill -9 of work's daemon; in flight: %d", sent, n)
	return err
}

func (d *demo) restartWork(ctx context.Context, sent int) error {
	d.printDetail("%4d sent   work's daemon restarts and pushes the mail queued on its disk", sent)
	return d.startDaemon(ctx, d.work)
}
