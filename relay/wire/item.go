package wire

import "errors"

// Kinds of items. Hosts push envelopes and receipts, and the relay creates expiry notices.
const (
	KindEnvelope = "envelope"
	KindReceipt  = "receipt"
	KindExpired  = "expired"
)

// maxReceipt holds the longest receipt, even with every character escaped.
const maxReceipt = 8 << 10

// CheckItem validates the wire bytes of a pushed envelope or receipt, in the order that the
// protocol specifies. refusal is the text to send after "rejected:", or "" if the item is
// valid.
//
// A valid receipt is returned, and the caller must check that the pushing host signed it
// with its current or an earlier key. sender is unused.
func CheckItem(kind, itemID string, wire []byte, sender PublicKey) (r *Receipt, refusal string) {
	if kind == KindReceipt {
		if len(wire) > maxReceipt && CheckJSON(wire) == nil {
			return nil, "bad receipt"
		}
		receipt, err := CheckReceipt(wire)
		switch {
		case errors.Is(err, ErrNotJSON):
			return nil, "bad wire"
		case err != nil:
			return nil, "bad receipt"
		case receipt.ID() != itemID:
			return nil, "item id is not the receipt id"
		}
		return &receipt, ""
	}
	if kind != KindEnvelope {
		return nil, "bad kind"
	}
	head, err := CheckEnvelope(wire)
	switch {
	case errors.Is(err, ErrNotJSON):
		return nil, "bad wire"
	case err != nil:
		return nil, err.Error()
	case head.ID != itemID:
		return nil, "item id is not the envelope id"
	case !head.Sealed:
		return nil, "envelope body is not sealed"
	}
	return nil, ""
}
