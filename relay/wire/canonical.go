package wire

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"unicode/utf8"
)

// CheckJSON returns an error matching ErrNotJSON unless doc is one strict JSON value.
func CheckJSON(doc []byte) error {
	c := newCursor(doc)
	return c.readDocument(c.skipValue)
}

// Canonical returns doc in the canonical form of RFC 8785: the bytes that are
// signed. A lone surrogate, which the RFC forbids, is written as a lower-case
// escape, as JSON.stringify does. doc itself is not changed. A document that is
// not strict JSON is refused with an error that matches ErrNotJSON.
func Canonical(doc []byte) ([]byte, error) {
	w := canonicalWriter{cursor: newCursor(doc), out: make([]byte, 0, len(doc))}
	if err := w.readDocument(w.writeValue); err != nil {
		return nil, err
	}
	return w.out, nil
}

// Marshal encodes a Go value canonically. Members tagged omitzero or omitempty
// are left out when they have no value; a nil pointer without the tag is null.
func Marshal(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("marshal: %w", err)
	}
	return Canonical(b)
}

// alreadyChecked turns off the checks that CheckJSON makes. The library's own
// would refuse lone surrogates, and names that differ only in them.
var alreadyChecked = json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))

// Decode parses strict JSON into v. Member names are case-sensitive, and unknown members
// are ignored. The error matches ErrNotJSON if doc is not strict JSON, but not if doc
// merely does not fit v. A lone surrogate becomes U+FFFD in a string and is preserved in a
// raw value.
func Decode(doc []byte, v any) error {
	if err := CheckJSON(doc); err != nil {
		return err
	}
	return decodeChecked(doc, v)
}

// decodeChecked is Decode for a document that is known to be strict JSON.
func decodeChecked(doc []byte, v any) error {
	if err := json.Unmarshal(doc, v, alreadyChecked); err != nil {
		return fmt.Errorf("decode: %w", errType) // the library's text may quote the document
	}
	return nil
}

// AppendString appends s as a JSON string in canonical form. Like a JavaScript text
// decoder, it replaces each maximal subpart of invalid UTF-8 with U+FFFD.
func AppendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	dst = appendEscaped(dst, []byte(s)) // the compiler does not copy a slice that is only read
	return append(dst, '"')
}

// appendEscaped is AppendString without the quotes.
func appendEscaped(dst, s []byte) []byte {
	const hexDigits = "0123456789abcdef"
	for i := 0; i < len(s); {
		n := plainPrefix(s[i:])
		dst = append(dst, s[i:i+n]...)
		if i += n; i == len(s) {
			break
		}
		switch ch := s[i]; {
		case ch >= 0x80:
			size, ok := runeAt(s[i:])
			if ok {
				dst = append(dst, s[i:i+size]...)
			} else {
				dst = append(dst, "\uFFFD"...)
			}
			i += size
			continue
		case ch == '"' || ch == '\\':
			dst = append(dst, '\\', ch)
		case ch == '\b':
			dst = append(dst, `\b`...)
		case ch == '\t':
			dst = append(dst, `\t`...)
		case ch == '\n':
			dst = append(dst, `\n`...)
		case ch == '\f':
			dst = append(dst, `\f`...)
		case ch == '\r':
			dst = append(dst, `\r`...)
		default:
			dst = append(dst, '\\', 'u', '0', '0', hexDigits[ch>>4], hexDigits[ch&15])
		}
		i++
	}
	return dst
}

// escapedLen returns the number of bytes that appendEscaped would append.
func escapedLen(s []byte) (n int) {
	for i := 0; i < len(s); {
		plain := plainPrefix(s[i:])
		n += plain
		if i += plain; i == len(s) {
			break
		}
		switch ch := s[i]; {
		case ch >= 0x80:
			size, ok := runeAt(s[i:])
			i += size
			if !ok {
				size = len("\uFFFD")
			}
			n += size
			continue
		case ch == '"' || ch == '\\' || ch == '\b' || ch == '\t' || ch == '\n' || ch == '\f' || ch == '\r':
			n += 2
		default:
			n += 6
		}
		i++
	}
	return n
}

// runeAt returns the size of the non-ASCII rune at the start of s. For invalid UTF-8, ok is
// false and size is that of the maximal subpart (Unicode §3.9), which is the longest valid
// prefix of a sequence, or one byte.
func runeAt(s []byte) (size int, ok bool) {
	if r, size := utf8.DecodeRune(s); r != utf8.RuneError || size > 1 {
		return size, true
	}
	want, lo, hi := 0, byte(0x80), byte(0xBF)
	switch b := s[0]; {
	case b >= 0xC2 && b <= 0xDF:
		want = 2
	case b >= 0xE0 && b <= 0xEF:
		want = 3
		if b == 0xE0 {
			lo = 0xA0
		} else if b == 0xED {
			hi = 0x9F
		}
	case b >= 0xF0 && b <= 0xF4:
		want = 4
		if b == 0xF0 {
			lo = 0x90
		} else if b == 0xF4 {
			hi = 0x8F
		}
	}
	size = 1
	for size < want && size < len(s) && s[size] >= lo && s[size] <= hi {
		lo, hi = 0x80, 0xBF
		size++
	}
	return size, false
}
