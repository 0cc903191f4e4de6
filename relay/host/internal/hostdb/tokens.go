package hostdb

import "time"

// Limits on a pairing token.
const (
	MaxTokenLife     = time.Hour
	MaxTokenFailures = 5 // failed attempts after which the token is void
)

// DeleteExpiredTokens deletes pairing tokens that have expired or failed too often. It also
// deletes those that expire more than MaxTokenLife from now, which happens if the clock was
// set back.
func DeleteExpiredTokens(t *Tx) error {
	return t.Exec("DELETE FROM pair_tokens WHERE expires_at <= ?1 OR expires_at > ?1 + ?2 OR failures >= ?3", t.Now, MaxTokenLife.Milliseconds(), MaxTokenFailures)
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
	return Value[int](t, "SELECT count(*) FROM pair_tokens")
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
	return Collect(t, func(k *[32]byte) []any { return []any{KeyColumn(k[:])} }, "SELECT key FROM pair_tokens ORDER BY id")
}
