package wire

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// readString reads a string, with U+FFFD for each lone surrogate. The result is part
// of the document unless it held an escape.
func (c *cursor) readString() ([]byte, error) {
	raw, escaped, err := c.readRawString()
	if err != nil || !escaped {
		return raw, err
	}
	return unescape(raw, utf8.AppendRune), nil
}

// readShortString is like readString, but reports whether the string has at most limit
// bytes. It does not decode one that is certainly longer.
func (c *cursor) readShortString(limit int) (s []byte, ok bool, err error) {
	s, escaped, err := c.readRawString()
	if err == nil && escaped && len(s) <= len(`\u0000`)*limit {
		s = unescape(s, utf8.AppendRune)
	}
	return s, len(s) <= limit, err
}

// readRawString reads a string and returns the bytes between its quotes, which are valid
// UTF-8 with valid escapes. After errText the cursor is past the string.
func (c *cursor) readRawString() (raw []byte, escaped bool, err error) {
	if c.peek() != '"' {
		return nil, false, c.typeError()
	}
	b := c.buf
	start := c.pos + 1
	i := start
	for {
		i += plainPrefix(b[i:])
		if i >= len(b) {
			return nil, false, ErrNotJSON
		}
		switch ch := b[i]; {
		case ch == '"':
			c.pos = i + 1
			if err != nil {
				return nil, false, err
			}
			return b[start:i:i], escaped, nil
		case ch < 0x20:
			return nil, false, ErrNotJSON
		case ch == '\\':
			escaped = true
			_, n := decodeEscape(b[i:])
			if n == 0 {
				return nil, false, ErrNotJSON
			}
			i += n
		default:
			r, n := utf8.DecodeRune(b[i:])
			if r == utf8.RuneError && n <= 1 {
				err = errText
			}
			i += n
		}
	}
}

const (
	lowBits  = 0x0101010101010101
	highBits = 0x8080808080808080
)

// specialBytes sets the high bit of the first byte of x that ends a plainPrefix.
// Later bytes may be marked wrongly, by a borrow. XOR with 2 moves the quote next to
// the control characters, so that one subtraction finds both. Every byte above 0x7f
// keeps its high bit in at least one of the two terms.
func specialBytes(x uint64) uint64 {
	return (((x ^ 0x02*lowBits) - 0x21*lowBits) | ((x ^ '\\'*lowBits) - lowBits)) & highBits
}

// plainPrefix counts the leading bytes that are ASCII and are not control characters,
// quotes or backslashes.
func plainPrefix(b []byte) int {
	i := 0
	for ; i+16 <= len(b); i += 16 {
		block := b[i : i+16 : i+16]
		lo, hi := specialBytes(binary.LittleEndian.Uint64(block)), specialBytes(binary.LittleEndian.Uint64(block[8:]))
		if lo != 0 {
			return i + bits.TrailingZeros64(lo)/8
		}
		if hi != 0 {
			return i + 8 + bits.TrailingZeros64(hi)/8
		}
	}
	for i < len(b) && b[i] >= 0x20 && b[i] < 0x80 && b[i] != '"' && b[i] != '\\' {
		i++
	}
	return i
}

// decodeEscape decodes the escape at the start of b. size is 12 for a surrogate
// pair and 0 for an invalid escape. A lone surrogate is returned as itself.
func decodeEscape(b []byte) (r rune, size int) {
	if len(b) < 2 {
		return 0, 0
	}
	switch b[1] {
	case '"', '\\', '/':
		return rune(b[1]), 2
	case 'b':
		return '\b', 2
	case 'f':
		return '\f', 2
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	}
	r, ok := hex4(b[2:])
	if b[1] != 'u' || !ok {
		return 0, 0
	}
	if utf16.IsSurrogate(r) && len(b) >= 12 && b[6] == '\\' && b[7] == 'u' {
		low, _ := hex4(b[8:])
		if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
			return pair, 12
		}
	}
	return r, 6
}

func hex4(b []byte) (r rune, ok bool) {
	if len(b) < 4 {
		return 0, false
	}
	for _, ch := range b[:4] {
		switch {
		case '0' <= ch && ch <= '9':
			ch -= '0'
		case 'a' <= ch && ch <= 'f':
			ch -= 'a' - 10
		case 'A' <= ch && ch <= 'F':
			ch -= 'A' - 10
		default:
			return 0, false
		}
		r = r<<4 | rune(ch)
	}
	return r, true
}

