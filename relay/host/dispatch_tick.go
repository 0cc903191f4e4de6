package host

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
)

// Report is the result of one tick.
type Report struct {
	Relay       RelayReport   `json:"relay"`
	LAN         LANReport     `json:"lan"`
	Receipts    ReceiptReport `json:"lan_receipts"`
	Unconfirmed int           `json:"unconfirmed"` // messages that were not confirmed by their deadline
	GivenUp     int           `json:"given_up"`    // messages abandoned after 72 hours of attempts
	Retried     int           `json:"retried"`     // items accepted from quarantine
	More        bool          `json:"more"`        // more work is due immediately
}

// Tick runs one round of a daemon's work, and waits for all of it. It sends the mail and
// receipts that are due, using the relay and then the LAN, and then enforces
// deadlines. Failures of peers or the relay go into the report. An error means a local
// failure.
func (h *Host) Tick(ctx context.Context) (report Report, err error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	return newDispatcher(h).runRound(ctx)
}

// Once sends everything that is due, receives until the relay's queue is empty, and
// returns. It suits scripts and hosts that are not always running.
func (h *Host) Once(ctx context.Context) (total Report, err error) {
	lock, err := hostdir.LockDaemonAfterStandIn(ctx, h.opts.Home)
	if err != nil {
		return Report{}, err
	}
	defer lock.Unlock()
	defer h.describeDaemon(nil)()
	h.addIndexes(ctx)
	h.relay.tokens.waitLonger()
	idle := 0
	for range 1000 {
		url := h.relayURL()
		r, err := h.Tick(ctx)
		if err != nil {
			return total, err
		}
		total = total.plus(r)
		total.More = r.More
		if r.leavesWork() || h.relayURL() != url || h.self.HasReplaced(h.Key()) {
			continue
		}
		// The tick may have queued mail or receipts again, and the next run may be hours away.
		due, err := h.anyDue(ctx)
		idle++
		if err != nil || !due || idle > 2 {
			return total, err
		}
	}
	return total, nil
}

func (h *Host) anyDue(ctx context.Context) (due bool, err error) {
	err = h.db.Read(ctx, func(t *hostdb.Tx) error {
		for _, q := range hostdb.Queues {
			hostIDs, err := q.DueHosts(t)
			due = len(hostIDs) > 0
			if due || err != nil {
				return err
			}
		}
		g, err := hostdb.LoadGroups(t)
		due = len(g.Due(t.Now)) > 0
		return err
	})
	return due, err
}

// plus returns the sum of two reports. The relay's state is taken from n, if it has one.
func (r Report) plus(n Report) Report {
	r.Relay.add(n.Relay)
	if n.Relay.State != "" {
		r.Relay.State, r.Relay.Detail = n.Relay.State, n.Relay.Detail
	}
	return Report{
		Relay:       r.Relay,
		LAN:         r.LAN.plus(n.LAN),
		Receipts:    r.Receipts.plus(n.Receipts),
		Unconfirmed: r.Unconfirmed + n.Unconfirmed, GivenUp: r.GivenUp + n.GivenUp, Retried: r.Retried + n.Retried,
		More: r.More || n.More,
	}
}

// sentAny reports whether a row has left its queue.
func (r Report) sentAny() bool {
	return r.Relay.Accepted+r.Relay.ReceiptsSent+r.LAN.Sent+r.LAN.Rejected+r.Receipts.Sent > 0
}

// madeProgress reports whether anything was sent or received. It prevents a busy loop
// when a relay keeps claiming to have more items.
func (r Report) madeProgress() bool { return r.sentAny() || r.Relay.receivedAny() }

// leavesWork reports whether the next tick should start at once.
func (r Report) leavesWork() bool {
	if r.Relay.Received > 0 { // received mail has queued receipts
		return true
	}
	return r.More && r.madeProgress()
}

// RetryFailedPushes makes the mail due whose last push has failed. Otherwise [Host.Once] would skip it,
// and could not show whether the relay accepts mail again.
func (h *Host) RetryFailedPushes(ctx context.Context) error {
	return h.db.WriteIf(ctx, hostdb.AnyFailedPush, hostdb.RetryFailedPushes)
}

// CheckRelayUse returns an error that matches ErrRelayUnusable if a relay is set, and r, the result
// of [Host.Once], shows that it could not be used. The relay's rejection of single messages, as for
// a peer's full queue, is not such a failure.
func (h *Host) CheckRelayUse(ctx context.Context, r RelayReport) error {
	switch {
	case h.relayURL() == "":
		return nil
	case r.State == "": // no pass has run
		return fmt.Errorf("%w: %s", ErrRelayUnusable, errLeft.detail)
	case !hostdb.IsWorking(r.State):
		return fmt.Errorf("%w (%s): see agentmbx doctor", ErrRelayUnusable, r.State)
	case r.Failed == 0:
		return nil
	}
	// The state is that of the last round, which does not repeat a failed push.
	failed, err := h.db.ReadValue(ctx, hostdb.AnyFailedPush)
	if failed {
		return fmt.Errorf("%w to send mail: see agentmbx sent", ErrRelayUnusable)
	}
	return err
}
