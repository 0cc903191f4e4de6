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

// Results of receiving an envelope or a receipt. All other results begin with "rejected:".
const (
	resultAccepted   = "accepted"
	resultDuplicate  = "duplicate"
	resultStale      = "stale"
	resultControl    = "control" // control mail for no mailbox
	resultUnreadable = "rejected:unreadable item"
)

// Envelopes implements lan.Node. It stores the mail that a peer sent over the LAN.
func (h *Host) Envelopes(ctx context.Context, from lan.Peer, envelopes [][]byte) (results []lan.Result, err error) {
	for chunk := range slices.Chunk(envelopes, h.itemsPerTx) {
		stored, err := applyAll(ctx, h.db, chunk, func(t *hostdb.Tx, raw []byte) (lan.Result, error) {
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

func applyAll[R any](ctx context.Context, d *hostdb.DB, docs [][]byte, apply func(t *hostdb.Tx, raw []byte) (R, error)) ([]R, error) {
	return d.WriteValue(ctx, func(t *hostdb.Tx) (results []R, err error) {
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

// receiveEnvelope validates an envelope and stores it with its deliveries. The order of the
// checks is fixed: the first failure is the result. caller is the peer that made the LAN
// request; for relayed mail it is "", and the envelope is checked against the host that it
// names as sender. An error means that there is no result and nothing is stored.
func (h *Host) receiveEnvelope(t *hostdb.Tx, raw []byte, caller string, overRelay bool) (id, result string, err error) {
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
	case p == nil && e.Meta.Control != "": // its sender repeats it if it matters, so it needs no quarantine
		return e.ID, resultStale, nil
	case p == nil:
		return e.ID, hostdb.NotPaired, nil
	case wire.FoldName(host) != p.HostID || e.Sig == nil || wire.FoldName(e.Sig.Host) != p.HostID:
		return e.ID, "rejected:sender host mismatch", nil
	case !wire.ValidAgentName(name):
		return e.ID, "rejected:bad sender address", nil
	}
	keys, err := hostdb.KeysOf(t, p)
	if err != nil {
		return e.ID, "", err
	}
	if !slices.ContainsFunc(keys, func(k wire.PublicKey) bool { return isSignedBy(e, raw, k) }) {
		if e.Meta.Control == controlReport || e.Meta.Control == controlProbe { // as from a replaced member
			h.relay.requestRotationLookup()
			return e.ID, resultStale, nil
		}
		return e.ID, hostdb.BadSignature, nil
	}
	body, err := h.decryptBody(raw)
	if errors.Is(err, wire.ErrNotSealed) {
		return e.ID, "rejected:envelope body is not sealed", nil
	}
	if err != nil {
		return e.ID, "rejected:undecryptable body", nil
	}
	if sent, err := wire.ParseTime(e.TS); err == nil {
		if err := hostdb.MarkSeen(t, p, sent); err != nil {
			return e.ID, "", err
		}
	}
	if e.Meta.Control != "" && slices.Equal(e.To, []string{controlRecipient}) {
		return e.ID, resultControl, h.applyControl(t, p, e.Meta.Control, body)
	}
	result, err = h.storeEnvelope(t, e, raw, body, p, overRelay)
	if err == nil && result == resultAccepted && e.Meta.Control == controlLeave {
		err = h.applyLeave(t, p, e)
	}
	return e.ID, result, err
}

// isSignedBy reports whether key has signed e, which was parsed from raw.
func isSignedBy(e wire.Envelope, raw []byte, key wire.PublicKey) bool {
	return e.Sig != nil && key.Fingerprint() == e.Sig.Key && wire.VerifyEnvelope(raw, key) == nil
}

// extractID returns the ID of a malformed envelope for use in the response, or "" if it has
// no valid ID.
func extractID(raw []byte) string {
	var head struct {
		ID string `json:"id"`
	}
	if wire.Decode(raw, &head) != nil || !wire.ValidID(head.ID) {
		return ""
	}
	return head.ID
}

func (h *Host) decryptBody(raw []byte) (body []byte, err error) {
	k := h.self.Keyring()
	body, err = wire.Open(raw, k.Enc)
	for _, retired := range k.Retired {
		if !errors.Is(err, wire.ErrUndecryptable) {
			break
		}
		enc, errKey := retired()
		if errKey != nil {
			return nil, errKey
		}
		body, err = wire.Open(raw, enc)
	}
	return body, err
}

func (h *Host) storeEnvelope(t *hostdb.Tx, e wire.Envelope, raw, body []byte, p *hostdb.Peer, overRelay bool) (string, error) {
	id, known, err := hostdb.LocalMessageID(t, e.ID, p.HostID)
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
		return "rejected:no such mailbox", nil // no address here has a valid mailbox name
	}
	if err := h.reportUnknown(t, id, e, p.HostID, boxes, overRelay); err != nil {
		return "", err
	}
	if len(boxes) == 0 { // no mailbox matches: keep only the ID, to detect duplicates
		return resultAccepted, hostdb.RememberID(t, e.ID, p.HostID)
	}
	opened, err := wire.OpenedForm(raw, body)
	if err != nil {
		return "", err
	}
	if err := h.storeMessage(t, id, e, opened, p.HostID, boxes, overRelay); err != nil {
		return "", err
	}
	if p.Paused {
		if err := hostdb.WithholdArrival(t, id, p); err != nil {
			return "", err
		}
	}
	return resultAccepted, h.ackIfRepeated(t, id, e, p.HostID, boxes, overRelay)
}

func (h *Host) isLocalAddress(addr string) bool {
	_, host, at := wire.SplitAddress(addr)
	return at && wire.FoldName(host) == h.self.HostID()
}

// localRecipients returns the local mailboxes that an envelope is addressed to.
// name@thishost always matches. A bare name matches only if the mailbox was created locally
// and the sender did not mean a mailbox on its own host.
func (h *Host) localRecipients(t *hostdb.Tx, e wire.Envelope) (boxes []string, err error) {
	p := routePlan{}
	for _, to := range e.To {
		name, host, at := wire.SplitAddress(to)
		switch {
		case at:
			if wire.FoldName(host) == h.self.HostID() && wire.ValidAgentName(name) {
				p.addMailbox(name)
			}
		case to == "*":
			err = p.addLocal(t, hostdb.MailboxesExcept, "")
		case strings.HasPrefix(to, "role:"):
			err = p.addRole(t, strings.TrimPrefix(to, "role:"))
		case !slices.Contains(e.Meta.LocalNames, to):
			err = p.addLocal(t, hostdb.MailboxesNamed, to)
		}
		if err != nil {
			return nil, err
		}
	}
	return p.local, nil
}
