package account

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxToken is the longest token that a relay accepts, in bytes.
const maxToken = 6 << 10

// Token is an account token for one relay. Printing or encoding it does not reveal it.
type Token struct {
	text string
	jkt  string // the cnf.jkt claim, unverified

	// Issued and Expires are the token's unverified claims, or zero if they cannot be read.
	// Only the relay verifies them.
	Issued, Expires time.Time
}

func (Token) String() string               { return "(a token)" }
func (Token) GoString() string             { return "(a token)" }
func (Token) Format(f fmt.State, _ rune)   { _, _ = f.Write([]byte("(a token)")) }
func (Token) MarshalJSON() ([]byte, error) { return []byte(`"(a token)"`), nil }

// RenewAt returns the time at which to fetch a new token. That is two minutes before it
// expires, or a fifth of its lifetime before if that is shorter. It is zero if the expiry
// is unknown.
func (t Token) RenewAt() time.Time {
	if t.Expires.IsZero() {
		return time.Time{}
	}
	spare := 2 * time.Minute
	if life := t.Expires.Sub(t.Issued); !t.Issued.IsZero() && life > 0 {
		spare = min(spare, life/5)
	}
	return t.Expires.Add(-spare)
}

// equals reports whether t and o are the same non-empty token.
func (t Token) equals(o Token) bool { return t.text != "" && t.text == o.text }

// CheckBinding returns an error unless the token's cnf.jkt claim is the thumbprint of
// cloud. It does not verify the token; use it to explain a relay's refusal.
func (t Token) CheckBinding(cloud wire.PublicKey) error {
	switch want := cloud.Thumbprint(); t.jkt {
	case want:
		return nil
	case "":
		return fmt.Errorf("the token has no cnf.jkt claim: the issuer must support DPoP or set cnf.jkt to %s", want)
	default:
		return fmt.Errorf("the token's cnf.jkt is not the thumbprint of %s, which is %s", KeyFile, want)
	}
}

// Proof returns the proof member for an enrolment at the relay with this URL.
func (t Token) Proof(host, cloud wire.PrivateKey, challenge, relay string, now time.Time) jsontext.Value {
	payload, sig := wire.MakeCloudCertificate(host, cloud.Public(), relay, now)
	b := wire.AppendString([]byte(`{"token":`), t.text)
	b = append(append(b, `,"certificate":`...), encodeCertificate(payload, sig)...)
	b = wire.AppendString(append(b, `,"cloud_sig":`...), wire.SignCloudProof(cloud, challenge, host.Public(), relay))
	return append(b, '}')
}

// encodeCertificate returns a certificate's JSON form, with the signed payload unchanged.
func encodeCertificate(payload []byte, sig string) jsontext.Value {
	b := append(append([]byte(`{"payload":`), payload...), `,"sig":`...)
	return append(wire.AppendString(b, sig), '}')
}

var errNoToken = errors.New("the token is empty or contains spaces or non-ASCII characters")

// checkToken rejects a token that is empty, too long or not printable ASCII. Errors do not
// quote it.
func checkToken(s string) error {
	if s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errNoToken
	}
	if len(s) > maxToken {
		return fmt.Errorf("the token is over the relay's limit of %d bytes: have the issuer include fewer claims", maxToken)
	}
	return nil
}

// readToken validates s and, if it is a JWT, reads its claims without verifying them.
func readToken(s string) (Token, error) {
	if err := checkToken(s); err != nil {
		return Token{}, err
	}
	t := Token{text: s}
	parts := strings.Split(s, ".")
	if len(parts) != 3 {
		return t, nil
	}
	doc, err := base64.RawURLEncoding.DecodeString(parts[1])
	var claims struct {
		IAT jsontext.Value `json:"iat"`
		EXP jsontext.Value `json:"exp"`
		CNF jsontext.Value `json:"cnf"`
	}
	if err != nil || wire.Decode(doc, &claims) != nil {
		return t, nil
	}
	t.Issued, t.Expires = claimTime(jsonNumber(claims.IAT)), claimTime(jsonNumber(claims.EXP))
	var cnf struct {
		JKT jsontext.Value `json:"jkt"`
	}
	if wire.Decode(claims.CNF, &cnf) == nil {
		t.jkt = client.JSONString(cnf.JKT)
	}
	return t, nil
}

// claimTime converts a claim's Unix seconds to a time. It returns the zero time if they are
// out of range.
func claimTime(seconds int64) time.Time {
	if seconds <= 0 || seconds > 1<<40 {
		return time.Time{}
	}
	return time.Unix(seconds, 0).UTC()
}
