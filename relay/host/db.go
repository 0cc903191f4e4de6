package host

import (
	"cmp"
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
)

//go:embed schema/*.sql
var schemaFiles embed.FS

const (
	applicationID = 0x4d425831 // "MBX1": another program's database is not ours
	schemaVersion = 3
	dbFile        = "host.db"
)

// Errors about host.db, each with what to do.
var (
	ErrForeignDB = errors.New("host.db is not an agentmbx host database: move it away, or set MBX_HOME to the right folder")
	ErrNewerDB   = errors.New("host.db was written by a newer agentmbx: use that version")
	ErrNoDB      = errors.New("host.db is missing: restore it from a backup; to start over without its mail and peers, move config.json away and run agentmbx init")
	ErrDamagedDB = errors.New("host.db is damaged: move host.db, host.db-wal and host.db-shm away together and restore them from a backup")
)

// db is host.db: one connection that writes and two that read, with their
// prepared statements. Other processes may write at the same time; each waits
// up to ten seconds for its turn. Safe for concurrent use.
type db struct {
	pool    *sqlitefile.DB
	writer  *conn
	writing sync.Mutex
	readers *sqlitefile.Pool[*conn]
	now     func() time.Time
}

const readerConns = 2

// conn is one connection. Statements are prepared once.
type conn struct {
	raw   *sql.Conn
	stmts map[string]*sql.Stmt
}

