package tables

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/store/internal/rowscan"
)

// Conn is one database connection with its prepared statements. It uses the driver
// directly: database/sql costs as much per statement as SQLite does. It is not safe for
// concurrent use.
type Conn struct {
	local  driver.Conn // SQLite, or nil
	remote Remote      // PostgreSQL, or nil
	stmts  map[string]statement
	args   []driver.NamedValue
	hosts  hostCache
	scoped bool // see writeScoped

	changed keyChanges // see Changes

	inserts          *insertBuffer // nil except on a store's writer
	prefetched       *prefetched   // nil except on a remote writer
	batch            *batch        // nil except during Prefetch
	replayed, logged QueryLog      // see Replay
	results          results       // see Prefetch

	// Writes counts the statements that may have written.
	Writes uint64
	// Failed is the first error of a statement. Until it is cleared, all statements return
	// it: SQLite may have rolled back, and later statements would then commit one by one.
	Failed error
	// Schema is the version of an older SQLite file that is read unmigrated, or 0.
	Schema int
	// Ctx cancels queries; see During.
	Ctx context.Context
	// OnError, if set, is called when Failed is set.
	OnError func(error)
	// Fault lets tests fail a statement before or after it runs on SQLite.
	Fault func(query string, done bool) error

	openQueries int // calls of Query that are reading rows from SQLite
}

// statement is a prepared query. Its flags say whether it writes, whether it invalidates the
// cache of hosts or the versions of keys, and whether buffered items must be inserted before it runs.
type statement struct {
	driverStatement // nil on a remote connection

	writes, changesHosts, changesKeys, needsItems bool
	written                                       []string // see tablesWrittenBy; only for a write on a remote connection
}

func mayWrite(query string) bool { return !strings.HasPrefix(query, "SELECT") }

// mentionsAny reports whether query contains one of names as a whole word.
func mentionsAny(query string, names []string) bool {
	for word := range strings.FieldsFuncSeq(query, endsWord) {
		if slices.Contains(names, word) {
			return true
		}
	}
	return false
}

func endsWord(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }

type driverStatement interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
}

// NewConn returns a Conn for an SQLite connection.
func NewConn(c driver.Conn) *Conn { return &Conn{local: c, stmts: map[string]statement{}} }

// Driver returns the SQLite connection.
func (c *Conn) Driver() driver.Conn { return c.local }

// MakeWriter prepares c to be a store's only writing connection. It buffers new items and
// records changes to hosts in version.
func (c *Conn) MakeWriter(version *HostVersion) {
	c.hosts, c.inserts = hostCache{version: version}, &insertBuffer{}
}

// Close closes an SQLite connection.
func (c *Conn) Close() error {
	var errs []error
	for _, s := range c.stmts {
		errs = append(errs, s.Close())
	}
	return errors.Join(append(errs, c.local.Close())...)
}

// prepareStatement updates the caches for a statement. On SQLite, it also prepares it and binds args.
func (c *Conn) prepareStatement(query string, args []any) (driverStatement, error) {
	if c.Failed != nil {
		return nil, c.Failed
	}
	s, ok := c.stmts[query]
	if !ok {
		s = statement{writes: mayWrite(query), changesHosts: ChangesHosts(query), needsItems: needsItems(query)}
		s.changesKeys = s.writes && mentionsAny(query, keyTables)
		if c.local != nil {
			p, err := c.local.Prepare(query)
			if err != nil {
				return nil, err
			}
			s.driverStatement = p.(driverStatement)
		} else if s.writes {
			s.written = tablesWrittenBy(query)
		}
		c.stmts[query] = s
	}
	if s.needsItems {
		if err := c.FlushInserts(); err != nil {
			return nil, err
		}
	}
	if s.writes {
		c.Writes++
		c.prefetched.invalidate(s.written)
		c.results.invalidate(s.written)
	}
	switch {
	case c.scoped && s.changesHosts:
		c.hosts.version.begin(&c.hosts.version.hosts)
	case c.scoped:
	case s.changesHosts:
		c.hosts.invalidate()
	case s.changesKeys && c.hosts.version != nil:
		c.hosts.version.begin(&c.hosts.version.shared)
	case strings.HasPrefix(query, "ROLLBACK"):
		c.hosts.clear()
	}
	if c.remote != nil {
		return nil, nil
	}
	c.args = c.args[:0]
	for i, a := range args {
		c.args = append(c.args, driver.NamedValue{Ordinal: i + 1, Value: bindValue(a)})
	}
	return s.driverStatement, nil
}

