package tables

import (
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Reader implements [store.Reader] on one connection.
type Reader struct{ Conn *Conn }

// hasSchema reports whether the database has the tables of a schema version.
func (r Reader) hasSchema(version int) bool { return r.Conn.Schema == 0 || r.Conn.Schema >= version }

// found turns "no row" into store.ErrNotFound.
func found(ok bool, err error) error {
	if err == nil && !ok {
		return store.ErrNotFound
	}
	return err
}

// upperID returns the exclusive upper bound of a list, where 0 means none.
func upperID(before int64) int64 {
	if before == 0 {
		return math.MaxInt64
	}
	return before
}

// span is one range of an index. A list that resumes after a row has several: the rest of
// the rows that tie with it, then the others. With one condition, SQLite would read all
// rows and sort them.
type span struct {
	query string
	args  []any
}

// list calls each for the rows of the spans, until it returns false.
func (r Reader) list(each func(Row) bool, spans ...span) error {
	for _, p := range spans {
		err := r.Conn.scan(func(row Row) error {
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
