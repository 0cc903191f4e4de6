package tables

import (
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Run is Exec for a caller that does not need the number of changed rows.
func (c *Conn) Run(query string, args ...any) error {
	_, err := c.Exec(query, args...)
	return err
}

// Drain runs statements to their end and discards their rows. Use it for pragmas, some of
// which do their work row by row.
func (c *Conn) Drain(queries ...string) error {
	for _, query := range queries {
		if err := c.Query(func(Row) error { return nil }, query); err != nil {
			return err
		}
	}
	return nil
}

// Exists reports whether a query returns a row.
func (c *Conn) Exists(query string, args ...any) (bool, error) {
	return c.One(func(Row) {}, query, args...)
}

// Int returns the first value of a query's result, or 0 if there is none.
func (c *Conn) Int(query string, args ...any) (n int64, err error) {
	_, err = c.One(func(r Row) { n = r.Int(0) }, query, args...)
	return n, err
}

// Collect returns all rows of a query, converted.
func (c *Conn) Collect[T any](convert func(Row) T, query string, args ...any) (list []T, err error) {
	err = c.Query(func(r Row) error { list = append(list, convert(r)); return nil }, query, args...)
	return list, err
}

// findOne returns the first row of a query, converted, or store.ErrNotFound.
func (c *Conn) findOne[T any](convert func(Row) T, query string, args ...any) (v T, err error) {
	ok, err := c.One(func(r Row) { v = convert(r) }, query, args...)
	return v, requireFound(ok, err)
}

// KeyOf returns the first column of a row as a public key.
func KeyOf(r Row) wire.PublicKey { return r.Key(0) }

// TextOf returns the first column of a row as text.
func TextOf(r Row) string { return r.Text(0) }

// InOrder calls each step until one fails.
func InOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// Reader implements [store.Reader] on one connection.
type Reader struct {
	unshared
	Conn *Conn
}

// hasSchema reports whether the database has the tables of a schema version.
func (r Reader) hasSchema(version int) bool { return r.Conn.Schema == 0 || r.Conn.Schema >= version }

// requireFound turns "no row" into store.ErrNotFound.
func requireFound(ok bool, err error) error {
	if err == nil && !ok {
		return store.ErrNotFound
	}
	return err
}

// upperBound returns the exclusive upper bound of a list, where 0 means none.
func upperBound(before int64) int64 {
	if before == 0 {
		return math.MaxInt64
	}
	return before
}

// indexRange is one range of an index. A list that resumes after a row has several: the rest of
// the rows that tie with it, then the others. With one condition, SQLite would read all
// rows and sort them.
type indexRange struct {
	query string
	args  []any
}

// scanRanges calls each for the rows of the ranges, until it returns false.
func (r Reader) scanRanges(each func(Row) bool, spans ...indexRange) error {
	for _, p := range spans {
		err := r.Conn.queryUnbounded(func(row Row) error {
			if !each(row) {
				return ErrStop
			}
			return nil
		}, p.query, p.args...)
		if err == ErrStop {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}
