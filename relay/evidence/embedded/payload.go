package embedded

import (
	"encoding/base64"
	"encoding/hex"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// payloadBuilder builds a canonical JSON object. The caller must add members in order of
// their names. A push builds one payload per item, and a general encoder would cost more
// than hashing it.
type payloadBuilder []byte

func (o payloadBuilder) addName(name string) payloadBuilder {
	if o == nil {
		o = append(make(payloadBuilder, 0, 400), '{')
	} else {
		o = append(o, ',')
	}
	o = append(o, '"')
	o = append(o, name...)
	return append(o, '"', ':')
}

func (o payloadBuilder) addNumber(name string, n int64) payloadBuilder {
	return strconv.AppendInt(o.addName(name), n, 10)
}

func (o payloadBuilder) addString(name, s string) payloadBuilder {
	o = o.addName(name)
	for i := range len(s) {
		if c := s[i]; c < ' ' || c >= 0x7f || c == '"' || c == '\\' {
			o, _ = jsontext.AppendQuote(o, s) // replaces invalid UTF-8
			return o
		}
	}
	o = append(o, '"')
	o = append(o, s...)
	return append(o, '"')
}

func (o payloadBuilder) addKey(name string, k wire.PublicKey) payloadBuilder {
	o = append(o.addName(name), '"')
	o = base64.StdEncoding.AppendEncode(o, k[:])
	return append(o, '"')
}

func (o payloadBuilder) addHash(name string, h [32]byte) payloadBuilder {
	o = append(o.addName(name), '"')
	o = hex.AppendEncode(o, h[:])
	return append(o, '"')
}

func (o payloadBuilder) close() []byte {
	if o == nil {
		return []byte("{}")
	}
	return append(o, '}')
}
