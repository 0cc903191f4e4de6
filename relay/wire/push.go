package wire

import (
	"errors"
	"fmt"
	"unicode/utf8"
)

// Errors of the push parsers.
var (
	ErrBadJSON  = errors.New("bad json")  // the document is not strict JSON
	ErrBadBatch = errors.New("bad batch") // no array of items, or too many
	// ErrOverBatch reports too many items. It also matches ErrBadBatch.
	ErrOverBatch = fmt.Errorf("%w: too many items", ErrBadBatch)
)

// PushItem is one item of a push. A field that is missing or has the wrong type is marked
// as not OK, so that the relay can reject only that item.
type PushItem struct {
	ID        string // empty when it is not a string, or has over 900 bytes
	IDOK      bool
	Kind      string // likewise
	Targets   []PushTarget
	TargetsOK bool // an array of 1 to maxTargets elements
	Redeliver bool // "redeliver" is true: store the item again if the target has acked it
}

// PushTarget is a recipient and its copy of an item.
type PushTarget struct {
	Key    PublicKey
	KeyOK  bool
	Wire   []byte
	WireOK bool // strict base64 of at least one byte
}

// ParsePush parses the body of a v2 push. It returns ErrBadJSON if the body is not strict
// JSON, and ErrBadBatch if items is missing or not an array. It stops with ErrOverBatch
// after maxBatch items. An item with more than maxTargets targets is returned without any.
// Of its targets without a valid key, only the first is returned.
func ParsePush(body []byte, maxBatch, maxTargets int) ([]PushItem, error) {
	c := newCursor(body)
	p := pushParser{c: &c, maxTargets: maxTargets}
	err := c.readBatch("items", maxBatch, func() error {
		p.items = append(p.items, PushItem{})
		return p.readItem(&p.items[len(p.items)-1])
	}, nil)
	if err != nil {
		return nil, err
	}
	return p.items, nil
}

// ParseV1Push returns the envelopes of a v1 push. See ParseBatch.
func ParseV1Push(body []byte, maxBatch int) ([][]byte, error) {
	return ParseBatch(body, "envelopes", maxBatch)
}

type pushParser struct {
	c          *cursor
	maxTargets int
	items      []PushItem
}

func (p *pushParser) readItem(it *PushItem) error {
	c := p.c
	if c.peek() != '{' {
		return c.skipValue()
	}
	return c.readObject(func(name []byte) error {
		switch string(name) {
		case "item_id":
			if c.peek() == '"' {
				start := c.pos
				s, ok, err := c.readShortString(maxIDBytes)
				if !ok {
					return err
				}
				// IDs that differ only in a lone surrogate would share a dedup row.
				it.ID, it.IDOK = string(s), !HasLoneSurrogate(c.buf[start:c.pos])
				return err
			}
		case "kind":
			if c.peek() == '"' {
				s, ok, err := c.readShortString(maxIDBytes)
				if ok {
					it.Kind = kindString(s)
				}
				return err
			}
		case "redeliver":
			it.Redeliver = c.peek() == 't' // skip checks the rest of the literal
		case "targets":
			if c.peek() == '[' {
				return p.readTargets(it)
			}
		}
		return c.skipValue()
	})
}

// kindString converts s to a string, without allocating for the two usual kinds.
func kindString(s []byte) string {
	switch string(s) {
	case "envelope":
		return "envelope"
	case "receipt":
		return "receipt"
	}
	return string(s)
}

func (p *pushParser) readTargets(it *PushItem) error {
	n, keyless := 0, false
	err := p.c.readArray(func() error {
		if n++; n > p.maxTargets {
			it.Targets = nil
			return p.c.skipValue()
		}
		var t PushTarget
		err := p.readTarget(&t)
		if t.KeyOK || !keyless {
			it.Targets, keyless = append(it.Targets, t), keyless || !t.KeyOK
		}
		return err
	})
	it.TargetsOK = n >= 1 && n <= p.maxTargets
	return err
}

func (p *pushParser) readTarget(t *PushTarget) error {
	c := p.c
	if c.peek() != '{' {
		return c.skipValue()
	}
	return c.readObject(func(name []byte) error {
		if c.peek() != '"' {
			return c.skipValue()
		}
		switch string(name) {
		case "host_pubkey":
			s, err := c.readString()
			t.KeyOK = err == nil && decode32((*[32]byte)(&t.Key), s)
			return err
		case "wire_b64":
			s, escaped, err := c.readRawString()
			if err != nil {
				return err
			}
			decode := decodeBase64Raw
			if escaped {
				s, decode = unescape(s, utf8.AppendRune), decodeBase64InPlace
			}
			if w, ok := decode(s); ok && len(w) > 0 {
				t.Wire, t.WireOK = w, true
			}
			return nil
		}
		return c.skipValue()
	})
}
