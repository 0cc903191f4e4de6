package server

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// decodeBody reads the body, which must be an object, strictly into a struct of
// members.
func (c *call) decodeBody(v any) error {
	b := bytes.TrimLeft(c.body, " \t\r\n")
	if len(b) == 0 || b[0] != '{' || wire.Decode(b, v) != nil {
		return errJSON
	}
	return nil
}

// jsonField is a member of a body as it stands there: nil when it is absent. It is
// read by what it should be, so that one of another type is refused by name.
type jsonField = json.RawMessage

// stringField reads a string. One that is absent is empty; null is of another type.
func stringField(m jsonField) (s string, ok bool) {
	if m == nil {
		return "", true
	}
	if m[0] != '"' || wire.Decode(m, &s) != nil {
		return "", false
	}
	return s, true
}

// stringOrEmpty reads a string and answers "" for anything else.
func stringOrEmpty(m jsonField) string {
	s, _ := stringField(m)
	return s
}

// numberField reads a number and answers NaN for anything else.
func numberField(m jsonField) float64 {
	f, err := strconv.ParseFloat(string(m), 64)
	if err != nil || m[0] != '-' && (m[0] < '0' || m[0] > '9') {
		return math.NaN()
	}
	return f
}
