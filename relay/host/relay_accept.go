package host

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pushBatch pushes items and stores the results. cause is the error of the push request,
// and err is any other error.
func (ps *pusher) pushBatch(ctx context.Context, batch []outgoingItem) (cause, err error) {
	own := ps.self.PublicKey()
	ps.crashPoint("push:stored")
	results, err := ps.sendItems(ctx, batch)
	if err != nil {
		return err, nil
	}
	ps.crashPoint("push:answered")
	var done RelayReport
	newEpoch := ""
	err = ps.db.Write(ctx, func(t *hostdb.Tx) error {
		reached := map[string]bool{}
		for i, p := range batch {
			epoch, err := ps.applyResult(t, p, resultAt(results, i), own, &done)
			if err != nil {
				return err
			}
			if epoch != "" && epoch != ps.epoch {
				newEpoch = epoch
			}
			if epoch != "" {
				reached[p.peer.HostID] = true
			}
		}
		return hostdb.RetryRefusedByPeer(t, reached)
	})
	if err != nil {
		return nil, err
	}
	ps.report.add(done)
	if newEpoch != "" {
		return nil, ps.recoverFromRestore(ctx, newEpoch, "")
	}
	return nil, nil
}

// sendItems makes one push request.
func (ps *pusher) sendItems(ctx context.Context, batch []outgoingItem) (results []client.PushResult, err error) {
	items := make([]client.Item, len(batch))
	for i := range batch {
		items[i] = batch[i].item
	}
	err = ps.transport.budget.Do(ctx, func() (err error) {
		results, err = ps.client.Push(ctx, ps.relayCaller(), items)
		return err
	})
	if err == nil {
		ps.transport.backoff.push.Reset()
	}
	return results, err
}

// applyResult handles the relay's result for one item. The item counts as accepted only if
// the relay signed a statement for exactly these bytes, this target and this sender.
func (ps *pusher) applyResult(t *hostdb.Tx, it outgoingItem, r client.PushResult, own wire.PublicKey, report *RelayReport) (epoch string, err error) {
	if refusal, rejected := strings.CutPrefix(r.Status, "rejected:"); rejected {
		if it.mail != nil {
			report.Rejected++
		}
		return "", ps.recordRefusal(t, it, refusal)
	}
	if r.Status != resultAccepted && r.Status != resultDuplicate {
		report.Failed++
		return "", ps.recordBadAccept(t, it, "the relay's response has no result for this item")
	}
	a, target, err := checkAccept(r, ps.relayKey, own, it)
	if err != nil {
		report.Failed++
		return "", ps.recordBadAccept(t, it, "the relay's signed accept is invalid: "+err.Error())
	}
	if it.receipt != nil {
		report.ReceiptsSent++
		return a.Epoch, it.receipt.MarkRelayed(t, it.receipt.hostID, it.receipt.wire, retention(ps.published.limits.RetentionDays))
	}
	report.Accepted++
	return a.Epoch, ps.recordAccept(t, it, a, target, r)
}

func checkAccept(r client.PushResult, relay, own wire.PublicKey, it outgoingItem) (wire.Accept, wire.AcceptTarget, error) {
	a, err := wire.VerifyAccept(r.Accept, r.Sig, relay)
	if err != nil {
		return a, wire.AcceptTarget{}, err
	}
	if a.SenderPubkey != own || a.ItemID != it.item.ID {
		return a, wire.AcceptTarget{}, errors.New("wrong item ID or sender")
	}
	for _, target := range a.Targets {
		if target.HostPubkey == it.item.Target {
			if target.WireHash != it.hash {
				return a, target, errors.New("wrong content hash")
			}
			return a, target, nil
		}
	}
	return a, wire.AcceptTarget{}, errors.New("wrong target host")
}

// recordBadAccept records that the relay's result for an item was missing or invalid. The
// item stays queued.
func (ps *pusher) recordBadAccept(t *hostdb.Tx, it outgoingItem, reason string) error {
	ps.transport.sessions.markStale() // the relay may have a new key
	it.setRelayError(hostdb.FaultItem, reason)
	if err := hostdb.Audit(t, "relay.bad_accept", it.item.ID+" for "+it.peer.Name+": "+reason); err != nil || it.mail == nil {
		return err
	}
	return recordRelayError(t, it.mail, hostdb.FaultItem, reason)
}

func (ps *pusher) setRefusal(it outgoingItem, refusal string) {
	it.setRelayError(refusalFault(refusal), "the relay refused it: "+display.Line(refusal))
	if it.fault == hostdb.FaultTarget {
		ps.transport.requestRotationLookup()
	}
}

// recordRefusal records a rejection. The item stays queued for both transports.
func (ps *pusher) recordRefusal(t *hostdb.Tx, it outgoingItem, refusal string) error {
	ps.setRefusal(it, refusal)
	if it.receipt != nil {
		return ps.transport.host.handleRefusedReceipt(t, *it.receipt, refusal)
	}
	if err := hostdb.Audit(t, "relay.push_rejected", it.item.ID+" for "+it.peer.Name+": "+refusal); err != nil {
		return err
	}
	if refusal == "conflict" {
		return recordConflict(t, ps.session, it)
	}
	if it.fault == hostdb.FaultQuota {
		anySize, err := ps.refusesAnySize(t, it, refusal)
		if err != nil {
			return err
		}
		if !anySize {
			it.fault = hostdb.FaultQuotaSize
		}
	}
	ps.blocked.record(it.mail)
	return recordRelayError(t, it.mail, it.fault, it.relayError)
}

