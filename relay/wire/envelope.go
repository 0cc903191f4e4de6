package wire

import (
	"slices"
	"strings"
)

// Size limits and algorithms of an envelope.
const (
	MaxPlainBody  = 256 << 10                       // bytes of an unsealed body
	MaxSealedBody = (MaxPlainBody + 16 + 2) / 3 * 4 // bytes of a sealed body in base64
	SealAlg       = "x25519+xchacha20poly1305"
	SigAlg        = "ed25519"
)

// Limits of an envelope's other members. Lengths are in UTF-16 units.
const (
	MaxRecipients   = 100
	MaxRefs         = 100
	MaxRefLength    = 2048
	MaxThreadLength = 300 // also of reply_to
)

// ShapeError reports a document that is not a valid envelope. The field What names the
// invalid part and never quotes the document.
type ShapeError struct{ What string }

func (e *ShapeError) Error() string { return "bad envelope: " + e.What }

// EnvelopeHead holds the fields of an envelope that a relay uses.
type EnvelopeHead struct {
	ID     string
	From   string
	To     []string
	Sealed bool
}

// CheckEnvelope checks the type, length and range of each member of an envelope, but not
// its signature. Unknown members are allowed. If the document is not strict JSON, the error
// matches ErrNotJSON regardless of other faults. Any other error is a *ShapeError.
func CheckEnvelope(wire []byte) (EnvelopeHead, error) {
	c := envelopeCheck{cursor: newCursor(wire)}
	if err := c.readDocument(func() error { return c.checkObject("not an object", c.checkMember) }); err != nil {
		return EnvelopeHead{}, err
	}
	if c.fault == "" {
		c.checkComplete()
	}
	if c.fault != "" {
		return EnvelopeHead{}, &ShapeError{c.fault}
	}
	return c.head, nil
}

// envelopeCheck validates an envelope in one pass. It records the first fault and keeps
// reading, because invalid JSON later in the document takes precedence.
type envelopeCheck struct {
	cursor
	fault string
	head  EnvelopeHead
	seen  uint32 // bit set of the required members found

	body, encBody []byte
}

const (
	hasV = 1 << iota
	hasID
	hasTS
	hasFrom
	hasTo
	hasThread
	hasReplyTo
	hasKind
	hasSubject
	hasBody
	hasNeedsReply
	hasRefs
	hasMeta
	hasAuthority
	hasEnc
	hasAll = 1<<iota - 1
)

// require records fault if ok is false and there is no earlier fault.
func (c *envelopeCheck) require(ok bool, fault string) {
	if !ok && c.fault == "" {
		c.fault = fault
	}
}

// checkObject calls member for each member of an object. Any other value is a fault.
func (c *envelopeCheck) checkObject(fault string, member func(name []byte) error) error {
	if c.peek() != '{' {
		c.require(false, fault)
		return c.skipValue()
	}
	return c.readObject(member)
}

// checkArray calls element for each element of an array. Any other value is a fault, and
// so are more than limit elements.
func (c *envelopeCheck) checkArray(limit int, fault string, element func() error) error {
	if c.peek() != '[' {
		c.require(false, fault)
		return c.skipValue()
	}
	return c.readArray(func() error {
		limit--
		c.require(limit >= 0, fault)
		return element()
	})
}

func (c *envelopeCheck) checkMember(name []byte) error {
	switch string(name) {
	case "v":
		c.seen |= hasV
		return c.checkConstant(3, "v")
	case "id":
		c.seen |= hasID
		s, err := c.checkString("id")
		c.require(ValidID(s), "id")
		if c.fault == "" {
			c.head.ID = string(s)
		}
		return err
	case "ts":
		c.seen |= hasTS
		s, err := c.checkString("ts")
		c.require(isDate(s), "ts")
		return err
	case "from":
		c.seen |= hasFrom
		s, err := c.checkShortString(300, "from")
		if c.fault == "" {
			c.head.From = string(s)
		}
		c.require(strings.IndexByte(c.head.From, '@') >= 0, "from")
		return err
	case "to":
		c.seen |= hasTo
		return c.checkRecipients()
	case "thread":
		c.seen |= hasThread
		if c.peek() == 'n' {
			return c.skipValue()
		}
		_, err := c.checkShortString(MaxThreadLength, "thread")
		return err
	case "reply_to":
		c.seen |= hasReplyTo
		if c.peek() == 'n' {
			return c.skipValue()
		}
		_, err := c.checkShortString(MaxThreadLength, "reply_to")
		return err
	case "kind":
		c.seen |= hasKind
		s, err := c.checkString("kind")
		c.require(isKind(s), "kind")
		return err
	case "subject":
		c.seen |= hasSubject
		s, err := c.checkShortString(200, "subject")
		c.require(!hasControl(s), "subject")
		return err
	case "body":
		c.seen |= hasBody
		s, err := c.checkString("body")
		c.body = s
		return err
	case "needs_reply":
		c.seen |= hasNeedsReply
		k := c.peek()
		c.require(k == 't' || k == 'f', "needs_reply")
		return c.skipValue()
	case "refs":
		c.seen |= hasRefs
		return c.checkStrings(MaxRefs, MaxRefLength, "refs")
	case "meta":
		c.seen |= hasMeta
		return c.checkMeta()
	case "authority":
		c.seen |= hasAuthority
		return c.checkAuthority()
	case "enc":
		c.seen |= hasEnc
		return c.checkEnc()
	case "sig":
		return c.checkSig()
	}
	return c.skipValue()
}

