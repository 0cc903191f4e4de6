package wire

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"

	"golang.org/x/crypto/scrypt"
)

const pairProto = "agentmbx-pair-token-v1"

// Labels of the two pairing MACs.
const (
	PairJoin   = "join"   // for the request
	PairAccept = "accept" // for the response
)

// ErrBadToken is returned for text that cannot be a pairing token.
var ErrBadToken = errors.New("not a pairing token: expected XXXX-XXXX-XXXX")

// NewToken returns a pairing token of 60 random bits, formatted for display.
func NewToken() (string, error) {
	const digits = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	var b [12]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("new pairing token: %w", err)
	}
	for i := range b {
		b[i] = digits[b[i]&31]
	}
	return string(b[:4]) + "-" + string(b[4:8]) + "-" + string(b[8:]), nil
}

// NormalizeToken converts a typed token to the form that PairingKey takes. It converts to
// upper case, drops dashes and spaces, and reads I and L as 1 and O as 0. It returns
// ErrBadToken unless 12 Crockford digits remain.
func NormalizeToken(typed string) (string, error) {
	if len(typed) > 64 {
		return "", ErrBadToken
	}
	out := make([]byte, 0, 12)
	for i := range len(typed) {
		ch := typed[i]
		if 'a' <= ch && ch <= 'z' {
			ch -= 'a' - 'A'
		}
		switch ch {
		case '-', ' ', '\t', '\r', '\n':
			continue
		case 'I', 'L':
			ch = '1'
		case 'O':
			ch = '0'
		}
		if !isCrockford(ch) {
			return "", ErrBadToken
		}
		out = append(out, ch)
	}
	if len(out) != 12 {
		return "", ErrBadToken
	}
	return string(out), nil
}

// PairingKey derives a key from a normalised token. To slow down guessing, it takes about
// 100 ms and 32 MiB.
func PairingKey(token string) [32]byte {
	k, err := scrypt.Key([]byte(token), []byte(pairProto), 1<<15, 8, 1, 32)
	if err != nil {
		panic("wire: scrypt: " + err.Error()) // fails only for invalid parameters
	}
	return [32]byte(k)
}

// PairSide is one host in a pairing. Only the joining host sets Addr.
type PairSide struct {
	Host     string
	HostKey  PublicKey
	OwnerKey string // empty when the host has none
	Nonce    string
	Addr     string
}

// Transcript returns the bytes that both MACs cover. They are canonical JSON that describes
// a, the host that printed the token, and b, the host where it was entered.
func Transcript(a, b PairSide) []byte {
	return fmt.Appendf(nil, `{"a":{%s},"b":{"addr":%s,%s},"proto":"%s"}`, a.encodeMembers(), quote(b.Addr), b.encodeMembers(), pairProto)
}

func (s PairSide) encodeMembers() []byte {
	owner := []byte("null")
	if s.OwnerKey != "" {
		owner = quote(s.OwnerKey)
	}
	return fmt.Appendf(nil, `"host":%s,"host_pubkey":"%s","nonce":%s,"owner_pubkey":%s`, quote(s.Host), s.HostKey, quote(s.Nonce), owner)
}

// PairingMAC returns the MAC of a transcript in unpadded base64url. label is PairJoin or
// PairAccept.
func PairingMAC(key [32]byte, label string, transcript []byte) string {
	mac := rawPairingMAC(key, label, transcript)
	return base64.RawURLEncoding.EncodeToString(mac[:])
}

func rawPairingMAC(key [32]byte, label string, transcript []byte) [32]byte {
	k, err := hkdf.Key(sha256.New, key[:], []byte(pairProto), "mac:"+label, 32)
	if err != nil {
		panic("wire: hkdf: " + err.Error()) // fails only for an invalid length
	}
	m := hmac.New(sha256.New, k)
	m.Write([]byte(label + "\n"))
	m.Write(transcript)
	return [32]byte(m.Sum(nil))
}

// CheckPairingMAC compares a MAC in constant time.
func CheckPairingMAC(key [32]byte, label string, transcript []byte, mac string) bool {
	return hmac.Equal([]byte(PairingMAC(key, label, transcript)), []byte(mac))
}
