package wire

// DecodeWithoutBodies is like [Decode] for an envelope, but leaves its plain and its sealed body empty.
// It accepts the same documents, and only validates those two strings, which is several times quicker.
func DecodeWithoutBodies(doc []byte) (e Envelope, err error) {
	s := bodyStripper{cursor: newCursor(doc)}
	if err := s.readDocument(s.stripValue); err != nil {
		return e, err
	}
	err = decodeChecked(append(s.out, doc[s.copied:]...), &e)
	return e, err
}

// bodyStripper validates an envelope, and copies it with empty bodies.
type bodyStripper struct {
	cursor
	out    []byte
	copied int // out has the document up to this position
}

func (s *bodyStripper) stripValue() error {
	if s.peek() != '{' {
		return s.skipValue()
	}
	return s.readObject(s.stripMember)
}

func (s *bodyStripper) stripMember(name []byte) error {
	if string(name) == "enc" && s.depth == 1 {
		return s.stripValue()
	}
	if string(name) != "body" || s.peek() != '"' {
		return s.skipValue()
	}
	s.out = append(append(s.out, s.buf[s.copied:s.pos]...), `""`...)
	err := s.skipValue()
	s.copied = s.pos
	return err
}
