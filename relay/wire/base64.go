package wire

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"runtime"

	simd "github.com/segmentio/asm/base64"
)

// ErrBase64 is returned for text that is not canonical padded standard base64. Line breaks
// and non-zero padding bits are errors.
var ErrBase64 = errors.New("not standard base64")

// DecodeBase64 decodes canonical padded standard base64. It returns ErrBase64 for anything else.
func DecodeBase64(s string) ([]byte, error) {
	b, ok := decodeBase64Raw([]byte(s))
	if !ok {
		return nil, ErrBase64
	}
	return b, nil
}

// EncodeBase64 encodes b as padded standard base64.
func EncodeBase64(b []byte) string { return base64.StdEncoding.EncodeToString(b) }

var strictSIMD = simd.StdEncoding.Strict()

// decodeStrict is the strict standard decoder. The vector code is used only on amd64,
// where it has been compared with that decoder.
func decodeStrict(dst, src []byte) (int, error) {
	if runtime.GOARCH == "amd64" {
		return strictSIMD.Decode(dst, src)
	}
	return base64.StdEncoding.Strict().Decode(dst, src)
}

// decodeBase64Raw is like DecodeBase64, but takes a slice of a document.
func decodeBase64Raw(s []byte) ([]byte, bool) {
	if len(s)%4 != 0 {
		return nil, false
	}
	out := make([]byte, base64.StdEncoding.DecodedLen(len(s)))
	n, err := decodeStrict(out, s)
	if err != nil {
		return nil, false
	}
	// The decoder skips line breaks. Detect them by the length of the output.
	pad := 0
	for pad < 2 && pad < len(s) && s[len(s)-1-pad] == '=' {
		pad++
	}
	if n != len(s)/4*3-pad {
		return nil, false
	}
	return out[:n], true
}

// decodeBase64InPlace is like decodeBase64Raw, but overwrites s with the result.
func decodeBase64InPlace(s []byte) ([]byte, bool) {
	if bytes.ContainsAny(s, "\r\n") {
		return nil, false
	}
	n, err := base64.StdEncoding.Strict().Decode(s, s) // it writes no further than it has read
	return s[:n], err == nil
}

// decode32 decodes the canonical base64 of a 32-byte key into dst.
func decode32[T string | []byte](dst *[32]byte, s T) bool {
	if len(s) != 44 || s[43] != '=' || s[42] == '=' {
		return false
	}
	var src [44]byte
	copy(src[:], s)
	var out [33]byte
	n, err := base64.StdEncoding.Strict().Decode(out[:], src[:])
	if err != nil || n != 32 {
		return false
	}
	copy(dst[:], out[:32])
	return true
}

// Hash returns the SHA-256 of b.
func Hash(b []byte) [32]byte { return sha256.Sum256(b) }

// HashHex returns the SHA-256 of b in lowercase hex, as in an item's wire_hash.
func HashHex(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}
