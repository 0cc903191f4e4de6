package wire

import (
	"encoding/json/jsontext"
	"fmt"
	"time"
)

// HeaderURL is the unsigned header in which a host states the URL that it uses for a relay.
const HeaderURL = "x-mbx-url"

// Move is a relay's signed statement of its new URL. Without a Nonce it is an announcement.
// With one it is a proof, which shows that the relay saw that nonce.
type Move struct {
	URL   string
	At    time.Time // increases with each announcement
	Nonce string
}

// IsAnnounced is false for a proof of the relay's public URL, whose time is the Unix epoch.
func (m Move) IsAnnounced() bool { return m.At.UnixMilli() != 0 }

func moveType(nonce string) string {
	if nonce != "" {
		return "relay-move-proof"
	}
	return "relay-move"
}

// Sign returns the statement and its signature as a JSON object.
func (m Move) Sign(relay PrivateKey) []byte {
	record := fmt.Appendf(nil, `{"at":"%s","nonce":%s,"type":"%s","url":%s,"v":1}`, FormatTime(m.At), quote(m.Nonce), moveType(m.Nonce), quote(m.URL))
	return fmt.Appendf(nil, `{"record":%s,"sig":"%s"}`, record, relay.Sign(record))
}

// ParseMove checks the result of Move.Sign against the relay's key. nonce is the one that a
// proof must have, or "" for an announcement. It does not validate the URL. An error matches
// ErrMalformed or ErrBadSignature.
func ParseMove(raw []byte, relay PublicKey, nonce string) (Move, error) {
	var r struct {
		V     int    `json:"v"`
		Type  string `json:"type"`
		URL   string `json:"url"`
		At    string `json:"at"`
		Nonce string `json:"nonce"`
	}
	canonical, sig, err := readSigned(raw, &r)
	if err != nil {
		return Move{}, err
	}
	at, err := ParseTime(r.At)
	switch {
	case err != nil || r.V != 1 || r.Type != moveType(nonce) || r.Nonce != nonce:
		return Move{}, malformed("wrong type, time or nonce")
	case !relay.Verify(canonical, sig):
		return Move{}, ErrBadSignature
	}
	return Move{r.URL, at, nonce}, nil
}

// readSigned decodes the record of a {record, sig} object. It returns the bytes that are signed, and the signature.
func readSigned[R any](raw []byte, record *R) (canonical []byte, sig string, err error) {
	var doc struct {
		Record jsontext.Value `json:"record"`
		Sig    string         `json:"sig"`
	}
	if _, err := readRecord(raw, &doc); err != nil {
		return nil, "", err
	}
	canonical, err = readRecord(doc.Record, record)
	return canonical, doc.Sig, err
}
