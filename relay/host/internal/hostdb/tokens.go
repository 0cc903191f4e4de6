package hostdb

import "time"

// Limits on a pairing token.
const (
	MaxTokenLife     = time.Hour
	MaxTokenFailures = 5 // failed attempts after which the token is void
)

// tokenIsVoid matches pairing tokens that have expired or failed too often. It also matches
// those that expire more than MaxTokenLife from now, which happens if the clock was set back.
const tokenIsVoid = "(expires_at <= ?1 OR expires_at > ?1 + ?2 OR failures >= ?3)"

// DeleteExpiredTokens deletes the pairing tokens that no longer work.
func DeleteExpiredTokens(t *Tx) error {
	return t.Exec("DELETE FROM pair_tokens WHERE "+tokenIsVoid, t.Now, MaxTokenLife.Milliseconds(), MaxTokenFailures)
}

// UsesLAN reports whether a peer has a LAN address, or a pairing token still works.
func UsesLAN(t *Tx) (bool, error) {
	return t.Exists("SELECT 1 FROM peers WHERE addr != '' OR seen_addr != '' UNION ALL SELECT 1 FROM pair_tokens WHERE NOT "+tokenIsVoid,
		t.Now, MaxTokenLife.Milliseconds(), MaxTokenFailures)
}

// DeleteAllTokens deletes the pairing tokens, and returns their number.
func DeleteAllTokens(t *Tx) (int64, error) {
	return t.ExecCount("DELETE FROM pair_tokens")
}

// DeleteToken deletes the pairing token with this key.
func DeleteToken(t *Tx, key [32]byte) error {
	return t.Exec("DELETE FROM pair_tokens WHERE key = ?", key[:])
}

// CountTokens returns the number of pairing tokens.
func CountTokens(t *Tx) (int, error) {
	return t.Value[int]("SELECT count(*) FROM pair_tokens")
}

// AddToken stores the key of a new pairing token.
func AddToken(t *Tx, key [32]byte, life time.Duration) error {
	return t.Exec("INSERT INTO pair_tokens (key, expires_at) VALUES (?, ?)", key[:], t.Now+life.Milliseconds())
}

// CountTokenFailure counts a wrong token against every stored one.
func CountTokenFailure(t *Tx) error {
	return t.Exec("UPDATE pair_tokens SET failures = failures + 1")
}

// TokenKeys returns the keys of the pairing tokens.
func TokenKeys(t *Tx) ([][32]byte, error) {
	return t.Collect(func(k *[32]byte) []any { return []any{keyColumn(k[:])} }, "SELECT key FROM pair_tokens ORDER BY id")
}
