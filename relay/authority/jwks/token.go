package jwks

import (
	"encoding/base64"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A token is read here and nowhere else: the library that verifies its signature
// gets bytes, not a document that it might read in another way.

// token is a JWS in its compact form, read but not verified.
type token struct {
	signed []byte // what the signature covers
	sig    []byte
	header header
	claims claims
}

// header has the members that decide anything. jwk, jku, x5u and x5c, which name
// a key of the sender's choice, are not among them.
type header struct {
	alg, kid, typ stringMember
	extended      bool // asks for extensions, of which none is known here
}

type claims struct {
	iss, sub, account, org, clientID, azp, jti stringMember
	jkt                                        stringMember // cnf.jkt
	aud                                        []string
	exp, iat, nbf                              dateMember
	deny                                       jsontext.Value
}

// readToken reads a token strictly: three parts of base64url in its one spelling,
// the first two JSON objects.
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
		B64  jsontext.Value `json:"b64"` // RFC 7797; only with crit, but then others read it all the same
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
	decodeObject(m.Cnf, &cnf) // another kind of cnf has no jkt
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

// decodeObject decodes a strict JSON object: no duplicate members, no lone
// surrogates, names compared by case. null is no object.
func decodeObject(doc jsontext.Value, into any) bool {
	return len(doc) > 0 && !wire.HasLoneSurrogate(doc) && wire.Decode(doc, into) == nil && doc.Kind() == '{'
}

// decodeURL decodes base64url in its one spelling: no padding, no line breaks, no
// stray bits.
func decodeURL(s string) ([]byte, bool) {
	if strings.ContainsAny(s, "\r\n") { // the decoder skips them
		return nil, false
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	return b, err == nil
}

// stringMember is a member that should be a string.
type stringMember struct {
	value   string
	valid   bool // a string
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
	valid   bool // a number, and a time of the years 1970 to 9999
	whole   bool // without a fraction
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

// maxTextLength is how long the texts are that are kept of a token.
const maxTextLength = 200

// isStorable reports whether a text may be kept: there, not too long, and nothing in it
// that a terminal would not print. Whatever is kept can so be named in a denial.
func (t stringMember) isStorable() bool {
	return t.valid && t.value != "" && wire.UTF16Len(t.value) <= maxTextLength && display.Printable(t.value)
}

// quoteForLog makes a text of anybody's fit for a log: ASCII, escaped, short.
func quoteForLog(s string) string { return strconv.QuoteToASCII(wire.Cut(s, 64)) }
