package wire

import (
	"errors"
	"fmt"
	"strconv"
	"time"
)

// ErrBadReceipt is returned for a document that is JSON but not a receipt.
var ErrBadReceipt = errors.New("bad receipt")

// Receipt is a delivery receipt, which reports the state of a message at one recipient.
type Receipt struct {
	Msg       string
	Recipient string // name@host
	State     string // delivered, notified, read or acked
	At        time.Time
	Note      string
	Did       string
	Seq       int64

	signed []byte // canonical form of the received rec member
	sig    string
}

// ID returns the receipt's item ID.
func (r Receipt) ID() string {
	return "receipt:" + r.Msg + ":" + r.Recipient + ":" + strconv.FormatInt(r.Seq, 10)
}

// Rank returns the order of the receipt's state, or 0 for an unknown state. A receipt
// replaces one with a lower rank.
func (r Receipt) Rank() int { return stateRank(r.State) }

func stateRank[T string | []byte](state T) int {
	switch string(state) {
	case "delivered":
		return 1
	case "notified":
		return 2
	case "read":
		return 3
	case "acked":
		return 4
	}
	return 0
}

// SignedBy reports whether key signed the receipt that CheckReceipt read.
func (r Receipt) SignedBy(key PublicKey) bool { return r.signed != nil && key.Verify(r.signed, r.sig) }

// CheckReceipt reads the wire bytes of a receipt and checks its shape, not its
// signature. An error matches ErrNotJSON or is ErrBadReceipt.
func CheckReceipt(wire []byte) (Receipt, error) {
	if err := CheckJSON(wire); err != nil {
		return Receipt{}, err
	}
	var r Receipt
	var rec []byte
	var hasSig bool
	c := newCursor(wire)
	err := c.readObject(func(name []byte) (err error) {
		switch string(name) {
		case "rec":
			rec, err = c.readRaw()
		case "sig":
			var sig []byte
			sig, err = c.readString()
			r.sig, hasSig = string(sig), true
		default:
			err = ErrBadReceipt
		}
		return err
	})
	if err != nil || rec == nil || !hasSig || r.readRec(rec) != nil {
		return Receipt{}, ErrBadReceipt
	}
	if r.signed, err = Canonical(rec); err != nil {
		return Receipt{}, ErrBadReceipt
	}
	return r, nil
}

// readRec reads the inner record, which is known to be strict JSON.
func (r *Receipt) readRec(rec []byte) error {
	var v, typ, msg, recipient, state, at, seq bool
	c := newCursor(rec)
	err := c.readObject(func(name []byte) (err error) {
		switch string(name) {
		case "v":
			var n int64
			n, err = c.readInteger()
			v = n == 1
		case "type":
			var s []byte
			s, err = c.readString()
			typ = string(s) == "receipt"
		case "msg":
			r.Msg, msg, err = c.readBoundedString(10, 40)
		case "recipient":
			r.Recipient, recipient, err = c.readBoundedString(1, 104)
		case "state":
			r.State, state, err = c.readBoundedString(1, 9)
			state = state && stateRank(r.State) > 0
		case "at":
			var s []byte
			if s, err = c.readString(); err == nil {
				r.At, err = ParseTime(string(s))
				at = true
			}
		case "note":
			var ok bool
			if r.Note, ok, err = c.readBoundedString(0, 500); err == nil && !ok {
				err = ErrBadReceipt
			}
		case "did":
			var ok bool
			if r.Did, ok, err = c.readBoundedString(0, 200); err == nil && !ok {
				err = ErrBadReceipt
			}
		case "seq":
			r.Seq, err = c.readInteger()
			seq = r.Seq > 0
		default:
			err = ErrBadReceipt
		}
		return err
	})
	if err != nil || !v || !typ || !msg || !recipient || !state || !at || !seq {
		return ErrBadReceipt
	}
	name, host, ok := SplitAddress(r.Recipient)
	if !ok || !ValidAgentName(name) || !ValidHostName(host) {
		return ErrBadReceipt
	}
	return nil
}

// readBoundedString reads a string and reports whether it is lo to hi UTF-16 units long.
func (c *cursor) readBoundedString(lo, hi int) (s string, ok bool, err error) {
	b, err := c.readString()
	if err != nil {
		return "", false, err
	}
	n := UTF16Len(b)
	return string(b), lo <= n && n <= hi, nil
}

// readInteger reads a whole number.
func (c *cursor) readInteger() (int64, error) {
	raw, err := c.readNumber()
	if err != nil {
		return 0, err
	}
	n, ok := parseInteger(raw)
	if !ok {
		return 0, errType
	}
	return n, nil
}

// MakeReceipt signs r with the recipient host's key and returns the wire bytes:
// canonical {rec, sig}. Note and Did are left out when empty.
func MakeReceipt(key PrivateKey, r Receipt) (wire []byte) {
	rec := fmt.Appendf(nil, `{"at":"%s"%s,"msg":%s%s,"recipient":%s,"seq":%d,"state":%s,"type":"receipt","v":1}`,
		FormatTime(r.At), optionalMember("did", r.Did), quote(r.Msg), optionalMember("note", r.Note), quote(r.Recipient), r.Seq, quote(r.State))
	return fmt.Appendf(nil, `{"rec":%s,"sig":"%s"}`, rec, key.Sign(rec))
}

// optionalMember returns a string member with a leading comma, or nil if value is empty.
func optionalMember(name, value string) []byte {
	if value == "" {
		return nil
	}
	return AppendString([]byte(`,"`+name+`":`), value)
}
