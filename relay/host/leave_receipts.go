package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// A peer that gets the notice of a host's departure reports its unconfirmed mail as lost, so the
// receipts go first. Each gets one attempt: a failure must not keep the host from leaving.

// pushLastReceipts sends the receipts for peers through the relay.
func (x *relayExit) pushLastReceipts(ctx context.Context, peers []*hostdb.Peer) {
	var report RelayReport
	receipts, err := x.loadLastReceipts(ctx, peers...)
	if err == nil {
		err = x.session.pushMail(ctx, nil, receipts, &report)
	}
	x.warnOfLostReceipts(err)
}

// sendLastReceiptsOverLAN sends the receipts for p, if it has a LAN address.
func (x *relayExit) sendLastReceiptsOverLAN(ctx context.Context, p *hostdb.Peer) {
	if p.Addr == "" {
		return
	}
	receipts, err := x.loadLastReceipts(ctx, p)
	if err == nil {
		_, err = x.lan.sendReceiptsTo(ctx, p.HostID, receipts)
	}
	x.warnOfLostReceipts(err)
}

func (h *Host) warnOfLostReceipts(err error) {
	if err != nil {
		h.log.Warn("cannot send the last receipts: peers may report mail that arrived here as unconfirmed", "err", err)
	}
}

// loadLastReceipts returns up to hostdb.MaxDue receipts for each peer, whether or not they were due.
func (h *Host) loadLastReceipts(ctx context.Context, peers ...*hostdb.Peer) ([]pendingReceipt, error) {
	return h.db.WriteValue(ctx, func(t *hostdb.Tx) (receipts []pendingReceipt, err error) {
		for _, p := range peers {
			if err := hostdb.MakeReceiptsDue(t, p.HostID); err != nil {
				return nil, err
			}
			err := hostdb.ReceiptQueue.EachDueFor(t, p.HostID, func() bool { return true }, func(scan func(...any) error) error {
				r, err := scanReceipt(p.HostID, scan)
				receipts = append(receipts, r)
				return err
			})
			if err != nil {
				return nil, err
			}
		}
		return receipts, nil
	})
}
