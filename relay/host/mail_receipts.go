package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	unsupportedReceiptDelay = time.Hour // retry delay if the peer does not support receipts

	// readReceiptDelay is how long a daemon keeps a "read" or "notified" receipt before it is due.
	readReceiptDelay = 3 * time.Second

	maxConfirmations = 1000 // per message

	// newMailboxNote is the note of a "delivered" receipt from a new mailbox. Senders
	// recognise it by its exact text. Older ones treat it like any other note.
	newMailboxNote = "new mailbox: check the name"
)

// queueReceipt signs a receipt for a delivery of the message id and queues it for origin,
// the sending host. If overRelay is set because the message came through a relay, the
// receipt may use the relay without trying the LAN first.
func (h *Host) queueReceipt(t *hostdb.Tx, id, origin string, r wire.Receipt, mailbox string, overRelay bool) error {
	seq, err := hostdb.NextReceiptSeq(t)
	if err != nil {
		return err
	}
	r.Seq = seq
	if isNew, err := hostdb.IsNewMailbox(t, mailbox); err != nil {
		return err
	} else if isNew && r.State == StateDelivered && r.Note == "" {
		r.Note = newMailboxNote
	}
	signed := wire.MakeReceipt(h.self.Keyring().Key, r)
	if err := hostdb.SetReceiptSeq(t, id, mailbox, seq); err != nil {
		return err
	}
	return hostdb.QueueReceipt(t, origin, r, signed, overRelay)
}

// queueLaterReceipt is queueReceipt for a state after "delivered". The receipt replaces earlier
// ones that are still queued. Unless it is "acked", it waits for readReceiptDelay, so that
// "acked" can replace it in turn.
func (h *Host) queueLaterReceipt(t *hostdb.Tx, id, origin string, r wire.Receipt, mailbox string) error {
	queued, err := hostdb.QueuedReceipts(t, origin, r)
	if err != nil {
		return err
	}
	overRelay := false
	for _, q := range queued {
		if !isReplaceable(q.Wire, r.State) {
			continue
		}
		overRelay = overRelay || q.OverRelay
		if err := q.Delete(t); err != nil {
			return err
		}
	}
	if err := h.queueReceipt(t, id, origin, r, mailbox, overRelay); err != nil || r.State == StateAcked {
		return err
	}
	return hostdb.DelayNewestReceipt(t, origin, r, readReceiptDelay)
}

// isReplaceable reports whether a queued receipt is unnecessary once one with the given state
// is queued. "delivered" must not be delayed, and its note may be a warning to the sender.
func isReplaceable(queued []byte, state string) bool {
	earlier, err := wire.CheckReceipt(queued)
	switch {
	case err != nil, earlier.Rank() >= stateRank[state]:
		return false
	case earlier.State == StateDelivered:
		return state == StateAcked && earlier.Note == ""
	}
	return true
}

// isSenderPaired reports whether the peer with the ID origin is the host that sent m. A machine
// that has taken over its name must not get receipts and notes for mail that it never sent.
func isSenderPaired(t *hostdb.Tx, m Message, origin string) (bool, error) {
	p, err := hostdb.FindPeer(t, origin)
	if err != nil || p == nil {
		return false, err
	}
	if p.PairedAt < m.StoredAt.UnixMilli() || m.checkReadable() != nil {
		return true, nil
	}
	raw, _, errEnvelope := hostdb.Envelope(t, m.ID)
	keys, errKeys := hostdb.KeysOf(t, p)
	if err := errors.Join(errEnvelope, errKeys); err != nil {
		return false, err
	}
	e, err := storedEnvelope(raw)
	return e.Sig != nil && slices.ContainsFunc(keys, func(k wire.PublicKey) bool { return k.Fingerprint() == e.Sig.Key }), err
}

// signedByAnother is the relay's reason for rejecting a receipt that the pushing host did
// not sign. A receipt signed with a former key gets it if the relay has lost its store, and
// with it this host's rotations.
const signedByAnother = "receipt is not signed by the sending host"

// handleRefusedReceipt signs a receipt again if the relay rejected it for being signed with
// a former key. Otherwise it records the reason.
func (h *Host) handleRefusedReceipt(t *hostdb.Tx, pending pendingReceipt, refusal string) error {
	r, err := wire.CheckReceipt(pending.wire)
	if err != nil || !strings.HasPrefix(refusal, signedByAnother) || r.SignedBy(h.Key()) {
		return pending.SetError(t, pending.relayError)
	}
	if err := pending.Delete(t); err != nil {
		return err
	}
	box, _, _ := wire.SplitAddress(pending.Recipient)
	id, _, err := hostdb.LocalMessageID(t, pending.Msg, pending.hostID)
	if err != nil {
		return err
	}
	if newer, err := hostdb.HasNewerReceipt(t, id, box, pending.Seq); err != nil || newer {
		return err
	}
	return h.queueReceipt(t, id, pending.hostID, r, box, true)
}

