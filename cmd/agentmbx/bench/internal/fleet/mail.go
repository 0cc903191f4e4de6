package fleet

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// agentDelay is how long an agent takes to read and ack a message.
const agentDelay = time.Second

// The states of receipts.
const (
	stateDelivered = "delivered"
	stateAcked     = "acked"
)

// outbox is what a host has to push, or may have to push again.
type outbox struct {
	mail          []queuedMessage
	unconfirmed   map[string]*message // accepted by the relay, and still without a receipt
	receipts      []receipt
	receiptsDue   time.Time
	sentReceipts  []receipt      // of acks, oldest first
	lastReceipt   int64          // the last receipt's sequence number
	replay        []savedReceipt // the part of the seeded history that is to be pushed again
	laterReplay   []savedReceipt // the older part, until laterReplayAt
	laterReplayAt time.Time
	listsDue      []dueList
}

type queuedMessage struct {
	*message
	isResend bool
}

// dueList is a member list to send. The recipient responds to a request with its own.
type dueList struct {
	to        *host
	isRequest bool
}

type receipt struct {
	client.Item
	state  string
	sentAt time.Time
}

// newEnvelope gives an item a ULID, because the store's work depends on the form of the ID.
func newEnvelope(from *load.Mail) (id string, sealed []byte) {
	_, placeholder, sealed := from.Next()
	id = wire.NewID(time.Now())
	return id, bytes.ReplaceAll(sealed, []byte(placeholder), []byte(id))
}

// send queues a new message.
func (h *host) send(to *host, due time.Time, latency *load.Histogram) {
	m := &message{from: h, to: to, due: due, latency: latency}
	m.id, m.wire = newEnvelope(h.fleet.mail)
	h.fleet.ledger.add(m)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mail = append(h.mail, queuedMessage{message: m})
	signal(h.wake)
}

func (h *host) hasMail() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.mail) > 0
}

// startOver queues what a daemon sends again in a new epoch.
func (h *host) startOver() (hasMail bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resendSince(time.Time{})
	recent := sort.Search(len(h.Receipts), func(i int) bool { return time.Since(h.signedAt(h.Receipts[i])) < replayAtOnce })
	h.laterReplay, h.laterReplayAt = h.Receipts[:recent], time.Now().Add(rand.N(replaySpread))
	h.replay, h.listsDue = h.Receipts[recent:], nil
	for _, peer := range h.peers {
		if h.isIntroducer || peer.isIntroducer {
			h.listsDue = append(h.listsDue, dueList{to: peer, isRequest: true})
		}
	}
	h.failedAt = time.Time{} // nothing more is to be resent
	return len(h.mail) > 0
}

// readReceipt returns a receipt of the seeded history.
func (h *host) readReceipt(r savedReceipt) (client.Item, error) {
	record := make([]byte, r.Size)
	if _, err := h.fleet.receipts.ReadAt(record, r.Offset); err != nil {
		h.fleet.ledger.recordFault(err)
		return client.Item{}, err
	}
	id, signed, _ := bytes.Cut(record, []byte(" "))
	return client.Item{Kind: wire.KindReceipt, ID: string(id), Target: h.fleet.hosts[r.To].Key, Wire: signed}, nil
}

// signedAt returns the time of a seeded receipt, which is the sequence number that ends its ID.
func (h *host) signedAt(r savedReceipt) time.Time {
	it, err := h.readReceipt(r)
	if err != nil {
		return time.Time{}
	}
	seq, err := strconv.ParseInt(it.ID[strings.LastIndexByte(it.ID, ':')+1:], 10, 64)
	if err != nil {
		h.fleet.ledger.recordFault(err)
	}
	return time.UnixMilli(seq)
}

// resendSince queues the unconfirmed mail, and the receipts of acks that were pushed after a time.
func (o *outbox) resendSince(since time.Time) {
	for _, id := range slices.Sorted(maps.Keys(o.unconfirmed)) {
		o.mail = append(o.mail, queuedMessage{o.unconfirmed[id], true})
	}
	clear(o.unconfirmed)
	first, _ := slices.BinarySearchFunc(o.sentReceipts, since, func(r receipt, t time.Time) int { return r.sentAt.Compare(t) })
	o.receipts, o.sentReceipts = append(o.receipts, o.sentReceipts[first:]...), o.sentReceipts[:first]
}

func (h *host) untilReceiptsDue() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.receipts) == 0 {
		return sessionLife
	}
	return time.Until(h.receiptsDue)
}

// batch is the content of one push. Each field is the start of the outbox's field.
type batch struct {
	mail     []queuedMessage
	receipts []receipt
	replay   []savedReceipt
}

func (h *host) nextBatch(limit int) (b batch) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.laterReplay) > 0 && time.Now().After(h.laterReplayAt) { // at the next lookup, at the latest
		h.replay, h.laterReplay = slices.Concat(h.replay, h.laterReplay), nil
	}
	b.mail = h.mail[:min(len(h.mail), limit)]
	b.replay = h.replay[:min(len(h.replay), limit-len(b.mail))]
	if len(b.mail)+len(b.replay) > 0 || !time.Now().Before(h.receiptsDue) {
		b.receipts = h.receipts[:min(len(h.receipts), limit-len(b.mail)-len(b.replay))]
	}
	return b
}

