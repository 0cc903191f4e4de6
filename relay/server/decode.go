package server

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// readSignedBody reads the body of a signed request. Escaping at most doubles JSON, so it
// refuses a large body that grows more, before the signed payload is built from it.
func (c *call) readSignedBody() error {
	err := c.readBody(bodyLimit(c.r.Method, c.path))
	if n := len(c.body); err == nil && n > smallBody && wire.HopPayloadSize("", "", "", c.body) > 2*n+smallBody {
		return errJSON
	}
	return err
}

// decodeBody strictly decodes the body, which must be a JSON object, into the struct v.
func (c *call) decodeBody(v any) error {
	b := bytes.TrimLeft(c.body, " \t\r\n")
	if len(b) == 0 || b[0] != '{' || wire.Decode(b, v) != nil {
		return errJSON
	}
	return nil
}

// Handlers decode each field of a request body separately, so that a wrong type gets that field's
// own error. A field is nil if it is absent.

// stringField decodes a string field. An absent field yields "". Any other type, including
// null, sets ok to false.
func stringField(m json.RawMessage) (s string, ok bool) {
	if m == nil {
		return "", true
	}
	if m[0] != '"' {
		return "", false
	}
	if bytes.IndexByte(m, '\\') < 0 { // decodeBody has checked it, and a lookup has a hundred of these
		return string(m[1 : len(m)-1]), true
	}
	if wire.Decode(m, &s) != nil {
		return "", false
	}
	return s, true
}

// stringOrEmpty decodes a string field. It returns "" for any other type.
func stringOrEmpty(m json.RawMessage) string {
	s, _ := stringField(m)
	return s
}

// numberField decodes a number field. It returns NaN for any other type.
func numberField(m json.RawMessage) float64 {
	f, err := strconv.ParseFloat(string(m), 64)
	if err != nil {
		return math.NaN()
	}
	isDigit := '0' <= m[0] && m[0] <= '9'
	if !isDigit && m[0] != '-' {
		return math.NaN()
	}
	return f
}
