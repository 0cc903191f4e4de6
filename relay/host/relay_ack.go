package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxUnackedReceipts limits the receipts that wait for a later ack, because they count against
// this host's quotas until then.
const maxUnackedReceipts = 20

// postponeAck reports whether the ack of a long poll's page can wait for the next ack, or else
// for ackReceipts. It can if the page has only a few receipts.
func (s *session) postponeAck(page relayclient.Page) bool {
	for _, it := range page.Items {
		if it.Kind != wire.KindReceipt {
			return false
		}
	}
	return !page.More && s.transport.unacked.Add(int64(len(page.Items))) <= s.maxUnacked
}

// ackReceipts sends the ack that postponeAck left out, if no other ack has covered it.
func (s *session) ackReceipts(ctx context.Context) error {
	if s.transport.unacked.Swap(0) == 0 {
		return nil
	}
	restored, err := s.ackStored(ctx)
	if restored || err != nil {
		s.transport.doubts.Add(1)
		s.transport.backoff.recordPull(err)
	}
	if _, failed := errors.AsType[*relayError](err); failed {
		return nil // it must not hold up mail; the next poll repeats the ack, and reports a failure
	}
	return err
}

// ackStored acknowledges every stored item, unless that has been done.
func (s *session) ackStored(ctx context.Context) (restored bool, err error) {
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
	if err != nil || r.Epoch != s.epoch || r.Acked >= r.Position {
		return false, err
	}
	if err := s.checkKey(); err != nil { // the position may be the new key's
		return false, err
	}
	return s.ackThrough(ctx, r.Position)
}

// stopAckTimeout is the longest that the last ack delays the stop of a daemon.
const stopAckTimeout = 2 * time.Second

// ackBeforeStop acknowledges what a stopping daemon has received. Those items would otherwise count against
// its quotas, and look undelivered to the operator, until its next start.
func (rt *relayTransport) ackBeforeStop(ctx context.Context) {
	rt.mu.Lock()
	s := rt.lastOpened
	rt.mu.Unlock()
	if s == nil || s.v1 || s.url != rt.relayURL() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopAckTimeout)
	defer cancel()
	r, err := hostdb.Load(ctx, rt.db, hostdb.LoadRelay, s.url)
	if err == nil && r.State != hostdb.RelayMismatch && !hostdb.IsRefusal(r.State) {
		_, err = s.ackStored(ctx)
	}
	if err != nil {
		rt.log.Info("cannot ack the last items before stopping: the next start will", "err", err)
	}
}

// ackThrough acknowledges the stored items up to lastSeq. A failure loses nothing, because
// the relay keeps the items and the next ack covers them. restored reports that the relay
// was restored to an earlier state, so receiving must start over.
func (s *session) ackThrough(ctx context.Context, lastSeq int64) (restored bool, err error) {
	s.transport.unacked.Store(0)
	ack, err := s.client.Ack(ctx, s.relayCaller(), s.epoch, lastSeq)
	var status *relayclient.StatusError
	switch epoch := s.changedEpoch(err); {
	case epoch != "":
		return true, s.recoverFromRestore(ctx, epoch, "")
	case errors.As(err, &status) && status.Code == "BAD_ACK":
		return true, s.recoverFromRestore(ctx, s.epoch, fmt.Sprintf("the relay has no record of item %d, which this host already received", lastSeq))
	case err != nil:
		return false, s.translateError(err)
	}
	s.crashPoint("receive:acked") // a crash here only repeats the ack, which is harmless
	if ack.AckedThrough > lastSeq {
		if err := s.checkAck(ctx, ack.AckedThrough); err != nil {
			return false, err
		}
	}
	return false, s.db.Write(ctx, func(t *tx) error {
		if err := s.checkKey(); err != nil {
			return err
		}
		return hostdb.SetAcked(t, s.url, s.epoch, lastSeq)
	})
}