// refusesAnySize reports whether a quota refused a message only for the number of items, so that
// a smaller one would not fit either.
func (ps *pusher) refusesAnySize(t *hostdb.Tx, it outgoingItem, refusal string) (bool, error) {
	switch {
	case int64(len(it.item.Wire)) > ps.published.quotaBytes:
		return false, nil
	case strings.HasPrefix(refusal, "quota:queue depth"), strings.HasPrefix(refusal, "quota:owner queue depth"):
		return true, nil
	case !strings.HasPrefix(refusal, "quota:sender share"), ps.published.shareItems <= 0:
		return false, nil
	}
	// The relay does not say whether the share has run out of items or of bytes.
	if full, counted := ps.shareFull[it.peer.HostID]; counted {
		return full, nil
	}
	full, err := hostdb.RelayHasAtLeast(t, it.peer.HostID, ps.published.shareItems)
	ps.shareFull[it.peer.HostID] = full
	return full, err
}

// recordConflict handles a relay that accepted this message earlier with other bytes:
// those sealed for the peer's former key, or by this host before a restore. The
// message may well have arrived, so it gets the deadline of relayed mail and can
// end as unconfirmed, but not as undelivered. It stays in the outbox, since a
// rejection is not signed.
func recordConflict(t *hostdb.Tx, s *session, it outgoingItem) error {
	it.mail.repush = true
	c := s.relayCopy(it)
	c.Deadline = t.Now + (retention(s.published.limits.RetentionDays) + hostdb.DeadlineGrace).Milliseconds()
	if err := c.SaveConflict(t); err != nil {
		return err
	}
	return recordRelayError(t, it.mail, hostdb.NoFault, "the relay accepted an earlier copy (conflict); waiting for the host to confirm it")
}

func (s *session) relayCopy(it outgoingItem) hostdb.RelayCopy {
	return hostdb.RelayCopy{Msg: it.mail.msg, HostID: it.mail.hostID, Relay: s.url, Epoch: s.epoch, Target: it.item.Target, Hash: it.hash}
}

const notConfirmed = "it left the relay without being confirmed, and was sent again"

// recordAccept moves a message from the outbox to relay_sent. Its sealed bytes are kept
// until the recipient confirms it.
func (ps *pusher) recordAccept(t *hostdb.Tx, it outgoingItem, a wire.Accept, target wire.AcceptTarget, r client.PushResult) error {
	msg, hostID := it.mail.msg, it.mail.hostID
	waiting, err := hostdb.InOutbox(t, msg, hostID)
	if err != nil {
		return err
	}
	c := ps.relayCopy(it)
	c.Seq, c.Epoch, c.Accept, c.Sig = target.Seq, a.Epoch, r.Accept, r.Sig
	c.AcceptedAt, c.Deadline = clampAccept(a, ps.published.limits.RetentionDays, it.sealedAt, t.Now)
	if !waiting { // a receipt overtook the response; still record that the relay carried the message
		return c.SaveSettled(t)
	}
	resent, err := c.LoadResend(t)
	if err != nil {
		return err
	}
	if resent && r.Status == resultAccepted {
		c.Fetched++
		if c.Deadline < t.Now && it.peer.Confirms { // the deadline passed while this host was asleep
			c.Deadline = t.Now + hostdb.DeadlineGrace.Milliseconds()
		}
	}
	if err := c.SaveAccepted(t, r.Status == resultAccepted); err != nil {
		return err
	}
	if err := errors.Join(hostdb.RemoveFromOutbox(t, msg, hostID), hostdb.SetRouteState(t, msg, hostID, "relay-accepted")); err != nil || c.Fetched == 0 {
		return err
	}
	return hostdb.SetRouteError(t, msg, hostID, notConfirmed)
}

// Default and upper bound for the times that a relay supplies, which are not trusted.
const (
	defaultRetention = 14 // days
	maxWireLife      = hostdb.OutboxLife + hostdb.MaxRetention + hostdb.DeadlineGrace
)

// clampAccept returns the time when a relay accepted an item and the deadline for its
// confirmation, both clamped to plausible values. The deadline is at most maxWireLife after
// sealing (the longest time in the outbox plus the longest at a relay), so the sender gets
// a final outcome however often the relay loses its store.
func clampAccept(a wire.Accept, retentionDays int, sealed, now int64) (at, deadline int64) {
	if parsed, err := wire.ParseTime(a.At); err == nil {
		at = parsed.UnixMilli()
	}
	at = min(max(at, sealed), now+wire.MaxAhead.Milliseconds()) // the clock may have been ahead at sealing
	return at, min(at+(retention(retentionDays)+hostdb.DeadlineGrace).Milliseconds(), sealed+maxWireLife.Milliseconds())
}

// retention clamps the retention that a relay advertises.
func retention(days int) time.Duration {
	if days <= 0 {
		days = defaultRetention
	}
	return min(time.Duration(min(days, 1000))*24*time.Hour, hostdb.MaxRetention)
}
