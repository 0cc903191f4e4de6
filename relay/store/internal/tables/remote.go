package tables

import (
	"database/sql/driver"
	"strconv"
)

// Statement is a query with its arguments, which are nil, bool, int64, string or []byte.
type Statement struct {
	Query string
	Args  []driver.Value
}

// Remote is a transaction on a database server. It runs statements in the order of the calls.
type Remote interface {
	// Send queues a write for the next round trip, whose caller gets any error. It copies
	// the arguments.
	Send(Statement)
	// Exec runs a write and returns how many rows it changed.
	Exec(Statement) (affected int64, err error)
	// Query runs statements in one round trip and returns the rows of each.
	Query(...Statement) ([][]Row, error)
	// Open starts a query of any length. next returns its following rows, or none at the end.
	Open(Statement) (next func() ([]Row, error))
}

// NewRemoteConn returns a Conn for a database server.
func NewRemoteConn(r Remote) *Conn { return &Conn{remote: r, stmts: map[string]statement{}} }

func (c *Conn) prepareRemote(query string, args []any) (Statement, error) {
	if _, err := c.prepareStatement(query, nil); err != nil {
		return Statement{}, c.recordFailure(err)
	}
	s := Statement{query, make([]driver.Value, len(args))}
	for i, a := range args {
		s.Args[i] = bindValue(a)
	}
	return s, nil
}

// Send is Exec without a result. On a remote connection, it adds no round trip, and a
// later statement or the commit reports its error.
func (c *Conn) Send(query string, args ...any) error {
	if c.remote == nil {
		return c.Run(query, args...)
	}
	s, err := c.prepareRemote(query, args)
	if err == nil {
		c.remote.Send(s)
	}
	return err
}

func (c *Conn) execRemote(query string, args []any) (int64, error) {
	s, err := c.prepareRemote(query, args)
	if err != nil {
		return 0, err
	}
	affected, err := c.remote.Exec(s)
	return affected, c.recordFailure(err)
}

func (c *Conn) queryRemote(each func(Row) error, query string, args []any) error {
	s, err := c.prepareRemote(query, args)
	if err != nil {
		return err
	}
	if rows, ok := c.results.get(s); ok {
		return eachRow(rows, each)
	}
	if c.batch != nil {
		return c.batch.queue(s)
	}
	if c.Replaying() && len(c.logged) < maxLogged {
		return c.queryAndLog(s, each)
	}
	results, err := c.remote.Query(s)
	if err != nil {
		return c.recordFailure(err)
	}
	return eachRow(results[0], each)
}

// prefetchedRows is the length from which Prefetch cannot fetch the result of queryUnbounded.
const prefetchedRows = 32

// queryUnbounded is Query for a statement without a limit. It reads only a little beyond the row
// at which each stops.
func (c *Conn) queryUnbounded(each func(Row) error, query string, args ...any) error {
	if c.remote == nil {
		return c.Query(each, query, args...)
	}
	s, err := c.prepareRemote(query, args)
	if err != nil {
		return err
	}
	first := Statement{query + " LIMIT " + strconv.Itoa(prefetchedRows), s.Args}
	switch rows, fetched := c.results.get(first); {
	case fetched && len(rows) < prefetchedRows:
		return eachRow(rows, each)
	case fetched && c.batch != nil:
		return errNotFetched
	case c.batch != nil:
		return c.batch.queue(first)
	}
	for next := c.remote.Open(s); ; {
		rows, err := next()
		if err != nil || len(rows) == 0 {
			return c.recordFailure(err)
		}
		if err := eachRow(rows, each); err != nil {
			return err
		}
	}
}

// countChanged runs a write once for each list of arguments, in one round trip, and
// returns how many rows they changed together.
func (c *Conn) countChanged(query string, argLists [][]any) (changed int64, err error) {
	var all []Statement
	for _, args := range argLists {
		var n int64
		var s Statement
		if c.remote == nil {
			n, err = c.Exec(query, args...)
		} else {
			s, err = c.prepareRemote(query+" RETURNING 1", args)
			all = append(all, s)
		}
		changed += n
		if err != nil {
			return 0, err
		}
	}
	if len(all) == 0 {
		return changed, nil
	}
	results, err := c.remote.Query(all...)
	for _, rows := range results {
		changed += int64(len(rows))
	}
	return changed, c.recordFailure(err)
}

func eachRow(rows []Row, each func(Row) error) error {
	for _, r := range rows {
		if err := each(r); err != nil {
			return err
		}
	}
	return nil
}
