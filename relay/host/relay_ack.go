package host

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxUnackedReceipts limits the receipts that wait for a later ack, because they count against
// this host's quotas until then.
const maxUnackedReceipts = 20

// postponedAcks counts the receipts that are stored and wait for a later ack. The long poll adds to
// the count, and any goroutine that acks clears it. It is atomic, and has no lock.
type postponedAcks struct {
	receipts atomic.Int64
}

// postpone reports whether the ack of a long poll's page can wait for the next ack, or else
// for ackReceipts. It can if the page has only receipts, and no more than limit would wait.
func (a *postponedAcks) postpone(page client.Page, limit int64) bool {
	for _, it := range page.Items {
		if it.Kind != wire.KindReceipt {
			return false
		}
	}
	return !page.More && a.receipts.Add(int64(len(page.Items))) <= limit
}

// isPending reports whether any receipt waits for an ack.
func (a *postponedAcks) isPending() bool { return a.receipts.Load() > 0 }

// clear precedes an ack. It reports whether any receipt was waiting.
func (a *postponedAcks) clear() (wasPending bool) { return a.receipts.Swap(0) > 0 }

// ackReceipts sends the ack that was postponed, if no other ack has covered it.
func (s *session) ackReceipts(ctx context.Context) error {
	if wasPending := s.transport.unacked.clear(); !wasPending {
		return nil
	}
	restored, err := s.ackStored(ctx)
	if restored || err != nil {
		s.transport.sessions.doubtInfo()
		s.transport.backoff.recordPull(err)
	}
	if _, failed := errors.AsType[*relayError](err); failed {
		return nil // it must not hold up mail; the next poll repeats the ack, and reports a failure
	}
	return err
}

// ackStored acknowledges every stored item, unless that has been done.
func (s *session) ackStored(ctx context.Context) (restored bool, err error) {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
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
	s := rt.sessions.last()
	if s == nil || s.v1 || s.url != rt.relayURL() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopAckTimeout)
	defer cancel()
	r, err := rt.db.Load(ctx, hostdb.LoadRelay, s.url)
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
	s.transport.unacked.clear()
	ack, err := s.client.Ack(ctx, s.relayCaller(), s.epoch, lastSeq)
	var status *client.StatusError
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
	return false, s.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := s.checkKey(); err != nil {
			return err
		}
		return hostdb.SetAcked(t, s.url, s.epoch, lastSeq)
	})
}