// pushMail pushes messages and receipts until none is due.
func (h *host) pushMail(ctx context.Context, s *session) error {
	for {
		b := h.nextBatch(s.Limits.MaxBatch)
		items, err := h.itemsOf(b)
		if err != nil || len(items) == 0 {
			return err
		}
		h.mu.Lock()
		for _, m := range b.mail { // before the push, because a receipt may overtake its response
			if h.unconfirmed == nil {
				h.unconfirmed = map[string]*message{}
			}
			h.unconfirmed[m.id] = m.message
		}
		h.mu.Unlock()
		err = h.push(ctx, items)
		h.finishBatch(b, err == nil)
		if err != nil {
			return err
		}
	}
}

// itemsOf returns a batch's items. A host needs no request to seal mail for a peer that has rotated,
// because the rotation record has the encryption key.
func (h *host) itemsOf(b batch) (items []client.Item, err error) {
	for _, m := range b.mail {
		if m.isResend {
			h.fleet.ledger.recordRedelivery(m.message)
		}
		items = append(items, client.Item{Kind: wire.KindEnvelope, ID: m.id, Target: m.to.Key, Wire: m.wire, Redeliver: m.isResend})
	}
	for _, r := range b.receipts {
		items = append(items, r.Item)
	}
	for _, r := range b.replay {
		it, err := h.readReceipt(r)
		if err != nil {
			return nil, err
		}
		items = append(items, it)
	}
	return items, nil
}

// finishBatch removes a batch from the outbox if the relay has accepted it.
func (h *host) finishBatch(b batch, accepted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !accepted {
		for _, m := range b.mail {
			delete(h.unconfirmed, m.id)
		}
		return
	}
	for _, r := range b.receipts {
		if r.state == stateAcked {
			r.sentAt = time.Now()
			h.sentReceipts = append(h.sentReceipts, r)
		}
	}
	h.mail, h.receipts, h.replay = h.mail[len(b.mail):], h.receipts[len(b.receipts):], h.replay[len(b.replay):]
}

// push makes one request. Every item is valid and within the quotas, so a rejection is a fault.
func (h *host) push(ctx context.Context, items []client.Item) error {
	results, err := h.api.Push(ctx, h.caller, items)
	if err == nil {
		h.pushBackoff.Reset()
	}
	for i, r := range results {
		switch {
		case r.Status == "duplicate" && items[i].Kind == wire.KindReceipt:
			h.fleet.resent.Add(1)
		case r.Status != "accepted" && r.Status != "duplicate":
			h.fleet.ledger.recordFault(fmt.Errorf("item %s from %s has the status %q", items[i].ID, h.Name, r.Status))
		}
	}
	return err
}

// pushLists sends the member lists that are due. In each new epoch, an introducer and its members
// request each other's list.
func (h *host) pushLists(ctx context.Context) error {
	h.mu.Lock()
	due := h.listsDue
	h.mu.Unlock()
	if len(due) == 0 {
		return nil
	}
	var items []client.Item
	for _, l := range due {
		id, sealed := newEnvelope(h.fleet.lists)
		h.fleet.ledger.add(&message{id: id, from: h, to: l.to, isList: true, isRequest: l.isRequest})
		items = append(items, client.Item{Kind: wire.KindEnvelope, ID: id, Target: l.to.Key, Wire: sealed})
	}
	if err := h.push(ctx, items); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.listsDue = h.listsDue[len(due):]
	return nil
}

func (h *host) receiveEnvelope(it client.PulledItem, epoch string) {
	m, first := h.fleet.ledger.recordArrival(h, it.ID, it.Wire, epoch)
	switch {
	case m == nil:
	case m.isList:
		h.receiveList(m)
	case first:
		h.queueReceipt(m, stateDelivered)
		time.AfterFunc(agentDelay, func() { h.queueReceipt(m, stateAcked) })
	default:
		h.queueReceipt(m, stateAcked)
	}
}

// receiveList responds to a request with this host's list. An introducer's is another request, because the
// member's list was out of date.
func (h *host) receiveList(m *message) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if m.isRequest {
		h.listsDue = append(h.listsDue, dueList{to: m.from, isRequest: h.isIntroducer})
	}
}

// queueReceipt signs a receipt for the sender of m.
func (h *host) queueReceipt(m *message, state string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.lastReceipt = max(h.lastReceipt+1, now.UnixMilli())
	r := wire.Receipt{Msg: m.id, Recipient: h.mailbox(), State: state, At: now, Seq: h.lastReceipt}
	if len(h.receipts) == 0 {
		h.receiptsDue = now.Add(receiptDelay)
	}
	item := client.Item{Kind: wire.KindReceipt, ID: r.ID(), Target: m.from.Key, Wire: wire.MakeReceipt(h.caller.Key, r)}
	h.receipts = append(h.receipts, receipt{Item: item, state: state})
	signal(h.wake)
}

func (h *host) receiveReceipt(it client.PulledItem) {
	r, err := wire.CheckReceipt(it.Wire)
	if err != nil {
		h.fleet.ledger.recordFault(fmt.Errorf("%s received the invalid receipt %s: %w", h.Name, it.ID, err))
		return
	}
	if r.State == stateAcked {
		h.fleet.ledger.recordAck(r.Msg)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.unconfirmed, r.Msg)
}
