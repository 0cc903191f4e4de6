package tsimport

import (
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A tsRow is one row of a source table. Its accessors validate each value and record the
// first error in err.
type tsRow struct {
	source *tsStore
	table  *tsTable
	index  int64 // row number, from 1
	values tables.Row
	err    error
}

// reject records that a column's value is invalid, and returns the row's first error.
func (r *tsRow) reject(column, what string) error {
	if r.err == nil {
		where := fmt.Sprintf("%s: %v: table %s, row %d", r.source.path, store.ErrNotImportable, r.table.name, r.index)
		var names []string
		for i, c := range r.table.columns { // identify the row by its primary key
			if s, ok := r.values[i].(string); ok && len(names) < 3 && strings.Contains(","+r.table.key+",", ","+c.name+",") {
				names = append(names, fmt.Sprintf("%s %.60q", c.name, s))
			} else if n, ok := r.values[i].(int64); ok && c.name == "seq" {
				names = append(names, fmt.Sprintf("seq %d", n))
			}
		}
		if len(names) > 0 {
			where += " (" + strings.Join(names, ", ") + ")"
		}
		r.err = &rowError{fmt.Sprintf("%s: %s: %s", where, column, what)}
	}
	return r.err
}

// rowError is an ErrNotImportable that names its table and row.
type rowError struct{ text string }

func (e *rowError) Error() string { return e.text }
func (e *rowError) Unwrap() error { return store.ErrNotImportable }

func (r *tsRow) columnValue(column string) driver.Value {
	for i, c := range r.table.columns {
		if c.name == column {
			return r.values[i]
		}
	}
	return nil
}

// textColumn reads a column that must hold text.
func (r *tsRow) textColumn(column string) string {
	s, ok := r.columnValue(column).(string)
	switch {
	case !ok:
		_ = r.reject(column, "expected text")
	case !utf8.ValidString(s) || strings.ContainsRune(s, 0):
		_ = r.reject(column, "not valid UTF-8")
	default:
		return s
	}
	return ""
}

// optionalText reads text that may be missing, NULL or empty.
func (r *tsRow) optionalText(column string) string {
	if r.columnValue(column) == nil {
		return ""
	}
	return r.textColumn(column)
}

// labelColumn reads an optional, short, single line of text.
func (r *tsRow) labelColumn(column string) string {
	s := r.optionalText(column)
	if len(s) > 256 || !display.Printable(s) {
		_ = r.reject(column, "expected one line of at most 256 bytes")
	}
	return s
}

// blobColumn reads bytes that are stored as a blob or as text.
func (r *tsRow) blobColumn(column string) []byte {
	switch v := r.columnValue(column).(type) {
	case []byte:
		return v
	case string:
		return []byte(v)
	}
	_ = r.reject(column, "expected a blob or text")
	return nil
}

// intColumn reads an integer that JavaScript can represent exactly.
func (r *tsRow) intColumn(column string, minimum int64) int64 {
	n, ok := r.columnValue(column).(int64)
	switch {
	case !ok:
		_ = r.reject(column, "expected an integer")
	case n < minimum || n > 1<<53-1:
		_ = r.reject(column, fmt.Sprintf("%d is out of range", n))
	default:
		return n
	}
	return 0
}

// keyColumn reads a public key in base64.
func (r *tsRow) keyColumn(column string) wire.PublicKey {
	k, err := wire.ParsePublicKey(r.textColumn(column))
	if err != nil {
		_ = r.reject(column, "not a key: expected 44 characters of base64")
	}
	return k
}

// hashColumn reads a SHA-256 hash in lowercase hex.
func (r *tsRow) hashColumn(column string) (h [32]byte) {
	s := r.textColumn(column)
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(h) || s != strings.ToLower(s) {
		_ = r.reject(column, "not a hash: expected 64 hex digits")
		return h
	}
	return [32]byte(b)
}

// signatureColumn reads a signature in base64.
func (r *tsRow) signatureColumn(column string) string {
	s := r.textColumn(column)
	if b, err := wire.DecodeBase64(s); err != nil || len(b) != 64 {
		_ = r.reject(column, "not a signature: expected 88 characters of base64")
	}
	return s
}

// jsonColumn reads strict JSON and keeps its exact bytes, which may be signed.
func (r *tsRow) jsonColumn(column string) []byte {
	b := r.blobColumn(column)
	if r.err == nil && wire.CheckJSON(b) != nil {
		_ = r.reject(column, "not JSON")
	}
	return b
}

// timeColumn reads an ISO time in UTC, truncated to milliseconds.
func (r *tsRow) timeColumn(column string) time.Time {
	t, err := wire.ParseTime(r.textColumn(column))
	if err == nil && t.UnixMilli() > 0 {
		return t.Truncate(time.Millisecond)
	}
	_ = r.reject(column, "not a time: expected one like 2026-11-20T08:00:00.000Z")
	return time.Time{}
}

// optionalTime reads a time that may be NULL.
func (r *tsRow) optionalTime(column string) time.Time {
	if r.columnValue(column) == nil {
		return time.Time{}
	}
	return r.timeColumn(column)
}
