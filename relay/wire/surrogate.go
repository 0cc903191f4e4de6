package wire

import (
	"bytes"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// A JavaScript string that was cut inside a surrogate pair contains a lone
// surrogate, which JSON.stringify writes as an escape such as \ud83d. UTF-8
// cannot represent it. Text returned to callers has U+FFFD in its place; text
// that is signed or compared is held as WTF-8, which keeps surrogates distinct.

// HasLoneSurrogate reports whether the JSON document doc contains the escape of
// an unpaired surrogate. Use it to refuse documents whose strings are
// identifiers, since Decode turns every lone surrogate into U+FFFD.
func HasLoneSurrogate(doc []byte) bool {
	for {
		i := bytes.IndexByte(doc, '\\')
		if i < 0 {
			return false
		}
		r, size := decodeEscape(doc[i:])
		if utf16.IsSurrogate(r) {
			return true
		}
		doc = doc[i+max(size, 1):]
	}
}

// appendWTF8 is utf8.AppendRune, but gives each surrogate its own three-byte
// encoding (WTF-8).
func appendWTF8(dst []byte, r rune) []byte {
	if utf16.IsSurrogate(r) {
		return append(dst, 0xED, 0x80|byte(r>>6)&0x3F, 0x80|byte(r)&0x3F)
	}
	return utf8.AppendRune(dst, r)
}

// surrogateAt returns the surrogate that the WTF-8 text s starts with, if any.
func surrogateAt(s []byte) (r rune, ok bool) {
	if s[0] != 0xED || s[1] < 0xA0 {
		return 0, false
	}
	return 0xD000 | rune(s[1]&0x3F)<<6 | rune(s[2]&0x3F), true
}

// appendExact appends the WTF-8 text s as JSON.stringify writes it.
func appendExact(dst, s []byte) []byte {
	dst = append(dst, '"')
	start := 0
	for i := range s {
		if r, ok := surrogateAt(s[i:]); ok {
			dst = append(appendEscaped(dst, s[start:i]), `\u`...)
			dst = strconv.AppendInt(dst, int64(r), 16)
			start = i + 3
		}
	}
	return append(appendEscaped(dst, s[start:]), '"')
}

// compareUTF16 orders two WTF-8 texts by their UTF-16 code units.
func compareUTF16(a, b []byte) int {
	i := 0
	for i < len(a) && i < len(b) && a[i] == b[i] {
		i++
	}
	if i == len(a) || i == len(b) {
		return len(a) - len(b)
	}
	for !utf8.RuneStart(a[i]) {
		i--
	}
	// The texts differ in this character. Two units decide even when one text
	// has a pair and the other has the same high surrogate alone.
	var x, y [3]uint16
	return slices.Compare(leadingUnits(x[:0], a[i:]), leadingUnits(y[:0], b[i:]))
}

// leadingUnits appends the UTF-16 units of the WTF-8 text s until there are two.
func leadingUnits(units []uint16, s []byte) []uint16 {
	for len(s) > 0 && len(units) < 2 {
		if r, ok := surrogateAt(s); ok {
			units, s = append(units, uint16(r)), s[3:]
			continue
		}
		r, size := utf8.DecodeRune(s)
		units, s = utf16.AppendRune(units, r), s[size:]
	}
	return units
}
