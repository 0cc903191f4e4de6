package embedded

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json/jsontext"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// payloadBuilder builds a canonical JSON object. The caller must add members in order of
// their names. A push builds one payload per item, and a general encoder would cost more
// than hashing it.
type payloadBuilder []byte

func (b payloadBuilder) addName(name string) payloadBuilder {
	if b == nil {
		b = append(make(payloadBuilder, 0, 400), '{')
	} else {
		b = append(b, ',')
	}
	b = append(b, '"')
	b = append(b, name...)
	return append(b, '"', ':')
}

func (b payloadBuilder) addNumber(name string, n int64) payloadBuilder {
	return strconv.AppendInt(b.addName(name), n, 10)
}

func (b payloadBuilder) addString(name, s string) payloadBuilder {
	b = b.addName(name)
	for i := range len(s) {
		if c := s[i]; c < ' ' || c >= 0x7f || c == '"' || c == '\\' {
			b, _ = jsontext.AppendQuote(b, s) // replaces invalid UTF-8
			return b
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}

func (b payloadBuilder) addKey(name string, k wire.PublicKey) payloadBuilder {
	b = append(b.addName(name), '"')
	b = base64.StdEncoding.AppendEncode(b, k[:])
	return append(b, '"')
}

func (b payloadBuilder) addHash(name string, h [32]byte) payloadBuilder {
	b = append(b.addName(name), '"')
	b = hex.AppendEncode(b, h[:])
	return append(b, '"')
}

func (b payloadBuilder) close() []byte {
	if b == nil {
		return []byte("{}")
	}
	return append(b, '}')
}
