package wire

import "errors"

// ParseBatch returns the elements of the array in the named member of body, as
// slices of body. Elements need only have JSON syntax, so that a malformed one
// does not fail the others: the caller must check each. The rest of body must
// be strict JSON. The errors are those of ParsePush.
func ParseBatch(body []byte, member string, maxBatch int) ([][]byte, error) {
	var docs [][]byte
	c := newCursor(body)
	err := c.readBatch(member, maxBatch, func() error {
		doc, err := c.readEmbedded()
		docs = append(docs, doc)
		return err
	}, nil)
	if err != nil {
		return nil, err
	}
	return docs, nil
}

// ParseV1Page reads the response to a v1 pull, calls item for each entry and
// returns the page's cursor. Envelopes and errors are as in ParseBatch. After
// an error the caller must discard the entries.
func ParseV1Page(body []byte, maxItems int, item func(seq int64, from string, envelope []byte)) (int64, error) {
	c := newCursor(body)
	next := int64(-1)
	err := c.readBatch("items", maxItems, func() error { return c.readV1Item(item) }, func(name []byte) (err error) {
		if string(name) != "cursor" {
			return c.skipValue()
		}
		next, err = c.readInteger()
		return err
	})
	if err == nil && next < 0 {
		err = ErrBadBatch
	}
	return next, err
}

func (c *cursor) readV1Item(item func(seq int64, from string, envelope []byte)) error {
	seq := int64(-1)
	var from, envelope []byte
	err := c.readObject(func(name []byte) (err error) {
		switch string(name) {
		case "seq":
			seq, err = c.readInteger()
		case "from":
			from, err = c.readString()
		case "envelope":
			envelope, err = c.readEmbedded()
		default:
			err = c.skipValue()
		}
		return err
	})
	if err != nil {
		return err
	}
	if seq < 0 || from == nil || envelope == nil {
		return ErrBadBatch
	}
	item(seq, string(from), envelope)
	return nil
}

// readBatch reads a document whose named member is an array of at most limit
// values. element reads each of them; other, unless nil, reads the remaining
// members. The errors are those of ParsePush.
func (c *cursor) readBatch(member string, limit int, element func() error, other func(name []byte) error) error {
	found := false
	err := c.readDocument(func() error {
		if c.peek() != '{' {
			return c.skipValue()
		}
		return c.readObject(func(name []byte) error {
			switch {
			case string(name) == member && c.peek() == '[':
				found = true
				return c.readArray(func() error {
					if limit == 0 {
						return ErrOverBatch
					}
					limit--
					return element()
				})
			case other != nil:
				return other(name)
			}
			return c.skipValue()
		})
	})
	switch {
	case err != nil && !errors.Is(err, ErrBadBatch):
		return ErrBadJSON
	case err == nil && !found:
		return ErrBadBatch
	}
	return err
}

// readEmbedded reads a value that is a document of its own and returns its bytes.
// It checks syntax only: duplicate members, invalid UTF-8 and any depth, member
// count or number pass. It does not recurse, because depth is unbounded.
func (c *cursor) readEmbedded() ([]byte, error) {
	c.skipSpace()
	start := c.pos
	depth := 0
	objects := make([]uint64, 1) // bit i is set if the open value at depth i is an object
	inObject := func() bool { return objects[depth/64]>>(depth%64)&1 == 1 }
	open := func(bit uint64) {
		if depth++; depth/64 == len(objects) {
			objects = append(objects, 0)
		}
		objects[depth/64] = objects[depth/64]&^(1<<(depth%64)) | bit<<(depth%64)
	}
	for {
		if inObject() {
			if c.peek() != '"' || !c.skipScalar() || !c.takeDelimiter(':') {
				return nil, ErrNotJSON
			}
		}
		switch {
		case c.takeDelimiter('{'):
			if !c.takeDelimiter('}') {
				open(1)
				continue
			}
		case c.takeDelimiter('['):
			if !c.takeDelimiter(']') {
				open(0)
				continue
			}
		case !c.skipScalar():
			return nil, ErrNotJSON
		}
		for depth > 0 && c.takeDelimiter(closingDelimiter(inObject())) {
			depth--
		}
		if depth == 0 {
			return c.buf[start:c.pos:c.pos], nil
		}
		if !c.takeDelimiter(',') {
			return nil, ErrNotJSON
		}
	}
}

func closingDelimiter(inObject bool) byte {
	if inObject {
		return '}'
	}
	return ']'
}

// skipScalar reads a string, number or literal and reports whether its syntax is valid.
func (c *cursor) skipScalar() bool {
	err := c.skipValue()
	return err == nil || errors.Is(err, errText) || errors.Is(err, errNumber) // both leave the cursor after the value
}

// takeDelimiter consumes the delimiter if it comes next.
func (c *cursor) takeDelimiter(delimiter byte) bool {
	if c.peek() != delimiter {
		return false
	}
	c.pos++
	return true
}