// unescape decodes the escapes in a result of readRawString. appendRune determines how a
// lone surrogate is encoded.
func unescape(raw []byte, appendRune func([]byte, rune) []byte) []byte {
	out := make([]byte, 0, len(raw))
	for i := 0; i < len(raw); {
		ch := raw[i]
		if ch != '\\' {
			out = append(out, ch)
			i++
			continue
		}
		r, size := decodeEscape(raw[i:])
		out = appendRune(out, r)
		i += size
	}
	return out
}

// readNumber reads a number and returns its text.
func (c *cursor) readNumber() ([]byte, error) {
	if c.peek() != '0' {
		return nil, c.typeError()
	}
	b := c.buf
	start, i := c.pos, c.pos
	digits := func() bool {
		from := i
		for i < len(b) && '0' <= b[i] && b[i] <= '9' {
			i++
		}
		return i > from
	}
	if b[i] == '-' {
		i++
	}
	if i < len(b) && b[i] == '0' {
		i++
	} else if !digits() {
		return nil, ErrNotJSON
	}
	if i < len(b) && b[i] == '.' {
		i++
		if !digits() {
			return nil, ErrNotJSON
		}
	}
	mantissa := b[start:i]
	if hasEitherAt(b, i, 'e', 'E') {
		i++
		if hasEitherAt(b, i, '+', '-') {
			i++
		}
		if !digits() {
			return nil, ErrNotJSON
		}
	}
	c.pos = i
	raw := b[start:i:i]
	exponent := raw[len(mantissa):]
	mayOverflow := len(exponent) > 0 || len(raw) > 300
	if mayOverflow && overflows(mantissa, exponent) {
		return nil, errNumber
	}
	return raw, nil
}

// hasEitherAt reports whether b[i] exists and is x or y.
func hasEitherAt(b []byte, i int, x, y byte) bool {
	if i >= len(b) {
		return false
	}
	return b[i] == x || b[i] == y
}

// firstOverflow is 2^1024 - 2^970, the smallest number that float64 rounds to infinity.
const firstOverflow = "1797693134862315807937289714053034150799341327100378269361737789804449682927647509466490179775872070963" +
	"3028641669288791094655554785194040263065748867150582068190890200070838367627385484581771153176447573027" +
	"0069855571366959622842914819860834936475292719074168444365510704342711559699508093042880177904174497792"

// overflows reports whether a number is too large for float64. strconv.ParseFloat would
// copy the number, and takes tens of microseconds for one such as 1e-320.
func overflows(mantissa, exponent []byte) bool {
	var places int64 // digits before the point, once the exponent is applied
	for _, digit := range bytes.TrimLeft(exponent, "eE+-") {
		places = min(10*places+int64(digit-'0'), 1<<40)
	}
	if len(exponent) > 0 && exponent[1] == '-' {
		places = -places
	}
	whole, fraction, _ := bytes.Cut(bytes.TrimLeft(mantissa, "-0"), []byte("."))
	if len(whole) == 0 {
		places -= int64(len(fraction))
		whole, fraction = bytes.TrimLeft(fraction, "0"), nil
	}
	if places += int64(len(whole)); places != int64(len(firstOverflow)) {
		return places > int64(len(firstOverflow)) && len(whole) > 0
	}
	var digits [len(firstOverflow)]byte
	copy(digits[copy(digits[:], whole):], fraction)
	return string(digits[:]) >= firstOverflow
}

// parseInteger returns the value of a whole number that float64 represents exactly. It
// accepts any notation, such as 7, 7.0 or 70e-1.
func parseInteger(raw []byte) (int64, bool) {
	if len(raw) <= 15 {
		if n, err := strconv.ParseInt(string(raw), 10, 64); err == nil {
			return n, true
		}
	}
	f, err := strconv.ParseFloat(string(raw), 64)
	if err != nil || f != math.Trunc(f) || math.Abs(f) > maxSafeInteger {
		return 0, false
	}
	return int64(f), true
}
