package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"slices"
)

// canonicalWriter validates a document and writes its canonical form in one
// pass. jsontext's canonicaliser would replace lone surrogates with U+FFFD, so
// that one signature would cover different documents.
type canonicalWriter struct {
	cursor
	out      []byte
	unsorted []byte // reused by writeObject
}

func (w *canonicalWriter) writeValue() error {
	kind := w.peek()
	switch kind {
	case '{':
		return w.writeObject()
	case '[':
		w.out = append(w.out, '[')
		err := w.readArray(w.writeElement)
		w.writeClosing(']')
		return err
	}
	raw, err := w.readRaw()
	if err != nil {
		return err
	}
	switch {
	case kind == '"' && bytes.IndexByte(raw, '\\') >= 0:
		w.out = appendExact(w.out, unescape(raw[1:len(raw)-1], appendWTF8))
	case kind == '0' && !isShortNatural(raw):
		number := jsontext.Value(raw).Clone()
		err = number.Canonicalize()
		w.out = append(w.out, number...)
	default: // already canonical
		w.out = append(w.out, raw...)
	}
	return err
}

// isShortNatural reports whether a JSON number is at most 15 digits and nothing else. Such a
// number is already canonical.
func isShortNatural(number []byte) bool {
	return len(number) <= 15 && !bytes.ContainsAny(number, "-.eE")
}

// writeElement writes a value followed by a comma.
func (w *canonicalWriter) writeElement() error {
	err := w.writeValue()
	w.out = append(w.out, ',')
	return err
}

// writeClosing ends an array or object, dropping the comma after its last element.
func (w *canonicalWriter) writeClosing(bracket byte) {
	w.out = append(bytes.TrimSuffix(w.out, []byte(",")), bracket)
}

// writeObject writes the members as they come, then sorts them if necessary.
func (w *canonicalWriter) writeObject() error {
	type member struct {
		name     []byte
		from, to int // offsets in w.out[start:]
	}
	members := make([]member, 0, 16)
	w.out = append(w.out, '{')
	start := len(w.out)
	err := w.readObject(func(name []byte) error {
		from := len(w.out) - start
		w.out = append(appendExact(w.out, name), ':')
		err := w.writeElement()
		members = append(members, member{name, from, len(w.out) - start})
		return err
	})
	if err != nil {
		return err
	}
	byName := func(a, b member) int { return compareUTF16(a.name, b.name) }
	if !slices.IsSortedFunc(members, byName) {
		slices.SortFunc(members, byName)
		w.unsorted = append(w.unsorted[:0], w.out[start:]...)
		w.out = w.out[:start]
		for _, m := range members {
			w.out = append(w.out, w.unsorted[m.from:m.to]...)
		}
	}
	w.writeClosing('}')
	return nil
}
