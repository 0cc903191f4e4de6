package host

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A relay that is restored delivers again what this host has acked. By then the sender may be unpaired,
// or another machine may have its name. Such an item is dropped, and not quarantined, if a former peer
// signed it and this host has already processed it. An ID alone proves nothing, because anyone can reuse it.

// hasReturned reports whether an item that was rejected with the given result has been processed before.
func hasReturned(t *hostdb.Tx, it client.PulledItem, result string) (bool, error) {
	switch {
	case result != hostdb.NotPaired && result != hostdb.BadSignature:
		return false, nil
	case it.Kind == wire.KindReceipt:
		return receiptHasReturned(t, it.Wire)
	}
	return envelopeHasReturned(t, it.Wire)
}

func envelopeHasReturned(t *hostdb.Tx, raw []byte) (bool, error) {
	e, err := wire.ParseEnvelope(raw)
	if err != nil {
		return false, err // receiveEnvelope has parsed it
	}
	_, host, _ := wire.SplitAddress(e.From)
	origin := wire.FoldName(host)
	_, known, err := hostdb.LocalMessageID(t, e.ID, origin)
	if err != nil {
		return false, err
	}
	// Control mail leaves no ID behind, and that of a former peer never matters.
	if !known && e.Meta.Control == "" {
		return false, nil
	}
	keys, err := hostdb.UnpairedKeys(t, origin)
	return slices.ContainsFunc(keys, func(k wire.PublicKey) bool { return isSignedBy(e, raw, k) }), err
}

func receiptHasReturned(t *hostdb.Tx, raw []byte) (bool, error) {
	r, err := wire.CheckReceipt(raw)
	if err != nil {
		return false, err // acceptReceipt has parsed it
	}
	_, host, _ := wire.SplitAddress(r.Recipient)
	origin := wire.FoldName(host)
	if known, err := isKnownReceipt(t, r, origin); err != nil || !known {
		return false, err
	}
	keys, err := hostdb.UnpairedKeys(t, origin)
	return slices.ContainsFunc(keys, r.SignedBy), err
}

// isKnownReceipt reports whether r would change nothing, even if its host were paired.
func isKnownReceipt(t *hostdb.Tx, r wire.Receipt, hostID string) (bool, error) {
	if pruned, err := hostdb.WasSentAndPruned(t, r.Msg); err != nil || pruned {
		return pruned, err
	}
	if isUnknownReport(r) {
		return hostdb.HasUnknownNames(t, r.Msg, hostID)
	}
	state, seq, known, err := hostdb.ConfirmedState(t, r.Msg, r.Recipient)
	return known && compareReceipt(r, state, seq) <= 0, err
}