// confirmAgain queues new receipts for a duplicate message, whose sender evidently did not
// get the first ones. They must be new, because the relay would drop the earlier ones as
// duplicates.
func (h *Host) confirmAgain(t *hostdb.Tx, id string, e wire.Envelope, origin string, overRelay bool) error {
	boxes, receipts, err := hostdb.DeliveryStates(t, id)
	if err == nil && len(boxes) == 0 {
		boxes, err = h.prunedMailboxes(t, e, origin)
		receipts = slices.Repeat([]wire.Receipt{{State: StateDelivered, At: time.UnixMilli(t.Now)}}, len(boxes))
	}
	if err != nil {
		return err
	}
	for i, r := range receipts {
		if err := h.ensureReceiptQueued(t, id, origin, r, boxes[i], overRelay); err != nil {
			return err
		}
	}
	return h.reportUnknown(t, id, e, origin, boxes, overRelay)
}

// ensureReceiptQueued queues a receipt from a mailbox. If one is already queued, it makes
// that one due instead, so that duplicate messages do not grow the queue.
func (h *Host) ensureReceiptQueued(t *hostdb.Tx, id, origin string, r wire.Receipt, mailbox string, overRelay bool) error {
	r.Msg, r.Recipient = wireID(id), mailbox+"@"+h.Name()
	n, err := hostdb.RetryReceipts(t, origin, r, overRelay)
	if err != nil || n > 0 {
		return err
	}
	return h.queueReceipt(t, id, origin, r, mailbox, overRelay)
}

// Receipts implements lan.Node. It applies the delivery receipts that a peer sent over the LAN.
func (h *Host) Receipts(ctx context.Context, from lan.Peer, receipts [][]byte) (results []string, err error) {
	return applyAll(ctx, h.db, receipts, func(t *hostdb.Tx, raw []byte) (string, error) { return h.acceptReceipt(t, raw, from.Name) })
}

// compareReceipt returns -1, 0 or 1 if r is older than, the same as or newer than a stored receipt.
func compareReceipt(r wire.Receipt, state string, seq int64) int {
	return cmp.Or(cmp.Compare(r.Rank(), stateRank[state]), cmp.Compare(r.Seq, seq))
}

// acceptReceipt verifies a receipt and stores it if it has a later state than the stored
// one, or the same state and a higher sequence number. caller is the peer that sent it over
// the LAN, or "" if it came from a relay. A receipt from either transport completes the
// message's route to that host.
func (h *Host) acceptReceipt(t *hostdb.Tx, raw []byte, caller string) (result string, err error) {
	r, err := wire.CheckReceipt(raw)
	if err != nil {
		return "rejected:invalid receipt", nil
	}
	_, host, _ := wire.SplitAddress(r.Recipient)
	p, err := hostdb.FindPeer(t, wire.FoldName(host))
	switch {
	case err != nil:
		return "", err
	case p == nil:
		return hostdb.NotPaired, nil
	case caller != "" && wire.FoldName(caller) != p.HostID:
		return "rejected:recipient at another host", nil
	}
	keys, err := hostdb.KeysOf(t, p)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(keys, r.SignedBy) {
		return hostdb.BadSignature, nil
	}
	found, err := hostdb.HasRoute(t, r.Msg, p.HostID)
	if err != nil {
		return "", err
	}
	if !found {
		if pruned, err := hostdb.WasSentAndPruned(t, r.Msg); err != nil || pruned {
			return resultStale, err // this host sent the message and has since pruned it
		}
		return "rejected:unknown message", nil
	}
	if err := hostdb.MarkSeen(t, p, r.At); err != nil {
		return "", err
	}
	if isUnknownReport(r) {
		return h.applyUnknownReport(t, r, p)
	}
	state, seq, known, err := hostdb.ConfirmedState(t, r.Msg, r.Recipient)
	if err != nil {
		return "", err
	}
	if known {
		switch compareReceipt(r, state, seq) {
		case -1:
			return resultStale, nil
		case 0:
			return resultDuplicate, nil
		}
	} else { // a peer could claim any number of mailboxes
		n, err := hostdb.CountConfirmations(t, r.Msg)
		if err != nil {
			return "", err
		}
		if n >= maxConfirmations {
			return "rejected:too many recipients", nil
		}
	}
	err = hostdb.SaveConfirmation(t, p.HostID, r, raw)
	if err != nil {
		return "", err
	}
	return resultAccepted, errors.Join(hostdb.MarkConfirmed(t, r.Msg, p), cancelReplacement(t, r.Msg, p.HostID))
}
