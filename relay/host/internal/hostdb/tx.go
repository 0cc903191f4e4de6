package hostdb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

type conn struct {
	file  *sqlitefile.DB
	raw   *sql.Conn // nil until the first use
	stmts map[string]*sql.Stmt

	hasSmallWAL bool // see DB.setSmallWAL
}

// swap exchanges two idle connections, with their statements and settings.
func (c *conn) swap(other *conn) { *c, *other = *other, *c }

func (c *conn) open() (err error) {
	if c.raw == nil {
		c.raw, err = c.file.Conn(context.Background())
	}
	return err
}

func (c *conn) newTx(now time.Time) *Tx { return &Tx{conn: c, Now: now.UnixMilli()} }

func (t *Tx) run(begin string, fn func(t *Tx) error) (err error) {
	ctx, c := context.Background(), t.conn
	if err := c.open(); err != nil {
		return err
	}
	if _, err := c.raw.ExecContext(ctx, begin); err != nil {
		return err
	}
	done := false
	defer func() {
		if !done { // fn or the commit failed; ignore errors, as SQLite may have rolled back already
			_, _ = c.raw.ExecContext(ctx, "ROLLBACK")
		}
	}()
	if err := fn(t); err != nil {
		return err
	}
	if t.failed != nil {
		return t.failed
	}
	if _, err := c.raw.ExecContext(ctx, "COMMIT"); err != nil {
		return err
	}
	done = true
	return nil
}

func (c *conn) close() error {
	if c.raw == nil {
		return nil
	}
	var errs []error
	for _, st := range c.stmts {
		errs = append(errs, st.Close())
	}
	return errors.Join(append(errs, c.raw.Close())...)
}

func (c *conn) prepare(query string) (*sql.Stmt, error) {
	if st := c.stmts[query]; st != nil {
		return st, nil
	}
	st, err := c.raw.PrepareContext(context.Background(), query)
	if err == nil {
		c.stmts[query] = st
	}
	return st, err
}

// Tx is a transaction. Once a statement fails, all later ones return the same error,
// because SQLite may have rolled back the whole transaction (as on a full disk) and they
// would then commit on their own. It is therefore safe to pass several statements to
// errors.Join.
type Tx struct {
	conn      *conn
	Now       int64 // the transaction's time, in Unix milliseconds
	Delivered bool  // the transaction has put mail in a mailbox, or released it to other workers
	failed    error

	preparesOnly bool // see DB.Prepare
}

// prepare returns the prepared statement for query, or the error of an earlier failed statement.
func (t *Tx) prepare(query string) (*sql.Stmt, error) {
	if t.failed != nil {
		return nil, t.failed
	}
	st, err := t.conn.prepare(query)
	return st, t.recordError(err)
}

// recordError stores err, so that later statements fail with it, and returns it.
func (t *Tx) recordError(err error) error {
	t.failed = err
	return err
}

// Exec runs a statement.
func (t *Tx) Exec(query string, args ...any) error {
	_, err := t.ExecCount(query, args...)
	return err
}

// execAll runs the statements in order, each with the same arguments.
func (t *Tx) execAll(queries []string, args ...any) error {
	for _, query := range queries {
		if err := t.Exec(query, args...); err != nil {
			return err
		}
	}
	return nil
}

// ExecCount runs a statement and returns the number of rows that it changed.
func (t *Tx) ExecCount(query string, args ...any) (int64, error) {
	st, err := t.prepare(query)
	if err != nil || t.preparesOnly {
		return 0, err
	}
	r, err := st.Exec(args...)
	if err != nil {
		return 0, t.recordError(err)
	}
	return r.RowsAffected()
}

// Get scans the first row of a query into dest and reports whether there was a row.
func (t *Tx) Get(query string, args []any, dest ...any) (bool, error) {
	st, err := t.prepare(query)
	if err != nil || t.preparesOnly {
		return false, err
	}
	err = st.QueryRow(args...).Scan(dest...)
	if errors.Is(err, sql.ErrNoRows) {
		return false, nil
	}
	return err == nil, t.recordError(err)
}

// Each calls fn for every row of a query.
func (t *Tx) Each(query string, args []any, fn func(scan func(dest ...any) error) error) (err error) {
	st, err := t.prepare(query)
	if err != nil || t.preparesOnly {
		return err
	}
	rows, err := st.Query(args...)
	if err != nil {
		return t.recordError(err)
	}
	defer func() {
		if err2 := errors.Join(rows.Err(), rows.Close()); err == nil && err2 != nil {
			err = t.recordError(err2)
		}
	}()
	for rows.Next() {
		if err := fn(rows.Scan); err != nil {
			return err
		}
	}
	return nil
}

// Exists reports whether a query returns a row.
func (t *Tx) Exists(query string, args ...any) (bool, error) {
	return t.Value[bool]("SELECT EXISTS ("+query+")", args...)
}

// Savepoint runs fn and, if it fails, rolls back only fn's changes. If SQLite has already
// rolled back the whole transaction, the transaction stays failed.
func (t *Tx) Savepoint(fn func() error) error {
	if err := t.Exec("SAVEPOINT item"); err != nil {
		return err
	}
	err := fn()
	err = cmp.Or(err, t.failed)
	if err == nil {
		return t.Exec("RELEASE item")
	}
	failed := t.failed
	t.failed = nil
	if rollback := t.Exec("ROLLBACK TO item"); rollback != nil {
		t.failed = errors.Join(failed, rollback)
		return t.failed
	}
	return errors.Join(err, t.Exec("RELEASE item"))
}
