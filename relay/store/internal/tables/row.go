package tables

import (
	"database/sql/driver"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Row is one row of a result. Its accessors return the zero value for NULL.
type Row []driver.Value

// Int returns column i as a number.
func (r Row) Int(i int) int64 { v, _ := r[i].(int64); return v }

// Text returns column i as text.
func (r Row) Text(i int) string { v, _ := r[i].(string); return v }

// Bytes returns column i as a blob.
func (r Row) Bytes(i int) []byte { v, _ := r[i].([]byte); return v }

// Key returns column i as a public key.
func (r Row) Key(i int) (k wire.PublicKey) { copy(k[:], r.Bytes(i)); return k }

// Hash returns column i as a SHA-256 hash.
func (r Row) Hash(i int) (h [32]byte) { copy(h[:], r.Bytes(i)); return h }

// Time converts column i from Unix milliseconds.
func (r Row) Time(i int) time.Time {
	if v, ok := r[i].(int64); ok {
		return time.UnixMilli(v).UTC()
	}
	return time.Time{}
}

// bindValue converts an argument to what the database stores.
func bindValue(a any) driver.Value {
	switch v := a.(type) {
	case wire.PublicKey:
		return v[:]
	case [32]byte:
		return v[:]
	case time.Time:
		if v.IsZero() {
			return nil
		}
		return v.UnixMilli()
	case int:
		return int64(v)
	}
	return a
}

// Optional binds an empty string as NULL.
func Optional(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// MaxTime is the last millisecond of the year 9999, the latest time that a record can hold.
const MaxTime = 253402300799999

// TimeInRange reports whether a time in Unix milliseconds is between 1970 and 9999.
func TimeInRange(ms int64) bool { return 0 <= ms && ms <= MaxTime }
