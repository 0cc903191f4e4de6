package host

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// What became of an envelope or a receipt. Everything else begins with "rejected:".
const (
	resultAccepted     = "accepted"
	resultDuplicate    = "duplicate"
	resultStale        = "stale"
	resultNotPaired    = "rejected:host not paired"
	resultUnreadable   = "rejected:unreadable item"
	resultBadSignature = hostdb.BadSignature
)

// Envelopes takes mail that a peer handed over on the LAN. It makes Host a lan.Node.
func (h *Host) Envelopes(ctx context.Context, from lan.Peer, envelopes [][]byte) (results []lan.Result, err error) {
	for chunk := range slices.Chunk(envelopes, h.itemsPerTx) {
		stored, err := applyAll(ctx, h.db, chunk, func(t *tx, raw []byte) (lan.Result, error) {
			id, result, err := h.receiveEnvelope(t, raw, from.Name, false)
			return lan.Result{ID: id, Result: result}, err
		})
		if err != nil {
			return nil, err
		}
		results = append(results, stored...)
	}
	h.requestTick()
	return results, nil
}

// applyAll applies the documents in one transaction and returns their results.
func applyAll[R any](ctx context.Context, d *hostdb.DB, docs [][]byte, apply func(t *tx, raw []byte) (R, error)) ([]R, error) {
	return hostdb.WriteValue(ctx, d, func(t *tx) (results []R, err error) {
		for _, raw := range docs {
			result, err := apply(t, raw)
			if err != nil {
				return nil, err
			}
			results = append(results, result)
		}
		return results, nil
	})
}

// receiveEnvelope checks an envelope in the order of host.md §2 and stores it
// with its deliveries. Caller names the peer that made a LAN call, "" for mail
// that came over a relay: then the host judged is the one the envelope names.
// An error means that nothing could be decided and nothing is stored.
func (h *Host) receiveEnvelope(t *tx, raw []byte, caller string, overRelay bool) (id, result string, err error) {
	e, err := wire.ParseEnvelope(raw)
	if err != nil {
		return extractID(raw), "rejected:" + err.Error(), nil
	}
	name, host, _ := wire.SplitAddress(e.From)
	sender := host
	if caller != "" {
		sender = caller
	}
	p, err := hostdb.FindPeer(t, wire.FoldName(sender))
	switch {
	case err != nil:
		return e.ID, "", err
	case p == nil:
		return e.ID, resultNotPaired, nil
	case wire.FoldName(host) != p.HostID || e.Sig == nil || wire.FoldName(e.Sig.Host) != p.HostID:
		return e.ID, "rejected:sender host mismatch", nil
	case !wire.ValidAgentName(name):
		return e.ID, "rejected:bad sender address", nil
	}
	keys, err := hostdb.KeysOf(t, p)
	if err != nil {
		return e.ID, "", err
	}
	if !slices.ContainsFunc(keys, func(k wire.PublicKey) bool { return k.Fingerprint() == e.Sig.Key && wire.VerifyEnvelope(raw, k) == nil }) {
		return e.ID, resultBadSignature, nil
	}
	body, err := h.decryptBody(raw)
	if errors.Is(err, wire.ErrNotSealed) {
		return e.ID, "rejected:envelope body is not sealed", nil
	}
	if err != nil {
		return e.ID, "rejected:undecryptable body", nil
	}
	result, err = h.storeEnvelope(t, e, raw, body, p, overRelay)
	return e.ID, result, err
}

// extractID finds the id of something that is no envelope, to name it in an answer.
func extractID(raw []byte) string {
	var head struct {
		ID string `json:"id"`
	}
	if wire.Decode(raw, &head) != nil || !wire.ValidID(head.ID) {
		return ""
	}
	return head.ID
}

// decryptBody opens a sealed body with the key of now, then with those of before.
func (h *Host) decryptBody(raw []byte) (body []byte, err error) {
	k := h.self.Keyring()
	body, err = wire.Open(raw, k.Enc)
	for _, enc := range k.Retired {
		if !errors.Is(err, wire.ErrUndecryptable) {
			break
		}
		body, err = wire.Open(raw, enc)
	}
	return body, err
}

// storeEnvelope stores an envelope that was verified and opened, unless it is known.
func (h *Host) storeEnvelope(t *tx, e wire.Envelope, raw, body []byte, p *hostdb.Peer, overRelay bool) (string, error) {
	id, known, err := localMessageID(t, e.ID, p.HostID)
	if err != nil {
		return "", err
	}
	if known {
		return resultDuplicate, h.confirmAgain(t, id, e, p.HostID, overRelay)
	}
	boxes, err := h.localRecipients(t, e)
	if err != nil {
		return "", err
	}
	if len(boxes) == 0 && slices.ContainsFunc(e.To, h.isLocalAddress) {
		return "rejected:no such mailbox", nil // nothing that can be one
	}
	if err := h.reportUnknown(t, id, e, p.HostID, boxes, overRelay); err != nil {
		return "", err
	}
	if len(boxes) == 0 { // a name that nobody here has: known from now on, and not kept
		err := t.Exec("INSERT INTO pruned_ids (id, origin, at, mailboxes) VALUES (?, ?, ?, '')", e.ID, p.HostID, t.Now)
		return resultAccepted, err
	}
	opened, err := wire.OpenedForm(raw, body)
	if err != nil {
		return "", err
	}
	return resultAccepted, h.storeMessage(t, id, e, opened, p.HostID, boxes, overRelay)
}

// localMessageID is the id that a host's message has here, and whether it is known.
// A host that got a copy of another's message knows its id; with a message of
// its own under that id it must not keep the other one out.
func localMessageID(t *tx, id, origin string) (localID string, known bool, err error) {
	known, err = t.Get("SELECT id FROM messages WHERE id IN (?1, ?1 || '@' || ?2) AND origin = ?2", []any{id, origin}, &localID)
	if known || err != nil {
		return localID, known, err
	}
	if known, err = t.Exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ?", id, origin); err != nil {
		return "", false, err
	}
	taken, err := t.Exists("SELECT 1 FROM messages WHERE id = ?", id)
	if taken {
		id += "@" + origin
	}
	return id, known, err
}

// isLocalAddress reports whether an address names this host.
func (h *Host) isLocalAddress(addr string) bool {
	_, host, at := wire.SplitAddress(addr)
	return at && wire.FoldName(host) == h.self.HostID()
}

// localRecipients are the mailboxes of this host that an envelope is for:
// name@thishost always, a bare name only when the mailbox was created here and
// the sender did not mean its own.
func (h *Host) localRecipients(t *tx, e wire.Envelope) (boxes []string, err error) {
	p := routePlan{}
	for _, to := range e.To {
		name, host, at := wire.SplitAddress(to)
		switch {
		case at:
			if wire.FoldName(host) == h.self.HostID() && wire.ValidAgentName(name) {
				p.addMailbox(name)
			}
		case to == "*":
			err = p.addLocal(t, "SELECT name FROM mailboxes WHERE made AND name <> ? ORDER BY name", "")
		case strings.HasPrefix(to, "role:"):
			err = p.addRole(t, strings.TrimPrefix(to, "role:"))
		case !slices.Contains(e.Meta.LocalNames, to):
			err = p.addLocal(t, "SELECT name FROM mailboxes WHERE made AND name = ?", to)
		}
		if err != nil {
			return nil, err
		}
	}
	return p.local, nil
}
