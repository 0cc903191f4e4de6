package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// pushLastResends pushes the mail that the relay may have lost, because nothing resends it once this
// host has left. A failure must not keep the host from leaving, and that mail then counts as abandoned.
func (x *relayExit) pushLastResends(ctx context.Context, peers []*hostdb.Peer) {
	for {
		var report RelayReport
		rows, err := x.loadDueResends(ctx, peers)
		if err == nil {
			err = x.session.pushMail(ctx, rows, nil, &report)
		}
		if err != nil {
			x.log.Warn("cannot resend the mail that the relay may have lost", "err", err)
		}
		if err != nil || report.Accepted == 0 {
			return
		}
	}
}

// loadDueResends queues the next portion of the mail that is due for a resend, and returns the due rows that a relay has accepted before.
func (h *Host) loadDueResends(ctx context.Context, peers []*hostdb.Peer) ([]outboxRow, error) {
	return h.db.WriteValue(ctx, func(t *hostdb.Tx) (rows []outboxRow, err error) {
		if _, err := hostdb.ResendDue(t, t.Now); err != nil {
			return nil, err
		}
		for _, p := range peers {
			var due []outboxRow
			err := hostdb.MailQueue.EachDueFor(t, p.HostID, func() bool { return true }, func(scan func(...any) error) error {
				r, err := scanMail(p.HostID, scan)
				if r.repush {
					due = append(due, r)
				}
				return err
			})
			if err != nil {
				return nil, err
			}
			rows = append(rows, inSendOrder(due)...)
		}
		return rows, nil
	})
}
