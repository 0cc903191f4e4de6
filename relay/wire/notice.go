package wire

import (
	"encoding/json/jsontext"
	"fmt"
	"time"
)

// ExpiryNotice is a relay's signed statement that it removed an item that was never delivered.
type ExpiryNotice struct {
	ItemID     string
	Target     PublicKey
	AcceptedAt time.Time
	ExpiredAt  time.Time
	Discarded  bool // an operator removed the item, at ExpiredAt
}

// ID returns the notice's own item ID.
func (n ExpiryNotice) ID() string { return "expired:" + n.ItemID + ":" + n.Target.String() }

type noticeDoc struct {
	Notice     jsontext.Value `json:"notice"`
	Sig        string         `json:"sig"`
	DiscardSig string         `json:"discard_sig"`
}

type noticeRecord struct {
	V            int    `json:"v"`
	Type         string `json:"type"`
	ItemID       string `json:"item_id"`
	TargetPubkey string `json:"target_pubkey"`
	AcceptedAt   string `json:"accepted_at"`
	ExpiredAt    string `json:"expired_at"`
}

// MakeExpiryNotice signs a notice and returns its item ID and wire bytes.
func MakeExpiryNotice(relay PrivateKey, itemID string, target PublicKey, acceptedAt, expiredAt time.Time) (id string, wire []byte) {
	notice := fmt.Appendf(nil, `{"accepted_at":"%s","expired_at":"%s","item_id":%s,"target_pubkey":"%s","type":"relay-expired","v":1}`,
		FormatTime(acceptedAt), FormatTime(expiredAt), quote(itemID), target)
	wire = fmt.Appendf(nil, `{"notice":%s,"sig":"%s"}`, notice, relay.Sign(notice))
	return ExpiryNotice{ItemID: itemID, Target: target}.ID(), wire
}

// MakeDiscardNotice returns an expiry notice with a second signature, which states that an
// operator discarded the item. The signed record is unchanged, so that a host that does not
// know discards still learns that the item was not delivered.
func MakeDiscardNotice(relay PrivateKey, itemID string, target PublicKey, acceptedAt, discardedAt time.Time) (id string, wire []byte) {
	id, wire = MakeExpiryNotice(relay, itemID, target, acceptedAt, discardedAt)
	return id, fmt.Appendf(nil, `{"discard_sig":"%s",%s`, relay.Sign(discardPayload(itemID, target, discardedAt)), wire[1:])
}

func discardPayload(itemID string, target PublicKey, at time.Time) []byte {
	return fmt.Appendf(nil, `{"at":"%s","item_id":%s,"target_pubkey":"%s","type":"relay-discarded","v":1}`, FormatTime(at), quote(itemID), target)
}

// ParseExpiryNotice checks the wire bytes of a notice against the relay's key.
// An error matches ErrMalformed or ErrBadSignature.
func ParseExpiryNotice(wire []byte, relay PublicKey) (ExpiryNotice, error) {
	var d noticeDoc
	if _, err := readRecord(wire, &d); err != nil {
		return ExpiryNotice{}, err
	}
	if d.Notice == nil {
		return ExpiryNotice{}, malformed("no notice")
	}
	var r noticeRecord
	canonical, err := readRecord(d.Notice, &r)
	if err != nil {
		return ExpiryNotice{}, err
	}
	if r.V != 1 || r.Type != "relay-expired" || !ValidItemID(r.ItemID) {
		return ExpiryNotice{}, malformed("not an expiry notice")
	}
	n := ExpiryNotice{ItemID: r.ItemID}
	if n.Target, err = ParsePublicKey(r.TargetPubkey); err != nil {
		return ExpiryNotice{}, malformed("bad target_pubkey")
	}
	if n.AcceptedAt, err = ParseTime(r.AcceptedAt); err != nil {
		return ExpiryNotice{}, malformed("bad accepted_at")
	}
	if n.ExpiredAt, err = ParseTime(r.ExpiredAt); err != nil {
		return ExpiryNotice{}, malformed("bad expired_at")
	}
	n.Discarded = d.DiscardSig != ""
	if !relay.Verify(canonical, d.Sig) {
		return ExpiryNotice{}, ErrBadSignature
	}
	if n.Discarded && !relay.Verify(discardPayload(n.ItemID, n.Target, n.ExpiredAt), d.DiscardSig) {
		return ExpiryNotice{}, ErrBadSignature
	}
	return n, nil
}
