package host

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// receiptsThrough returns the time up to which a missing receipt was really not
// sent, rather than still waiting at the relay. After an hour without reading the
// relay's queue to its end, the host stops waiting for it.
func (rt *relayTransport) receiptsThrough(t *tx) (int64, error) {
	url := rt.relayURL()
	l, err := hostdb.LoadLink(t, url)
	if url == "" || l.BehindSteps == maxBehindSteps {
		return t.Now, err
	}
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return min(rt.drained.UnixMilli(), t.Now), err
}

// enforceDeadlines resends or ends what has waited long enough. Most ticks write nothing.
func (h *Host) enforceDeadlines(ctx context.Context, started int64, report *Report) error {
	var through int64
	return h.db.WriteIf(ctx, func(t *tx) (_ bool, err error) {
		if through, err = h.relay.receiptsThrough(t); err != nil {
			return false, err
		}
		return hostdb.AnyDeadlinePassed(t, through)
	}, func(t *tx) (err error) {
		if err := errors.Join(hostdb.ResetFutureTimes(t), hostdb.ResendDue(t, through), hostdb.ResendHandedOver(t, through)); err != nil {
			return err
		}
		if report.Unconfirmed, err = h.expireUnconfirmed(t, through); err != nil {
			return err
		}
		if report.GivenUp, err = h.expireOutbox(t, started); err != nil {
			return err
		}
		return errors.Join(h.checkNamesDue(t, through), hostdb.ExpireReceipts(t, started), hostdb.DeleteExpiredTokens(t))
	})
}
