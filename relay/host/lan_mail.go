package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// LANReport is what one pass over the LAN did.
type LANReport struct {
	Sent     int `json:"sent"`     // rows that the other host took
	Failed   int `json:"failed"`   // rows that will be tried again
	Rejected int `json:"rejected"` // rows that the other host refused for good
}

func (r LANReport) plus(n LANReport) LANReport {
	return LANReport{r.Sent + n.Sent, r.Failed + n.Failed, r.Rejected + n.Rejected}
}

const (
	maxLANCalls    = 8                // hosts called at once
	maxLANBatch    = 1 << 20          // bytes of envelopes in one call: half a minute at 256 kbit/s
	maxTimePerPeer = 15 * time.Second // before a host with more to take leaves it for the next tick
	probeInterval  = time.Minute
)

var errLANOff = errors.New("the LAN is disabled by --no-lan")

// signingCaller returns the identity that signs this host's LAN requests.
func (lt *lanTransport) signingCaller() lan.Caller {
	return lan.Caller{Host: lt.self.Name(), Key: lt.self.Keyring().Key, Port: int(lt.port.Load())}
}

// sendMail offers rows to their hosts. Those that the relay pass has taken are
// no longer in the outbox and are left alone.
func (lt *lanTransport) sendMail(ctx context.Context, rows []outboxRow) (LANReport, error) {
	return sendGrouped(ctx, rows, func(r outboxRow) string { return r.hostID }, lt.sendMailTo)
}

// sendGrouped groups items by their host, calls send for each host, and adds up the reports.
func sendGrouped[T any, R interface{ plus(R) R }](ctx context.Context, items []T, hostOf func(T) string,
	send func(ctx context.Context, hostID string, items []T) (R, error),
) (total R, err error) {
	groups := map[string][]T{}
	var hostIDs []string
	for _, item := range items {
		hostID := hostOf(item)
		if groups[hostID] == nil {
			hostIDs = append(hostIDs, hostID)
		}
		groups[hostID] = append(groups[hostID], item)
	}
	var mu sync.Mutex
	err = forEachPeer(hostIDs, func(hostID string) error {
		report, err := send(ctx, hostID, groups[hostID])
		mu.Lock()
		defer mu.Unlock()
		total = total.plus(report)
		return err
	})
	return total, err
}

