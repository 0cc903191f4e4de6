package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// LANReport counts the outcomes of the LAN deliveries in one tick.
type LANReport struct {
	Sent     int `json:"sent"`     // messages that the peer accepted
	Failed   int `json:"failed"`   // messages that will be retried
	Rejected int `json:"rejected"` // messages that the peer rejected permanently
}

func (r LANReport) plus(n LANReport) LANReport {
	return LANReport{r.Sent + n.Sent, r.Failed + n.Failed, r.Rejected + n.Rejected}
}

const (
	maxLANCalls    = 128              // peers contacted concurrently
	maxLANBatch    = 1 << 20          // bytes of envelopes in one call: half a minute at 256 kbit/s
	maxTimePerPeer = 15 * time.Second // after this, a peer's remaining mail waits for the next tick
	probeInterval  = time.Minute
	probeTimeout   = 15 * time.Second
)

var errRelayOnly = errors.New("mail that the relay accepted is not sent over the LAN")

// takesRelayedMail reports whether mail that a relay once accepted may use the LAN. While a relay
// is set it may not, even if a resend fails, because the operator may be holding it.
func (lt *lanTransport) takesRelayedMail() bool { return lt.relayURL() == "" }

// postponeRelayed schedules the retry of the rows that may not use the LAN, and returns the others.
func (lt *lanTransport) postponeRelayed(ctx context.Context, rows []outboxRow) (others []outboxRow, err error) {
	var failed []outboxRow
	for _, r := range rows {
		if !r.repush || lt.takesRelayedMail() {
			others = append(others, r)
		} else if r.relayError != "" { // otherwise the relay was set just now, and the row stays due
			failed = append(failed, r)
		}
	}
	if len(failed) == 0 {
		return others, nil
	}
	return others, lt.db.Write(ctx, func(t *hostdb.Tx) error { return postponeMail(t, errRelayOnly, failed...) })
}

// sendMailTo sends a peer its due rows, and the mail that must arrive before them.
func (lt *lanTransport) sendMailTo(ctx context.Context, hostID string, rows []outboxRow) (report LANReport, err error) {
	if rows, err = lt.postponeRelayed(ctx, rows); err != nil {
		return report, err
	}
	var p *hostdb.Peer
	var messages []outboxRow
	err = lt.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if p, err = hostdb.FindPeer(t, hostID); err != nil || p == nil || p.Paused {
			return err
		}
		for _, r := range rows {
			if still, err := hostdb.InOutbox(t, r.msg, hostID); err != nil {
				return err
			} else if still {
				messages = append(messages, r)
			}
		}
		return nil
	})
	if err != nil || len(messages) == 0 {
		return report, err
	}
	enc, cause := lt.ensureEncKey(ctx, p)
	started := lt.now()
	messages = inSendOrder(messages)
	for after := ""; cause == nil && len(messages) > 0; {
		if lt.now().Sub(started) > maxTimePerPeer {
			break // the rest stays due, so that the peer's receipts are not held up
		}
		next, err := lt.db.ReadValue(ctx, func(t *hostdb.Tx) ([]outboxRow, error) { return lt.orderForLAN(t, messages, after) })
		if err != nil {
			return report, err
		}
		if after == "" && p.LANFailed && next[0].early { // do not seal a backlog for a peer that may still be down
			next = next[:1]
		}
		batch, sealed, left, err := lt.sealBatch(ctx, next, enc, &report)
		if err != nil {
			return report, err
		}
		after = next[len(next)-len(left)-1].msg
		messages = slices.DeleteFunc(messages, func(r outboxRow) bool { return r.msg <= after })
		if len(batch) == 0 {
			continue
		}
		var results []lan.Result
		cause = lt.budgetFor(hostID).Do(ctx, func() (err error) {
			results, err = lt.client.Envelopes(ctx, lt.signingCaller(), p.Addr, batch)
			return err
		})
		if cause != nil {
			messages = append(slices.DeleteFunc(sealed, func(r outboxRow) bool { return r.early }), messages...)
			break
		}
		taken, err := lt.applyResults(ctx, p, sealed, results)
		if err != nil {
			return report, err
		}
		report = report.plus(taken)
	}
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	if cause == nil {
		return report, lt.recordContact(ctx, p)
	}
	err = lt.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := postponeMail(t, cause, messages...); err != nil {
			return err
		}
		return recordLANFailure(t, p, cause)
	})
	report.Failed += len(messages)
	return report, err
}

