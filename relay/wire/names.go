package wire

import (
	"crypto/rand"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/oklog/ulid/v2"
)

// MaxItemID is the maximum length of an item ID, in UTF-16 units.
const MaxItemID = 300

const maxIDBytes = 3 * MaxItemID

// ValidHostName reports whether s is a host name: ^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$.
func ValidHostName[T string | []byte](s T) bool {
	return len(s) >= 1 && len(s) <= 63 && isAlphanumeric(s[0]) && hasOnlyHostChars(s)
}

// ValidAgentName reports whether s is an agent name: ^[a-z0-9][a-z0-9-]{1,39}$. That
// includes the name "owner".
func ValidAgentName[T string | []byte](s T) bool {
	if len(s) < 2 || len(s) > 40 || s[0] == '-' {
		return false
	}
	for i := range len(s) {
		if ch := s[i]; ch != '-' && !isLower(ch) && !isDigit(ch) {
			return false
		}
	}
	return true
}

// ValidOwnerFP reports whether s is an owner fingerprint: ^[A-Za-z0-9._-]{0,64}$.
func ValidOwnerFP(s string) bool { return len(s) <= 64 && hasOnlyHostChars(s) }

// ValidItemID reports whether s is an item id: 1 to MaxItemID characters of valid UTF-8.
func ValidItemID(s string) bool {
	return s != "" && len(s) <= maxIDBytes && utf8.ValidString(s) && UTF16Len(s) <= MaxItemID
}

// UTF16Len returns the number of UTF-16 code units in s, which is its length in JavaScript.
func UTF16Len[T string | []byte](s T) int {
	n := 0
	for i := range len(s) {
		switch b := s[i]; {
		case b >= 0xF0: // a four-byte sequence is a surrogate pair
			n += 2
		case b < 0x80 || b >= 0xC0:
			n++
		}
	}
	return n
}

// TruncateUTF16 truncates s to at most limit UTF-16 code units, without splitting a character.
func TruncateUTF16(s string, limit int) string {
	for i, r := range s {
		if limit -= utf16.RuneLen(r); limit < 0 {
			return s[:i]
		}
	}
	return s
}

// FoldName converts a host name to ASCII lower case, the form in which names are compared.
func FoldName(s string) string {
	for i := range len(s) {
		if 'A' <= s[i] && s[i] <= 'Z' {
			return strings.Map(func(r rune) rune {
				if 'A' <= r && r <= 'Z' {
					return r + 'a' - 'A'
				}
				return r
			}, s)
		}
	}
	return s
}

// SplitAddress splits name@host at its last @. ok is false if addr has none.
func SplitAddress(addr string) (name, host string, ok bool) {
	return strings.CutLast(addr, "@")
}

// NewID returns a new envelope ID, which is a ULID for the time now.
func NewID(now time.Time) string {
	return ulid.MustNew(ulid.Timestamp(now), rand.Reader).String()
}

// ValidID reports whether s is an envelope id: 26 upper-case Crockford digits.
func ValidID[T string | []byte](s T) bool {
	if len(s) != 26 {
		return false
	}
	for i := range len(s) {
		if !isCrockford(s[i]) {
			return false
		}
	}
	return true
}

func isCrockford(ch byte) bool {
	if isDigit(ch) {
		return true
	}
	return isUpper(ch) && ch != 'I' && ch != 'L' && ch != 'O' && ch != 'U'
}

func isDigit(ch byte) bool { return '0' <= ch && ch <= '9' }
func isLower(ch byte) bool { return 'a' <= ch && ch <= 'z' }
func isUpper(ch byte) bool { return 'A' <= ch && ch <= 'Z' }

func isAlphanumeric(ch byte) bool { return isDigit(ch) || isLower(ch) || isUpper(ch) }

func hasOnlyHostChars[T string | []byte](s T) bool {
	for i := range len(s) {
		if ch := s[i]; !isAlphanumeric(ch) && ch != '.' && ch != '_' && ch != '-' {
			return false
		}
	}
	return true
}