// forEachPeer calls fn for every host, a few at a time: one that hangs keeps the
// others waiting only a little.
func forEachPeer[T any](hosts []T, fn func(T) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(hosts))
	slots := make(chan struct{}, maxLANCalls)
	for i, host := range hosts {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = fn(host)
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// lanMessage is a row with what is needed to seal it.
type lanMessage struct {
	outboxRow
	env wire.Envelope
}

// sendMailTo gives one host its rows.
func (lt *lanTransport) sendMailTo(ctx context.Context, hostID string, rows []outboxRow) (report LANReport, err error) {
	var p *hostdb.Peer
	var messages []lanMessage
	var unreadable []lanMessage
	err = lt.db.Read(ctx, func(t *tx) (err error) {
		if p, err = hostdb.FindPeer(t, hostID); err != nil || p == nil {
			return err
		}
		for _, r := range rows {
			if still, err := hostdb.InOutbox(t, r.msg, hostID); err != nil {
				return err
			} else if !still {
				continue
			}
			env, err := loadEnvelope(t, r.msg)
			if errors.Is(err, errUnreadable) {
				unreadable = append(unreadable, lanMessage{outboxRow: r})
				continue
			}
			if err != nil {
				return err
			}
			messages = append(messages, lanMessage{r, env})
		}
		return nil
	})
	if err == nil && len(unreadable) > 0 {
		err = lt.db.Write(ctx, func(t *tx) error { return postponeMail(t, errUnreadable, unreadable...) })
	}
	if err != nil || len(messages) == 0 || p == nil {
		return report, err
	}
	enc, cause := lt.ensureEncKey(ctx, p)
	started := lt.now()
	for cause == nil && len(messages) > 0 {
		if lt.now().Sub(started) > maxTimePerPeer {
			break // the rest stays due: the other hosts have waited long enough
		}
		batch, sealed, left, err := lt.sealBatch(ctx, messages, enc)
		if err != nil {
			return report, err
		}
		report.Failed += len(messages) - len(sealed) - len(left)
		if len(batch) > 0 {
			var results []lan.Result
			if results, cause = lt.client.Envelopes(ctx, lt.signingCaller(), p.Addr, batch); cause != nil {
				messages = append(sealed, left...)
				break
			}
			taken, err := lt.applyResults(ctx, p, sealed, results)
			if err != nil {
				return report, err
			}
			report = report.plus(taken)
		}
		messages = left
	}
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	if cause == nil {
		return report, lt.recordContact(ctx, p)
	}
	err = lt.db.Write(ctx, func(t *tx) error {
		return cmp.Or(postponeMail(t, cause, messages...), recordLANFailure(t, p, cause))
	})
	report.Failed += len(messages)
	return report, err
}

// sealBatch seals letters up to the size of one call. One that can't be sealed
// is postponed with the reason: it is its own trouble, not the others'.
func (lt *lanTransport) sealBatch(ctx context.Context, messages []lanMessage, enc wire.EncPublicKey) (batch [][]byte, sealed, left []lanMessage, err error) {
	size := 0
	for i, l := range messages {
		sealedBytes, err := wire.Seal(l.env, enc, lt.self.Keyring().Key, lt.self.Name())
		if err != nil {
			if err := lt.db.Write(ctx, func(t *tx) error { return postponeMail(t, sealError(err), l) }); err != nil {
				return nil, nil, nil, err
			}
			continue
		}
		if len(batch) > 0 && (size+len(sealedBytes) > maxLANBatch || len(batch) == lan.MaxEnvelopes) {
			return batch, sealed, messages[i:], nil
		}
		size += len(sealedBytes)
		batch, sealed = append(batch, sealedBytes), append(sealed, l)
	}
	return batch, sealed, nil, nil
}

var errSeal = errors.New("cannot encrypt the message")

func sealError(err error) error { return fmt.Errorf("%w: %w", errSeal, err) }

// applyResults ends the rows that the host has decided about. A result that is
// missing, or is none that the protocol knows, is a refusal: the sender hears.
func (lt *lanTransport) applyResults(ctx context.Context, p *hostdb.Peer, messages []lanMessage, results []lan.Result) (report LANReport, err error) {
	err = lt.db.Write(ctx, func(t *tx) error {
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

// ensureEncKey is the peer's pinned sealing key; when there is none, the peer is
// asked for it.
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

// RefreshEncKey asks a peer for its sealing key and pins it, if the paired host
// signed it.
func (h *Host) RefreshEncKey(ctx context.Context, name string) error {
	p, err := h.pairedPeer(ctx, name)
	if err != nil {
		return err
	}
	_, err = h.lan.fetchEncKey(ctx, p)
	return err
}

func (lt *lanTransport) fetchEncKey(ctx context.Context, p *hostdb.Peer) (wire.EncPublicKey, error) {
	host, enc, sig, err := lt.client.EncKey(ctx, lt.signingCaller(), p.Addr)
	if err != nil {
		return wire.EncPublicKey{}, err
	}
	if wire.FoldName(host) != p.HostID || !p.Key.Verify(wire.EncKeyV1Payload(host, enc), sig) {
		err := lt.db.Write(ctx, func(t *tx) error {
			return hostdb.Audit(t, "enc_key.rejected", p.Name+": "+errBadEncKey.Error())
		})
		return wire.EncPublicKey{}, errors.Join(errBadEncKey, err)
	}
	if enc == p.EncKey {
		return enc, nil
	}
	return enc, lt.db.Write(ctx, func(t *tx) error {
		// Only for the key that was asked for: the peer may have rotated meanwhile.
		n, err := t.ExecCount("UPDATE peers SET enc_key = ? WHERE fold = ? AND key = ?", enc[:], p.HostID, p.Key[:])
		if err != nil || n == 0 {
			return err
		}
		return hostdb.Audit(t, "enc_key.pinned", p.Name)
	})
}

// lanReason is what a row says about its last attempt.
func lanReason(cause error) string {
	switch {
	case errors.Is(cause, lan.ErrUnreachable):
		return "the host cannot be reached on the LAN"
	case isUnsupported(cause):
		return "the host's version does not support encrypted mail: upgrade agentmbx there"
	}
	return cause.Error()
}

// lanStatus returns the HTTP status of a peer's error response, or 0.
func lanStatus(err error) int {
	if status, ok := errors.AsType[*lan.StatusError](err); ok {
		return status.Status
	}
	return 0
}

// isUnsupported reports whether a request failed because the peer's version lacks the route.
func isUnsupported(err error) bool {
	status := lanStatus(err)
	return status == http.StatusNotFound || status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented
}

// isRecent reports whether a time is of the last minute. One that is ahead of the
// clock is not: the clock was set back since.
func (lt *lanTransport) isRecent(at int64) bool {
	age := lt.now().UnixMilli() - at
	return 0 <= age && age < time.Minute.Milliseconds()
}

// recordContact notes that a peer answered.
func (lt *lanTransport) recordContact(ctx context.Context, p *hostdb.Peer) error {
	if p.LANFailures == 0 && !p.LANFailed && lt.isRecent(p.SeenAt) {
		return nil
	}
	return lt.db.Write(ctx, func(t *tx) error {
		return t.Exec("UPDATE peers SET lan_failures = 0, lan_bad = 0, seen_at = ? WHERE fold = ?", t.Now, p.HostID)
	})
}

// recordLANFailure counts calls in a row that reached nobody or timed out, and lets
// another address have its turn.
func recordLANFailure(t *tx, p *hostdb.Peer, cause error) error {
	if errors.Is(cause, errLANOff) {
		return nil
	}
	if lanStatus(cause) == http.StatusUnauthorized {
		// The peer may have lost rotations that it once took, as after a restore.
		if err := hostdb.AnnounceAgain(t, "fold = ?2", p.HostID); err != nil {
			return err
		}
	}
	down := errors.Is(cause, lan.ErrUnreachable) || errors.Is(cause, context.DeadlineExceeded)
	return cmp.Or(
		t.Exec("UPDATE peers SET lan_failures = lan_failures + ?, lan_bad = 1 WHERE fold = ?", down, p.HostID),
		hostdb.TryOtherAddr(t, p.HostID),
	)
}

// probePeers looks whether peers that could not be reached are back, so that their
// mail goes over the LAN again, and learns sealing keys not yet known.
func (lt *lanTransport) probePeers(ctx context.Context) error {
	if lt.off.Load() {
		return nil
	}
	peers, err := hostdb.ReadValue(ctx, lt.db, hostdb.AllPeers)
	if err != nil {
		return err
	}
	return forEachPeer(peers, func(p *hostdb.Peer) error {
		if p.Addr == "" || p.LANFailures == 0 && !p.EncKey.IsZero() {
			return nil
		}
		st, err := lt.client.Status(ctx, p.Addr)
		if err != nil || st.HostPubkey != p.Key {
			return ctx.Err()
		}
		if p.EncKey.IsZero() {
			if _, err := lt.fetchEncKey(ctx, p); err != nil {
				lt.log.Info("cannot fetch the peer's encryption key", "peer", p.Name, "err", err)
			}
		}
		return lt.recordContact(ctx, p)
	})
}