// sealBatch loads and seals as many messages as fit in one request, so that a peer that
// hangs holds no more than that in memory. A message that cannot be read or sealed is
// postponed with the reason, so that it does not block the others.
func (lt *lanTransport) sealBatch(ctx context.Context, messages []outboxRow, enc wire.EncPublicKey, report *LANReport) (batch [][]byte, sealed, left []outboxRow, err error) {
	size := 0
	for i, row := range messages {
		var sealedBytes []byte
		env, err := lt.db.ReadValue(ctx, row.load)
		if errors.Is(err, errNotQueued) {
			continue
		}
		if err == nil {
			if sealedBytes, err = wire.Seal(env, enc, lt.self.Keyring().Key, lt.self.Name()); err != nil {
				err = sealError(err)
			}
		}
		if cause := err; errors.Is(cause, errUnreadable) || errors.Is(cause, errSeal) {
			if row.early {
				continue // its own attempts report the cause
			}
			if err = lt.db.Write(ctx, func(t *hostdb.Tx) error { return postponeMail(t, cause, row) }); err == nil {
				report.Failed++
				continue
			}
		}
		if err != nil {
			return nil, nil, nil, err
		}
		isFull := size+len(sealedBytes) > maxLANBatch || len(batch) == lan.MaxEnvelopes
		if len(batch) > 0 && isFull {
			return batch, sealed, messages[i:], nil
		}
		size += len(sealedBytes)
		batch, sealed = append(batch, sealedBytes), append(sealed, row)
	}
	return batch, sealed, nil, nil
}

var errSeal = errors.New("cannot encrypt the message")

func sealError(err error) error { return fmt.Errorf("%w: %w", errSeal, err) }

// applyResults removes the messages from the outbox according to the peer's results. A
// missing or unknown result counts as a rejection, and the sender is alerted.
func (lt *lanTransport) applyResults(ctx context.Context, p *hostdb.Peer, messages []outboxRow, results []lan.Result) (report LANReport, err error) {
	err = lt.db.Write(ctx, func(t *hostdb.Tx) error {
		for i, l := range messages {
			// A receipt may have overtaken this response.
			waiting, err := hostdb.InOutbox(t, l.msg, l.hostID)
			if err != nil {
				return err
			}
			if !waiting {
				report.Sent++
				continue
			}
			result := resultAt(results, i).Result
			if result == resultAccepted || result == resultDuplicate {
				report.Sent++
				if err := hostdb.MarkHandedOver(t, l.msg, l.hostID); err != nil {
					return err
				}
				continue
			}
			if l.early {
				continue // the relay may have a copy, so its own attempts decide
			}
			report.Rejected++
			reason := "the host's response has no result for this message"
			if after, ok := strings.CutPrefix(result, "rejected:"); ok {
				reason = "the host refused it: " + display.Line(after)
			}
			if err := lt.host.markUndelivered(t, l.msg, p.HostID, "rejected", reason); err != nil {
				return err
			}
		}
		return nil
	})
	return report, err
}

// resultAt returns the result for item i, or the zero value if the response has too few.
func resultAt[T any](results []T, i int) (result T) {
	if i < len(results) {
		return results[i]
	}
	return result
}

// ensureEncKey returns the peer's pinned encryption key, fetching it from the peer if none
// is pinned.
func (lt *lanTransport) ensureEncKey(ctx context.Context, p *hostdb.Peer) (wire.EncPublicKey, error) {
	switch {
	case lt.off.Load():
		return wire.EncPublicKey{}, errLANOff
	case p.Addr == "":
		return wire.EncPublicKey{}, fmt.Errorf("no address is known: %w", lan.ErrUnreachable)
	case !p.EncKey.IsZero():
		return p.EncKey, nil
	}
	return lt.fetchEncKey(ctx, p)
}

var errBadEncKey = errors.New("the peer's encryption key is not signed by its paired key")

func (lt *lanTransport) fetchEncKey(ctx context.Context, p *hostdb.Peer) (wire.EncPublicKey, error) {
	host, enc, sig, err := lt.client.EncKey(ctx, lt.signingCaller(), p.Addr)
	if err != nil {
		return wire.EncPublicKey{}, err
	}
	if wire.FoldName(host) != p.HostID || !p.Key.Verify(wire.EncKeyV1Payload(host, enc), sig) {
		err := lt.db.Write(ctx, func(t *hostdb.Tx) error {
			return hostdb.Audit(t, "enc_key.rejected", p.Name+": "+errBadEncKey.Error())
		})
		return wire.EncPublicKey{}, errors.Join(errBadEncKey, err)
	}
	if enc == p.EncKey {
		return enc, nil
	}
	return enc, lt.db.Write(ctx, func(t *hostdb.Tx) error {
		// Match the host key too, because the peer may have rotated it during the request.
		n, err := hostdb.PinEncKey(t, p, enc)
		if err != nil || n == 0 {
			return err
		}
		return hostdb.Audit(t, "enc_key.pinned", p.Name)
	})
}

// postponeMail schedules a retry for messages that neither the relay nor the LAN delivered.
func postponeMail(t *hostdb.Tx, cause error, messages ...outboxRow) error {
	for _, m := range messages {
		if err := m.postpone(t, cause); err != nil {
			return err
		}
	}
	return nil
}