// checkComplete runs the checks that need the whole envelope.
func (c *envelopeCheck) checkComplete() {
	if missing := hasAll &^ c.seen; missing != 0 {
		names := [...]string{"v", "id", "ts", "from", "to", "thread", "reply_to", "kind", "subject",
			"body", "needs_reply", "refs", "meta", "authority", "enc"}
		for i, name := range names {
			if missing&(1<<i) != 0 {
				c.require(false, name)
			}
		}
	}
	if c.head.Sealed {
		c.require(len(c.body) <= MaxSealedBody, "body")
		c.require(string(c.body) == string(c.encBody), "body")
	} else {
		c.require(len(c.body) <= MaxPlainBody, "body")
	}
}

// checkString reads a string. Any other value is a fault.
func (c *envelopeCheck) checkString(fault string) ([]byte, error) {
	if c.peek() != '"' {
		c.require(false, fault)
		return nil, c.skipValue()
	}
	return c.readString()
}

// checkShortString reads a string of at most limit UTF-16 units.
func (c *envelopeCheck) checkShortString(limit int, fault string) ([]byte, error) {
	s, err := c.checkString(fault)
	c.require(len(s) <= limit || UTF16Len(s) <= limit, fault)
	return s, err
}

// checkConstant reads a number that must equal want.
func (c *envelopeCheck) checkConstant(want int64, fault string) error {
	n, err := c.checkInteger(fault)
	c.require(n == want, fault)
	return err
}

// checkInteger reads a whole number.
func (c *envelopeCheck) checkInteger(fault string) (int64, error) {
	if c.peek() != '0' || c.fault != "" {
		c.require(false, fault)
		return 0, c.skipValue()
	}
	raw, err := c.readNumber()
	if err != nil {
		return 0, err
	}
	n, ok := parseInteger(raw)
	c.require(ok, fault)
	return n, nil
}

// checkStrings reads an array of at most count strings of at most limit units.
func (c *envelopeCheck) checkStrings(count, limit int, fault string) error {
	return c.checkArray(count, fault, func() error {
		_, err := c.checkShortString(limit, fault)
		return err
	})
}

func (c *envelopeCheck) checkRecipients() error {
	err := c.checkArray(MaxRecipients, "to", func() error {
		s, err := c.checkShortString(300, "to")
		if c.fault == "" && err == nil {
			c.head.To = append(c.head.To, string(s))
		}
		return err
	})
	c.require(len(c.head.To) > 0, "to")
	return err
}

var mailKinds = []string{"message", "request", "reply", "status", "decision", "alert", "task"}

// MailKinds returns the values that an envelope's kind may have.
func MailKinds() []string { return slices.Clone(mailKinds) }

func isKind(s []byte) bool {
	return slices.ContainsFunc(mailKinds, func(kind string) bool { return kind == string(s) }) // a comparison does not copy s
}

// hasControl reports whether s holds a control character: C0, DEL, U+0085,
// U+2028 or U+2029.
func hasControl(s []byte) bool {
	for i, ch := range s {
		switch {
		case ch < 0x20 || ch == 0x7f:
			return true
		case ch == 0xC2 && s[i+1] == 0x85: // s is valid UTF-8, so the continuation bytes exist
			return true
		case ch == 0xE2 && s[i+1] == 0x80:
			if s[i+2] == 0xA8 || s[i+2] == 0xA9 {
				return true
			}
		}
	}
	return false
}