func (c *Conn) recordFailure(err error) error {
	if err != nil && c.Failed == nil {
		c.Failed = err
		if c.OnError != nil {
			c.OnError(err)
		}
	}
	return err
}

// Exec runs a statement and returns how many rows it changed.
func (c *Conn) Exec(query string, args ...any) (affected int64, err error) {
	return c.execContext(context.Background(), query, args)
}

// ExecLong is like Exec, but Ctx cancels it. SQLite then rolls back the transaction.
func (c *Conn) ExecLong(query string, args ...any) (affected int64, err error) {
	return c.execContext(c.Context(), query, args)
}

// Context returns Ctx, or the background context.
func (c *Conn) Context() context.Context {
	if c.Ctx == nil {
		return context.Background()
	}
	return c.Ctx
}

func (c *Conn) execContext(ctx context.Context, query string, args []any) (affected int64, err error) {
	if c.remote != nil {
		return c.execRemote(query, args)
	}
	if c.Fault != nil {
		if err := c.Fault(query, false); err != nil {
			return 0, c.recordFailure(err)
		}
	}
	s, err := c.prepareStatement(query, args)
	if err != nil {
		return 0, c.recordFailure(err)
	}
	res, err := s.ExecContext(ctx, c.args)
	if err == nil && c.Fault != nil {
		err = c.Fault(query, true)
	}
	if err != nil {
		return 0, c.recordFailure(err)
	}
	return res.RowsAffected()
}

// Query calls each for every row until it returns an error.
func (c *Conn) Query(each func(r Row) error, query string, args ...any) (err error) {
	if c.remote != nil {
		return c.queryRemote(each, query, args)
	}
	if c.Fault != nil {
		if err := c.Fault(query, false); err != nil {
			return c.recordFailure(err)
		}
		defer func() {
			if err == nil {
				err = c.recordFailure(c.Fault(query, true))
			}
		}()
	}
	s, err := c.prepareStatement(query, args)
	if err != nil {
		return c.recordFailure(err)
	}
	ctx := c.Context()
	// The driver watches a context in a goroutine, which costs more than a lookup inside a scan.
	watched := ctx
	if c.openQueries > 0 {
		watched = context.Background()
	}
	rows, err := s.QueryContext(watched, c.args)
	if err != nil {
		return c.recordFailure(err)
	}
	c.openQueries++
	defer func() {
		c.openQueries--
		if e := rows.Close(); e != nil && err == nil {
			err = c.recordFailure(e)
		}
	}()
	for n := len(rows.Columns()); ; {
		dest := make(Row, n)
		if err := rows.Next(dest); err == io.EOF {
			return nil
		} else if err != nil {
			return c.recordFailure(err)
		}
		if err := ctx.Err(); err != nil { // the driver checks it only for the first row
			return err
		}
		if err := each(dest); err != nil {
			return err
		}
	}
}

// ScanTable calls each for every row of an SQLite table until it returns an error. It is several
// times faster than Query, but each must not use c, and the order of the rows is not guaranteed.
func (c *Conn) ScanTable(each func(rowscan.Row) error, table, columns string) error {
	return rowscan.Run(each, func(handle int64) error {
		_, err := c.Exists("SELECT 1 FROM "+table+" WHERE "+rowscan.Function+"(?, "+columns+")", handle)
		return err
	})
}

// During runs fn with queries that ctx cancels. Use it to read a whole store.
func (c *Conn) During(ctx context.Context, fn func() error) error {
	c.Ctx = ctx
	defer func() { c.Ctx = nil }()
	err := fn()
	if err != nil && ctx.Err() != nil {
		return ctx.Err() // not the error of the interrupted statement
	}
	return err
}

// One reads a single row and reports whether there was one.
func (c *Conn) One(get func(r Row), query string, args ...any) (found bool, err error) {
	err = c.Query(func(r Row) error {
		get(r)
		found = true
		return ErrStop
	}, query, args...)
	if err == ErrStop {
		err = nil
	}
	return found, err
}
