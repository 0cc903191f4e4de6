package host

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxItemFailures is how many single items may fail in transit in one pass.
const maxItemFailures = 4

// attemptsInLine is how often a small message may get a server error before that counts as its own
// fault, and later mail passes it.
const attemptsInLine = 4

// outgoingItem is a message or a receipt to push to a relay.
type outgoingItem struct {
	*attempt // points into mail or receipt
	mail     *outboxRow
	receipt  *pendingReceipt
	peer     *hostdb.Peer
	item     client.Item
	hash     string
	sealedAt int64 // when the bytes were sealed, which precedes their first push
}

// jsonSize returns an upper bound on the item's size in a push request.
func (it outgoingItem) jsonSize() int64 {
	return int64(base64.StdEncoding.EncodedLen(len(it.item.Wire)) + len(it.item.ID) + 170)
}

// timeoutFault returns the fault of an item whose batch took too long. Only a large item can be the cause.
func (it outgoingItem) timeoutFault() hostdb.Fault {
	if it.jsonSize() > smallRequest {
		return hostdb.FaultItem
	}
	return hostdb.FaultPush
}

// pusher is the state of one pass's pushes.
type pusher struct {
	*session
	report    *RelayReport
	encKeys   map[string]encKeyLookup // each peer is looked up once
	shareFull map[string]bool         // by peer, whether this host has reached max_sender_items
	blocked   blockedPeers
	until     time.Time
	limit     int64 // maximum bytes in one request
}

// maxBudgetWait is the longest that a daemon's pass waits for the budget before a request.
const maxBudgetWait = 3 * time.Second

// hasTime reports whether the pass may make another request.
func (ps *pusher) hasTime() bool {
	if ps.isDaemon.Load() && ps.transport.budget.UntilMail(time.Now()) > maxBudgetWait {
		return false
	}
	return ps.now().Before(ps.until)
}

// pushMail pushes a pass's messages and receipts. If
// a batch fails while the relay still responds, it is split, so that neither a proxy's size
// limit nor a single item holds up the rest.
func (s *session) pushMail(ctx context.Context, rows []outboxRow, receipts []pendingReceipt, report *RelayReport) error {
	items, err := s.transport.selectItems(ctx, rows, receipts)
	if err != nil || len(items) == 0 {
		return err
	}
	l, err := s.db.Load(ctx, hostdb.LoadLink, s.url)
	if err != nil {
		return err
	}
	p := &pusher{session: s, report: report, encKeys: map[string]encKeyLookup{}, shareFull: map[string]bool{}, blocked: blockedPeers{},
		until: s.now().Add(maxPassDuration), limit: currentSize(l.Push, s.now(), maxPushBytes)}
	orderFairly(items)
	var failures []error
	for len(items) > 0 && p.hasTime() && len(failures) < maxItemFailures {
		batch, size, rest, err := p.nextBatch(ctx, items)
		if err != nil {
			return err
		}
		items = rest
		if len(batch) == 0 {
			continue
		}
		cause, err := p.pushBatch(ctx, batch)
		if err != nil {
			return err
		}
		if cause == nil {
			continue
		}
		switch {
		case !s.smallerMayWork(ctx, cause):
			report.Failed += len(batch)
			return s.translateError(cause)
		case statusOf(cause) == 0 && size <= smallRequest:
			report.Failed += len(batch)
			return s.translatePushError(cause)
		case len(batch) > 1:
			items, p.limit = append(batch, rest...), size/2
			if !s.now().Before(p.until) { // the request used up the pass, so count it as an attempt
				for _, item := range batch {
					item.setRelayError(item.timeoutFault(), cause.Error())
				}
			}
			if err := s.transport.updateLink(ctx, s.url, func(l *hostdb.Link) { l.Push = hostdb.SizeLimit{Bytes: p.limit, At: s.now().UnixMilli()} }); err != nil {
				return err
			}
		default:
			if err := p.recordSingleFailure(ctx, batch[0], rest, cause); err != nil {
				return err
			}
			failures = append(failures, cause)
		}
	}
	s.transport.markUntried(items)
	if len(failures) == 0 {
		return nil
	}
	return s.translatePushError(failures[0])
}

// translatePushError is like translateError, but marks the failure as affecting only
// pushes, so that the pass still pulls.
func (s *session) translatePushError(cause error) error {
	err := s.translateError(cause)
	if failure, ok := errors.AsType[*relayError](err); ok {
		failure.pushOnly = true
	}
	return err
}

// recordSingleFailure records an item that failed in a request of its own. If its size is
// the likely cause, larger items are not tried in this pass.
func (ps *pusher) recordSingleFailure(ctx context.Context, it outgoingItem, rest []outgoingItem, cause error) error {
	ps.report.Failed++
	it.setRelayError(hostdb.FaultItem, fmt.Sprintf("a request of %d bytes failed while the relay was up: %v", it.jsonSize(), cause))
	maybeOutage := statusOf(cause) >= http.StatusInternalServerError && it.jsonSize() <= smallRequest
	if it.mail != nil && maybeOutage && it.attempts < attemptsInLine {
		it.fault = hostdb.FaultPush
		ps.blocked.record(it.mail)
	}
	switch statusOf(cause) {
	case http.StatusRequestEntityTooLarge:
		it.setRelayError(hostdb.FaultProxySize, fmt.Sprintf("a proxy in front of the relay refuses requests of %d bytes as too large (HTTP 413)", it.jsonSize()))
		fallthrough
	case 0:
		for _, other := range rest {
			if it.mail == nil || other.mail == nil || other.relayError != "" {
				continue
			}
			// Compare sealed sizes: JSON escapes inflate a stored body, but not a sealed one.
			if _, err := ps.sealItem(ctx, &other); err != nil && !errors.Is(err, errNotQueued) {
				return err
			}
			if other.relayError == "" && other.jsonSize() >= it.jsonSize() {
				other.setRelayError(it.fault, it.relayError)
			}
		}
	}
	return nil
}

