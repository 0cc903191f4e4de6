package wire

import (
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
)

// Limits for all documents.
const (
	MaxDepth   = 64   // nesting of objects and arrays
	MaxMembers = 4096 // per object, because names are kept to detect duplicates
)

// ErrNotJSON is returned, possibly wrapped, for a document that is not strict
// JSON: bad syntax, a duplicated member, invalid UTF-8,
// nesting beyond MaxDepth, more than MaxMembers in an object, a number beyond
// float64, or trailing data.
var ErrNotJSON = errors.New("not JSON")

var (
	errDuplicate      = fmt.Errorf("%w: duplicated member", ErrNotJSON)
	errTooDeep        = fmt.Errorf("%w: nested too deep", ErrNotJSON)
	errTooManyMembers = fmt.Errorf("%w: too many members", ErrNotJSON)
	errNumber         = fmt.Errorf("%w: number out of range", ErrNotJSON)
	errText           = fmt.Errorf("%w: bad text", ErrNotJSON)
	errTrailing       = fmt.Errorf("%w: data after the end", ErrNotJSON)
)

// errType means that a value does not have the expected JSON type.
var errType = errors.New("value of another type")

// cursor is a strict JSON parser that returns slices of the document, and copies only
// strings that contain escapes. It exists because the push path parses thousands of items
// a second. A fuzz test checks that it accepts the same documents as jsontext, except that
// the cursor also accepts lone surrogates.
type cursor struct {
	buf   []byte
	pos   int
	depth int
	names []uint64 // hashes of the member names of the open objects, to detect duplicates
}

// nameSeed is random, so a peer cannot choose names that collide. By chance, one in 10^12
// objects with MaxMembers names is mistaken for having a duplicate.
var nameSeed = maphash.MakeSeed()

// smallObject is the most members that are checked for duplicates one by one. The names of
// a larger object are sorted at its end.
const smallObject = 32

func newCursor(doc []byte) cursor { return cursor{buf: doc} }

// readDocument calls read for the document's only value and rejects trailing data.
func (c *cursor) readDocument(read func() error) error {
	if err := read(); err != nil {
		return err
	}
	c.skipSpace()
	if c.pos != len(c.buf) {
		return errTrailing
	}
	return nil
}

func (c *cursor) skipSpace() {
	for c.pos < len(c.buf) {
		switch c.buf[c.pos] {
		case ' ', '\t', '\n', '\r':
			c.pos++
		default:
			return
		}
	}
}

// peek returns the first byte of the next value or delimiter. It returns '0' for any
// number, and 0 at the end.
func (c *cursor) peek() byte {
	c.skipSpace()
	if c.pos == len(c.buf) {
		return 0
	}
	b := c.buf[c.pos]
	if b == '-' || '0' <= b && b <= '9' {
		return '0'
	}
	return b
}

// skipValue validates and skips a value of any type.
func (c *cursor) skipValue() error {
	switch c.peek() {
	case '{':
		return c.readObject(nil)
	case '[':
		return c.readArray(nil)
	case '"':
		_, _, err := c.readRawString()
		return err
	case '0':
		_, err := c.readNumber()
		return err
	case 't':
		return c.readLiteral("true")
	case 'f':
		return c.readLiteral("false")
	case 'n':
		return c.readLiteral("null")
	}
	return ErrNotJSON
}

// readRaw reads a value of any type and returns its bytes unchanged.
func (c *cursor) readRaw() ([]byte, error) {
	c.skipSpace()
	start := c.pos
	if err := c.skipValue(); err != nil {
		return nil, err
	}
	return c.buf[start:c.pos:c.pos], nil
}

func (c *cursor) readLiteral(word string) error {
	if len(c.buf)-c.pos < len(word) || string(c.buf[c.pos:c.pos+len(word)]) != word {
		return ErrNotJSON
	}
	c.pos += len(word)
	return nil
}

// readObject reads an object and calls member for each value, which member must read. If
// member is nil, the values are skipped. The name is in WTF-8.
func (c *cursor) readObject(member func(name []byte) error) error {
	if c.peek() != '{' {
		return c.typeError()
	}
	if c.depth++; c.depth > MaxDepth {
		return errTooDeep
	}
	c.pos++
	if c.names == nil {
		c.names = make([]uint64, 0, 24) // enough for an envelope and its meta
	}
	base := len(c.names)
	if c.peek() == '}' {
		c.pos++
		c.depth--
		return nil
	}
	for {
		if c.peek() != '"' {
			return ErrNotJSON
		}
		name, escaped, err := c.readRawString()
		if err != nil {
			return err
		}
		if escaped {
			name = unescape(name, appendWTF8)
		}
		hash := maphash.Bytes(nameSeed, name)
		switch earlier := c.names[base:]; {
		case len(earlier) == MaxMembers:
			return errTooManyMembers
		case len(earlier) < smallObject && slices.Contains(earlier, hash):
			return errDuplicate
		case len(c.names) == cap(c.names): // append grows a large slice in many small steps
			c.names = append(make([]uint64, 0, 2*len(c.names)), c.names...)
		}
		c.names = append(c.names, hash)
		if c.peek() != ':' {
			return ErrNotJSON
		}
		c.pos++
		if member != nil {
			err = member(name)
		} else {
			err = c.skipValue()
		}
		if err != nil {
			return err
		}
		switch c.peek() {
		case ',':
			c.pos++
		case '}':
			c.pos++
			c.depth--
			if names := c.names[base:]; len(names) > smallObject {
				slices.Sort(names)
				if len(slices.Compact(names)) < len(names) {
					return errDuplicate
				}
			}
			c.names = c.names[:base]
			return nil
		default:
			return ErrNotJSON
		}
	}
}

// readArray reads an array and calls element for each value, which element must read. If
// element is nil, the values are skipped.
func (c *cursor) readArray(element func() error) error {
	if c.peek() != '[' {
		return c.typeError()
	}
	if c.depth++; c.depth > MaxDepth {
		return errTooDeep
	}
	c.pos++
	if c.peek() == ']' {
		c.pos++
		c.depth--
		return nil
	}
	for {
		var err error
		if element != nil {
			err = element()
		} else {
			err = c.skipValue()
		}
		if err != nil {
			return err
		}
		switch c.peek() {
		case ',':
			c.pos++
		case ']':
			c.pos++
			c.depth--
			return nil
		default:
			return ErrNotJSON
		}
	}
}

// typeError returns errType if a value comes next, and otherwise ErrNotJSON.
func (c *cursor) typeError() error {
	switch c.peek() {
	case '{', '[', '"', '0', 't', 'f', 'n':
		return errType
	}
	return ErrNotJSON
}