// openDB opens host.db in home. With create it makes one that is not there.
func openDB(ctx context.Context, home string, create bool, now func() time.Time) (*db, error) {
	path := filepath.Join(home, dbFile)
	switch err := homefile.Check(path); {
	case errors.Is(err, os.ErrNotExist) && !create:
		return nil, ErrNoDB
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	if _, err := sqlitefile.Create(path); err != nil {
		return nil, err
	}
	pool, err := sqlitefile.Open(path, "rw", "cache_size(-8192)")
	if err != nil {
		return nil, err
	}
	d := &db{pool: pool, readers: sqlitefile.NewPool[*conn](readerConns), now: now}
	if err := d.openConns(ctx, create); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

func (d *db) openConns(ctx context.Context, create bool) error {
	err := d.migrate(ctx, create)
	if err != nil {
		return translateError(err)
	}
	if d.writer, err = d.newConn(ctx); err != nil {
		return err
	}
	for range readerConns {
		c, err := d.newConn(ctx)
		if err != nil {
			return err
		}
		d.readers.Put(c)
	}
	return nil
}

func (d *db) newConn(ctx context.Context) (*conn, error) {
	c, err := d.pool.Conn(ctx)
	if err != nil {
		return nil, translateError(err)
	}
	return &conn{raw: c, stmts: map[string]*sql.Stmt{}}, nil
}

// schemaOf is the version of the database's schema, 0 for an empty one. It
// returns ErrForeignDB or ErrNewerDB for one that is not for us.
func schemaOf(t *tx) (int, error) {
	version, err := hostSchema.Version(context.Background(), t.conn.raw.QueryRowContext)
	if err == nil && version > schemaVersion {
		err = ErrNewerDB
	}
	return version, err
}

var hostSchema = sqlitefile.Schema{ID: applicationID, Foreign: ErrForeignDB}

// migrate checks whose database this is and brings its schema up to date, in
// one transaction. An empty one is filled only when it was to be made: in a
// home that has a host it is all that is left of its mail.
func (d *db) migrate(ctx context.Context, create bool) error {
	return hostSchema.Migrate(ctx, d.pool, func(version int) (string, error) {
		switch {
		case version == schemaVersion:
			return "", nil
		case version > schemaVersion:
			return "", ErrNewerDB
		case version == 0 && !create:
			return "", ErrDamagedDB
		}
		steps, err := migration.Load(schemaFiles)
		if err != nil {
			return "", err
		}
		return strings.Join(steps[version:], "\n") + hostSchema.Stamp(schemaVersion), nil
	})
}

// close closes every connection and its statements. The pool alone would leave
// those that are taken out of it open, and with them the log beside the database.
func (d *db) close() error {
	var errs []error
	if d.writer != nil {
		errs = append(errs, d.writer.close())
	}
	for {
		select {
		case <-d.readers.Ready():
			errs = append(errs, d.readers.Take().close())
			continue
		default:
		}
		return errors.Join(append(errs, d.pool.Close())...)
	}
}

// write runs fn in a transaction of its own and returns after its commit. After an
// error nothing of fn is stored, except that a commit whose sync failed may be recovered
// whole. Cancelling ctx does not interrupt the transaction.
func (d *db) write(ctx context.Context, fn func(t *tx) error) error {
	if err := cmp.Or(ctx.Err(), d.pool.Guard.Err()); err != nil {
		return err
	}
	d.writing.Lock()
	defer d.writing.Unlock()
	return translateError(d.pool.Guard.Explain(d.writer.runTx("BEGIN IMMEDIATE", d.now(), fn)))
}

// read runs fn over one snapshot.
func (d *db) read(ctx context.Context, fn func(t *tx) error) error {
	select {
	case <-d.readers.Ready():
		c := d.readers.Take()
		defer d.readers.Put(c)
		return translateError(c.runTx("BEGIN", d.now(), fn))
	case <-ctx.Done():
		return ctx.Err()
	}
}

// changes is a number that moves when another process has committed. Asking
// costs microseconds.
func (d *db) changes() (n int64, err error) {
	d.writing.Lock()
	defer d.writing.Unlock()
	st, err := d.writer.prepare("PRAGMA data_version")
	if err == nil {
		err = st.QueryRow().Scan(&n)
	}
	return n, translateError(err)
}

func (c *conn) runTx(begin string, now time.Time, fn func(t *tx) error) (err error) {
	ctx := context.Background()
	if _, err := c.raw.ExecContext(ctx, begin); err != nil {
		return err
	}
	done := false
	defer func() {
		if !done { // fn failed, panicked, or the commit did: SQLite may have rolled back itself
			_, _ = c.raw.ExecContext(ctx, "ROLLBACK")
		}
	}()
	t := &tx{conn: c, now: now.UnixMilli()}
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

// tx is a transaction. After a statement has failed every other one fails the
// same way: SQLite may have rolled the whole of it back (a full disk does it),
// and what follows would commit alone. It is therefore safe to pass several
// statements to cmp.Or or errors.Join.
type tx struct {
	conn   *conn
	now    int64 // milliseconds
	failed error
}

// prepare returns the prepared statement, or the error of an earlier one.
func (t *tx) prepare(query string) (*sql.Stmt, error) {
	if t.failed != nil {
		return nil, t.failed
	}
	st, err := t.conn.prepare(query)
	return st, t.recordError(err)
}

// exec runs a statement.
func (t *tx) exec(query string, args ...any) error {
	_, err := t.execCount(query, args...)
	return err
}

// execAll runs the statements in order, each with the same arguments.
func (t *tx) execAll(queries []string, args ...any) error {
	for _, query := range queries {
		if err := t.exec(query, args...); err != nil {
			return err
		}
	}
	return nil
}

// execCount runs a statement and returns the number of rows that it changed.
func (t *tx) execCount(query string, args ...any) (int64, error) {
	st, err := t.prepare(query)
	if err != nil {
		return 0, err
	}
	r, err := st.Exec(args...)
	if err != nil {
		return 0, t.recordError(err)
	}
	return r.RowsAffected()
}

// get reads the first row of a query into dest and says whether there was one.
func (t *tx) get(query string, args []any, dest ...any) (bool, error) {
	st, err := t.prepare(query)
	if err != nil {
		return false, err
	}
	err = st.QueryRow(args...).Scan(dest...)
	if errors.Is(err, sql.ErrNoRows) {
		return false, nil
	}
	return err == nil, t.recordError(err)
}

// each calls fn for every row of a query.
func (t *tx) each(query string, args []any, fn func(scan func(dest ...any) error) error) (err error) {
	st, err := t.prepare(query)
	if err != nil {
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

// exists reports whether a query returns a row.
func (t *tx) exists(query string, args ...any) (bool, error) {
	return value[bool](t, "SELECT EXISTS ("+query+")", args...)
}

// value returns the only column of a query's first row, or the zero value if there is no row.
func value[T any](t *tx, query string, args ...any) (v T, err error) {
	_, err = t.get(query, args, &v)
	return v, err
}

// collect returns a query's rows. columns lists where in a T each column is stored.
// Without rows, the result is empty but not nil.
func collect[T any](t *tx, columns func(*T) []any, query string, args ...any) ([]T, error) {
	rows := []T{}
	err := t.each(query, args, func(scan func(...any) error) error {
		rows = append(rows, *new(T))
		return scan(columns(&rows[len(rows)-1])...)
	})
	return rows, err
}

// column returns the values of a query with one column.
func column[T any](t *tx, query string, args ...any) ([]T, error) {
	values, err := collect(t, func(v *T) []any { return []any{v} }, query, args...)
	if len(values) == 0 {
		values = nil
	}
	return values, err
}

// scanMillis returns a scan destination that converts stored milliseconds to a time in UTC.
func scanMillis(t *time.Time) sql.Scanner { return (*millis)(t) }

type millis time.Time

func (m *millis) Scan(src any) error {
	ms, ok := src.(int64)
	if !ok {
		return fmt.Errorf("a time has the type %T", src)
	}
	*m = millis(time.UnixMilli(ms).UTC())
	return nil
}

// keyColumn is a scan destination for the bytes of a key. NULL leaves them unchanged.
type keyColumn []byte

// Scan implements sql.Scanner.
func (k keyColumn) Scan(src any) error {
	b, ok := src.([]byte)
	if !ok && src != nil {
		return fmt.Errorf("a key has the type %T", src)
	}
	copy(k, b)
	return nil
}

// readValue is like db.read for a function that returns a value.
func readValue[T any](ctx context.Context, d *db, fn func(t *tx) (T, error)) (v T, err error) {
	err = d.read(ctx, func(t *tx) (err error) {
		v, err = fn(t)
		return err
	})
	return v, err
}

// writeValue is like db.write for a function that returns a value.
func writeValue[T any](ctx context.Context, d *db, fn func(t *tx) (T, error)) (v T, err error) {
	err = d.write(ctx, func(t *tx) (err error) {
		v, err = fn(t)
		return err
	})
	return v, err
}

// lookUp calls a function that loads a row by its key, in a read transaction of its own.
func lookUp[T any](ctx context.Context, d *db, load func(t *tx, key string) (T, error), key string) (T, error) {
	return readValue(ctx, d, func(t *tx) (T, error) { return load(t, key) })
}

// exec runs one statement in a write transaction of its own.
func (d *db) exec(ctx context.Context, query string, args ...any) error {
	return d.write(ctx, func(t *tx) error { return t.exec(query, args...) })
}

// writeIf runs fn as write does, but only if needed reports work for it. An idle
// host then takes no write lock.
func (d *db) writeIf(ctx context.Context, needed func(t *tx) (bool, error), fn func(t *tx) error) error {
	work, err := readValue(ctx, d, needed)
	if err != nil || !work {
		return err
	}
	return d.write(ctx, fn)
}

// recordError remembers the first error.
func (t *tx) recordError(err error) error {
	t.failed = err
	return err
}

// savepoint runs fn so that its failure undoes its own work only. An error
// that SQLite answered by rolling back everything stays the transaction's.
func (t *tx) savepoint(fn func() error) error {
	if err := t.exec("SAVEPOINT item"); err != nil {
		return err
	}
	err := fn()
	err = cmp.Or(err, t.failed)
	if err == nil {
		return t.exec("RELEASE item")
	}
	failed := t.failed
	t.failed = nil
	if rollback := t.exec("ROLLBACK TO item"); rollback != nil {
		t.failed = errors.Join(failed, rollback)
		return t.failed
	}
	return errors.Join(err, t.exec("RELEASE item"))
}

// check looks for damage.
func (d *db) check(ctx context.Context) error {
	return d.read(ctx, func(t *tx) error {
		failedReads := sqliteos.FailedReads()
		word, err := value[string](t, "PRAGMA quick_check(1)")
		if err != nil || word == "ok" {
			return err
		}
		if sqliteos.FailedReads() != failedReads {
			return errors.New("host.db could not be checked: I/O error, check the disk")
		}
		return ErrDamagedDB
	})
}

// translateError puts what SQLite says into plain words.
func translateError(err error) error {
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CORRUPT:
		return fmt.Errorf("%w: %w", ErrDamagedDB, err)
	case sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("%w: %w", ErrForeignDB, err)
	}
	return sqlitefile.Explain(dbFile, err)
}

// isConstraint reports an error that the data itself caused.
func isConstraint(err error) bool { return sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT }

// fact returns a value from the table facts, or "" if it is not set.
func fact(t *tx, name string) (string, error) {
	return value[string](t, "SELECT value FROM facts WHERE name = ?", name)
}

// setFact stores a value in the table facts.
func setFact(t *tx, name string, value any) error {
	return t.exec("INSERT INTO facts (name, value) VALUES (?1, ?2) ON CONFLICT (name) DO UPDATE SET value = ?2", name, value)
}