// markUntried marks items that the pass did not reach and that cannot use the LAN, so that
// they do not count as failed.
func (rt *relayTransport) markUntried(items []outgoingItem) {
	for _, p := range items {
		p.untried = p.relayError == "" && !rt.host.lan.canReach(p.peer)
	}
}

// selectItems returns the messages and receipts to push to the relay. It leaves out those whose
// peer has been removed, and mail that waits behind other mail.
func (rt *relayTransport) selectItems(ctx context.Context, rows []outboxRow, receipts []pendingReceipt) (items []outgoingItem, err error) {
	peers := map[string]*hostdb.Peer{}
	err = rt.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		for key := range (batch{rows: rows, receipts: receipts}).all {
			if _, loaded := peers[key.hostID]; loaded {
				continue
			}
			if peers[key.hostID], err = hostdb.FindPeer(t, key.hostID); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for i := range rows {
		r := &rows[i]
		if p := peers[r.hostID]; p != nil && !p.Paused && !r.behind {
			items = append(items, outgoingItem{attempt: &r.attempt, mail: r, peer: p})
		}
	}
	for i := range receipts {
		r := &receipts[i]
		if p := peers[r.hostID]; p != nil && !p.Paused {
			id := fmt.Sprintf("receipt:%s:%s:%d", r.Msg, r.Recipient, r.Seq)
			items = append(items, outgoingItem{attempt: &r.attempt, receipt: r, peer: p, hash: wire.HashHex(r.wire),
				item: client.Item{Kind: wire.KindReceipt, ID: id, Target: p.Key, Wire: r.wire}})
		}
	}
	return items, nil
}

// orderFairly orders items so that no backlog delays the rest on a slow link:
// one message for each peer in turn, with the receipts after the first turn. Large messages
// that have failed alone go last, smallest first, since each may hang for minutes.
func orderFairly(items []outgoingItem) {
	turn, next := map[*outboxRow]int64{}, map[*hostdb.Peer]int64{} // receipts have turn 0, and follow the mail in items
	for _, p := range items {
		if p.mail != nil && p.mail.lastFault == hostdb.FaultItem && p.mail.size > smallRequest {
			turn[p.mail] = hostdb.MaxDue + p.mail.size
		} else if p.mail != nil {
			turn[p.mail] = next[p.peer]
			next[p.peer]++
		}
	}
	slices.SortStableFunc(items, func(a, b outgoingItem) int { return cmp.Compare(turn[a.mail], turn[b.mail]) })
}

// nextBatch takes the next batch from items, and stores newly sealed bytes before
// anything is sent. An item that cannot be pushed now is counted as failed.
func (ps *pusher) nextBatch(ctx context.Context, items []outgoingItem) (batch []outgoingItem, size int64, rest []outgoingItem, err error) {
	var fresh []outgoingItem
	var failed []*outboxRow
	former := map[*outboxRow][]byte{}
	for rest = items; len(rest) > 0 && len(batch) < ps.published.limits.MaxBatch && ps.now().Before(ps.until); rest = rest[1:] {
		p := rest[0]
		if p.mail != nil {
			ps.blocked.applyTo(p.mail)
		}
		if p.mail != nil && p.relayError == "" {
			old, err := ps.sealItem(ctx, &p)
			if errors.Is(err, errNotQueued) {
				continue
			} else if err != nil {
				return nil, 0, nil, err
			}
			if p.relayError == "" && p.sealedAt == 0 {
				p.sealedAt = ps.now().UnixMilli()
				fresh = append(fresh, p)
				former[p.mail] = old
			}
		}
		if n := len(p.item.Wire); p.relayError == "" && int64(n) > ps.published.limits.MaxItemBytes {
			p.setRelayError(hostdb.FaultItemSize, describeOversize(n, ps.published.limits.MaxItemBytes))
		}
		if p.mail != nil && p.relayError == "" {
			p.mail.size = int64(len(p.item.Wire))
			ps.blocked.applyToSealed(p.mail)
		}
		if p.relayError != "" {
			ps.report.Failed++
			if p.mail != nil {
				ps.blocked.record(p.mail)
				failed = append(failed, p.mail)
			}
			continue
		}
		if len(batch) > 0 && size+p.jsonSize() > ps.limit {
			break
		}
		size += p.jsonSize()
		batch = append(batch, p)
	}
	if len(fresh)+len(failed) == 0 {
		return batch, size, rest, nil
	}
	err = ps.db.Write(ctx, func(t *hostdb.Tx) error {
		for _, r := range failed {
			if err := recordRelayError(t, r, r.fault, r.relayError); err != nil {
				return err
			}
		}
		for _, p := range fresh {
			// Skip a message that was confirmed or cancelled meanwhile. Cancel relies on every
			// pushed message having stored bytes.
			sealed := hostdb.Sealed{Target: p.peer.Key, Wire: p.item.Wire, Hash: p.hash, At: p.sealedAt}
			saved, err := sealed.Save(t, p.mail.msg, p.mail.hostID, former[p.mail])
			if err != nil {
				return err
			}
			if !saved {
				batch = slices.DeleteFunc(batch, func(other outgoingItem) bool { return other.mail == p.mail })
			}
		}
		return nil
	})
	return batch, size, rest, err
}

func describeOversize(size int, limit int64) string {
	return fmt.Sprintf("the sealed message has %d bytes, over the relay's limit of %d bytes, so only the LAN can deliver it", size, limit)
}
