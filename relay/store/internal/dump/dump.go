// Package dump streams the rows of a store's tables between backends.
package dump

import (
	"context"
	"crypto/sha256"
	"database/sql/driver"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Sequences is the table of the highest id that each table has assigned. Its rows are
// (name, seq), where seq is positive.
const Sequences = "sqlite_sequence"

// Table selects rows of a table.
type Table struct {
	Name    string
	Columns []string
	Key     []string // the order of the rows
	Where   string   // a condition that both backends understand; "" selects all rows
}

// Query returns the statement that reads the rows.
func (t Table) Query() string {
	query := "SELECT " + strings.Join(t.Columns, ", ") + " FROM " + t.Name
	if t.Where != "" {
		query += " WHERE " + t.Where
	}
	return query + " ORDER BY " + strings.Join(t.Key, ", ")
}

// Row holds values as SQLite stores them: nil, int64, string or a non-nil []byte.
type Row []driver.Value

// Source calls each for the rows of a table, and stops at its first error. All calls see
// the same state of the store. each may change the row but must not keep it.
type Source func(ctx context.Context, t Table, each func(Row) error) error

// WithProgress returns a Source that reports about how many bytes were read, of an
// estimated total. progress may be nil.
func (src Source) WithProgress(total int64, progress func(done, total int64)) Source {
	if progress == nil {
		return src
	}
	var done, reported int64
	return func(ctx context.Context, t Table, each func(Row) error) error {
		return src(ctx, t, func(r Row) error {
			done += size(r)
			if done-reported >= 1<<20 || reported == 0 {
				reported = done
				progress(done, max(total, done))
			}
			return each(r)
		})
	}
}

func size(r Row) (n int64) {
	for _, v := range r {
		switch v := v.(type) {
		case string:
			n += int64(len(v))
		case []byte:
			n += int64(len(v))
		}
	}
	return n + 8*int64(len(r))
}

// Compare returns the number of rows in each table, or an error if a table differs
// between a file and a database in any value or type.
func Compare(ctx context.Context, tables []Table, file, database Source) (map[string]int64, error) {
	rows := map[string]int64{}
	for _, t := range tables {
		want, err := sum(ctx, file, t)
		if err != nil {
			return nil, err
		}
		got, err := sum(ctx, database, t)
		if err != nil {
			return nil, err
		}
		if got != want {
			return nil, fmt.Errorf("table %s differs between the file (%s) and the database (%s)", t.Name, display.Plural(want.rows, "row"), display.Plural(got.rows, "row"))
		}
		if t.Name != Sequences {
			rows[t.Name] = got.rows
		}
	}
	return rows, nil
}

// digest adds up the hashes of rows. It ignores their order, which escaping can change.
type digest struct {
	rows int64
	sum  [sha256.Size / 8]uint64
}

func sum(ctx context.Context, src Source, t Table) (d digest, err error) {
	var buf []byte
	err = src(ctx, t, func(r Row) error {
		buf = buf[:0]
		for _, v := range r {
			buf = AppendValue(buf, v)
		}
		hash := sha256.Sum256(buf)
		for i := range d.sum {
			d.sum[i] += binary.BigEndian.Uint64(hash[8*i:])
		}
		d.rows++
		return nil
	})
	return d, err
}

// AppendValue appends v with its type and length. Backup manifests hold hashes of this
// encoding, so it must not change.
func AppendValue(buf []byte, v driver.Value) []byte {
	switch v := v.(type) {
	case int64:
		return binary.BigEndian.AppendUint64(append(buf, 'i'), uint64(v))
	case string:
		return AppendText(buf, v)
	case []byte:
		return append(binary.BigEndian.AppendUint64(append(buf, 'b'), uint64(len(v))), v...)
	}
	return append(buf, 'n')
}

// AppendText is AppendValue for text.
func AppendText[T string | []byte](buf []byte, text T) []byte {
	return append(binary.BigEndian.AppendUint64(append(buf, 't'), uint64(len(text))), text...)
}
