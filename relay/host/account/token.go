package account

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxToken is the longest token that a relay takes, in bytes.
const maxToken = 6 << 10

// Token is an account's token for one relay. It prints as nothing of it.
type Token struct {
	text string
	jkt  string // the cnf.jkt claim, unverified

	// What it says of itself, unverified; zero when that can't be read. The relay
	// verifies it.
	Issued, Expires time.Time
}

func (Token) String() string               { return "(a token)" }
func (Token) GoString() string             { return "(a token)" }
func (Token) Format(f fmt.State, _ rune)   { _, _ = f.Write([]byte("(a token)")) }
func (Token) MarshalJSON() ([]byte, error) { return []byte(`"(a token)"`), nil }

// Renew is when a newer token should be asked for: when a fifth of its life is
// left, or two minutes. Zero when its end is not known.
func (t Token) Renew() time.Time {
	if t.Expires.IsZero() {
		return time.Time{}
	}
	spare := 2 * time.Minute
	if life := t.Expires.Sub(t.Issued); !t.Issued.IsZero() && life > 0 {
		spare = min(spare, life/5)
	}
	return t.Expires.Add(-spare)
}

// equals reports whether two tokens are the same one.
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

// Proof is what a host shows with its enrolment at the relay of this URL.
func (t Token) Proof(host, cloud wire.PrivateKey, challenge, relay string, now time.Time) jsontext.Value {
	payload, sig := wire.MakeCloudCertificate(host, cloud.Public(), relay, now)
	b := wire.AppendString([]byte(`{"token":`), t.text)
	b = append(append(b, `,"certificate":`...), encodeCertificate(payload, sig)...)
	b = wire.AppendString(append(b, `,"cloud_sig":`...), wire.SignCloudProof(cloud, challenge, host.Public(), relay))
	return append(b, '}')
}

// encodeCertificate writes a certificate as it travels: its payload stays as signed.
func encodeCertificate(payload []byte, sig string) jsontext.Value {
	b := append(append([]byte(`{"payload":`), payload...), `,"sig":`...)
	return append(wire.AppendString(b, sig), '}')
}

var errNoToken = errors.New("the token is empty or contains spaces or non-ASCII characters")

// checkToken refuses what can't be one. Its errors repeat nothing of it.
func checkToken(s string) error {
	if s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errNoToken
	}
	if len(s) > maxToken {
		return fmt.Errorf("the token is over the relay's limit of %d bytes: have the issuer include fewer claims", maxToken)
	}
	return nil
}

// readToken reads what a token says of itself.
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
		t.jkt = jsonString(cnf.JKT)
	}
	return t, nil
}

// claimTime is a claim's time, zero for none that a token can have.
func claimTime(seconds int64) time.Time {
	if seconds <= 0 || seconds > 1<<40 {
		return time.Time{}
	}
	return time.Unix(seconds, 0).UTC()
}
