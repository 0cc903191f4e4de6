package jwks

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Tokens are parsed only in this file. The JWS library gets just the signed bytes and the
// signature, so it cannot interpret a token differently.

// token is a compact JWS that is parsed but not verified.
type token struct {
	signed []byte // what the signature covers
	sig    []byte
	header header
	claims claims
}

// header holds the members that affect verification. It omits jwk, jku, x5u and x5c, which
// would let the sender choose the key.
type header struct {
	alg, kid, typ stringMember
	extended      bool // the header requests an extension; none is supported
}

type claims struct {
	iss, sub, account, org, clientID, azp, jti stringMember
	jkt                                        stringMember // cnf.jkt
	aud                                        []string
	exp, iat, nbf                              dateMember
	deny                                       jsontext.Value
}

// readToken parses a token strictly. It requires three parts in canonical base64url, of
// which the first two are JSON objects.
func readToken(s string) (token, bool) {
	head, rest, ok := strings.Cut(s, ".")
	body, sig, ok2 := strings.Cut(rest, ".")
	if !ok || !ok2 {
		return token{}, false
	}
	var t token
	var raw [3][]byte
	for i, part := range []string{head, body, sig} {
		if raw[i], ok = decodeURL(part); !ok {
			return token{}, false
		}
	}
	t.signed = []byte(s[:len(head)+1+len(body)])
	t.sig = raw[2]
	t.header, ok = readHeader(raw[0])
	t.claims, ok2 = readClaims(raw[1])
	return t, ok && ok2
}

func readHeader(doc []byte) (header, bool) {
	var m struct {
		Alg  jsontext.Value `json:"alg"`
		Kid  jsontext.Value `json:"kid"`
		Typ  jsontext.Value `json:"typ"`
		Crit jsontext.Value `json:"crit"`
		B64  jsontext.Value `json:"b64"` // RFC 7797 requires crit with it, but some libraries honour it anyway
	}
	if !decodeObject(doc, &m) {
		return header{}, false
	}
	return header{
		alg: readString(m.Alg), kid: readString(m.Kid), typ: readString(m.Typ),
		extended: m.Crit != nil || m.B64 != nil,
	}, true
}

func readClaims(doc []byte) (claims, bool) {
	var m struct {
		Iss      jsontext.Value `json:"iss"`
		Sub      jsontext.Value `json:"sub"`
		Aud      jsontext.Value `json:"aud"`
		Exp      jsontext.Value `json:"exp"`
		Iat      jsontext.Value `json:"iat"`
		Nbf      jsontext.Value `json:"nbf"`
		Jti      jsontext.Value `json:"jti"`
		Account  jsontext.Value `json:"account"`
		Org      jsontext.Value `json:"org"`
		ClientID jsontext.Value `json:"client_id"`
		Azp      jsontext.Value `json:"azp"`
		Cnf      jsontext.Value `json:"cnf"`
		Deny     jsontext.Value `json:"deny"`
	}
	if !decodeObject(doc, &m) {
		return claims{}, false
	}
	var cnf struct {
		Jkt jsontext.Value `json:"jkt"`
	}
	decodeObject(m.Cnf, &cnf) // any other form of cnf leaves jkt empty
	if string(m.Nbf) == "0" { // older Keycloak versions write this for "no restriction"
		m.Nbf = nil
	}
	return claims{
		iss: readString(m.Iss), sub: readString(m.Sub), jti: readString(m.Jti),
		account: readString(m.Account), org: readString(m.Org), clientID: readString(m.ClientID), azp: readString(m.Azp),
		jkt: readString(cnf.Jkt), aud: readAudiences(m.Aud),
		exp: readDate(m.Exp), iat: readDate(m.Iat), nbf: readDate(m.Nbf),
		deny: m.Deny,
	}, true
}

// decodeObject decodes a JSON object with case-sensitive names. It rejects duplicate
// members, lone surrogates and null.
func decodeObject(doc jsontext.Value, into any) bool {
	return len(doc) > 0 && !wire.HasLoneSurrogate(doc) && wire.Decode(doc, into) == nil && doc.Kind() == '{'
}

// decodeURL decodes canonical base64url. It rejects padding, line breaks and non-zero
// trailing bits.
func decodeURL(s string) ([]byte, bool) {
	if strings.ContainsAny(s, "\r\n") { // the standard decoder would ignore these
		return nil, false
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	return b, err == nil
}

// stringMember is a member that should be a string.
type stringMember struct {
	value   string
	valid   bool // the member is a string
	present bool
}

func readString(v jsontext.Value) stringMember {
	t := stringMember{present: v != nil}
	if v.Kind() != '"' {
		return t
	}
	b, err := jsontext.AppendUnquote(nil, v)
	if err == nil {
		t.value, t.valid = string(b), true
	}
	return t
}

// readAudiences reads a string or an array of strings. It returns nil for anything else.
func readAudiences(v jsontext.Value) []string {
	values := []jsontext.Value{v}
	if v.Kind() == '[' {
		values = nil
		if wire.Decode(v, &values) != nil {
			return nil
		}
	}
	var all []string
	for _, value := range values {
		t := readString(value)
		if !t.valid {
			return nil
		}
		all = append(all, t.value)
	}
	return all
}

// dateMember is a member that should be a time in seconds since 1970, to the millisecond.
type dateMember struct {
	at      time.Time
	valid   bool // the member is a number for a time in the years 1970 to 9999
	whole   bool // it has no fraction
	present bool
}

var lastDate = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

func readDate(v jsontext.Value) dateMember {
	d := dateMember{present: v != nil}
	if v.Kind() != '0' {
		return d
	}
	n, err := strconv.ParseFloat(string(v), 64)
	if err != nil || n < 1 || n > float64(lastDate.Unix()) {
		return d
	}
	d.at, d.valid, d.whole = time.UnixMilli(int64(math.Floor(n*1000))).UTC(), true, n == math.Floor(n)
	return d
}

// maxTextLength limits the strings that are kept from a token.
const maxTextLength = 200

// isStorable reports whether the member is a non-empty, printable string of at most
// maxTextLength. Deny entries use the same rule, so a denial can name any stored client.
func (m stringMember) isStorable() bool {
	return m.valid && m.value != "" && wire.UTF16Len(m.value) <= maxTextLength && display.Printable(m.value)
}

// quoteForLog shortens untrusted text and quotes it in ASCII.
func quoteForLog(s string) string { return strconv.QuoteToASCII(wire.TruncateUTF16(s, 64)) }
