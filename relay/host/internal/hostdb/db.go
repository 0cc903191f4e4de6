// Package hostdb opens and migrates host.db, runs its transactions, and holds all the SQL
// of package host.
//
// A write that returns nil is durable. Other processes may use the file at the same time.
// Times are stored as Unix milliseconds. A hostID is a host name normalised by
// wire.FoldName; its column is named fold.
package hostdb

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/sandbox"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
)

//go:embed schema/*.sql
var schemaFiles embed.FS

const (
	applicationID = 0x4d425831 // "MBX1", which distinguishes host.db from other SQLite files
	schemaVersion = 3
	FileName      = "host.db"
)

// Errors about host.db. Each message includes the next step.
var (
	ErrForeignDB = errors.New("host.db is not an agentmbx host database: move it away, or set MBX_HOME to the right folder")
	ErrNewerDB   = errors.New("host.db was written by a newer agentmbx: use that version")
	ErrNoDB      = errors.New("host.db is missing: restore it from a backup; to start over without its mail and peers, move config.json away and run agentmbx init")
	ErrDamagedDB = errors.New("host.db is damaged: move host.db, host.db-wal and host.db-shm away together and restore them from a backup")
)

// DB is an open host.db, with one write connection, two read connections and their prepared
// statements. Other processes may write too; each writer waits up to ten seconds for the
// lock. It is safe for concurrent use.
type DB struct {
	File *sqlitefile.DB

	// AfterCommit, if set before the first write, is called after each commit.
	AfterCommit func(t *Tx)

	// OnLockWait, if set before the first write, is called when a write has waited lockWaitNotice for another process.
	OnLockWait func()

	home    string
	files   []openFile
	writer  *conn
	writing sync.Mutex
	readers *sqlitefile.Pool[*conn]
	now     func() time.Time

	// These fields require writing.
	warnOfReserve func(error) // nil if writes do not maintain the reserve
	keepsWriter   bool        // no reader may take over the writer's connection
}

const (
	readerConns    = 2
	lockWaitNotice = 3 * time.Second
)

// Open opens host.db in home. If the file is missing, it creates it if create is set, and
// otherwise returns ErrNoDB.
func Open(ctx context.Context, home string, create bool, now func() time.Time) (*DB, error) {
	path := filepath.Join(home, FileName)
	switch err := homefile.Check(path); {
	case errors.Is(err, os.ErrNotExist) && !create:
		return nil, ErrNoDB
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	if _, err := sqlitefile.Create(path); err != nil {
		return nil, err
	}
	pragmas := []string{"cache_size(-8192)"}
	if create { // Prune can then shrink the file without space for a copy
		pragmas = append(pragmas, "auto_vacuum(incremental)")
	}
	pool, err := sqlitefile.Open(path, "rw", pragmas...)
	if err != nil {
		return nil, err
	}
	d := &DB{File: pool, home: home, readers: sqlitefile.NewPool[*conn](readerConns), now: now}
	if err := d.attach(ctx, path, create); err != nil {
		return nil, errors.Join(d.translateError(err), d.Close())
	}
	d.writer = d.newConn()
	for range readerConns {
		d.readers.Put(d.newConn())
	}
	return d, nil
}

// Connect opens every connection now. Otherwise each opens on first use, which saves a command
// a few milliseconds, but could give a daemon connections to two files if host.db is replaced.
func (d *DB) Connect() error {
	d.writing.Lock()
	err := d.writer.open()
	d.writing.Unlock()
	for range readerConns {
		<-d.readers.Ready()
		c := d.readers.Take()
		defer d.readers.Put(c)
		err = errors.Join(err, c.open())
	}
	return d.translateError(err)
}

func (d *DB) newConn() *conn { return &conn{file: d.File, stmts: map[string]*sql.Stmt{}} }

// openWriter opens the write connection, or takes over an idle reader's. Each new connection parses the
// schema, so a command that reads and writes in turn shares one. It requires d.writing.
func (d *DB) openWriter() error {
	if d.writer.raw != nil {
		return nil
	}
	select {
	case <-d.readers.Ready():
		reader := d.readers.Take()
		d.writer.swap(reader)
		d.readers.Put(reader)
	default:
	}
	return d.writer.open()
}

// takeOverWriter gives an idle writer's connection to a reader that has none; see openWriter.
func (d *DB) takeOverWriter(reader *conn) {
	if reader.raw != nil || d.writer == nil || !d.writing.TryLock() {
		return
	}
	defer d.writing.Unlock()
	if !d.keepsWriter {
		reader.swap(d.writer)
	}
}

var hostSchema = sqlitefile.Schema{ID: applicationID, Foreign: ErrForeignDB}

// attach opens the first connection, migrates the file if necessary, and records which files are open.
func (d *DB) attach(ctx context.Context, path string, create bool) error {
	// A migration takes the write lock, which a command that only reads must not wait for.
	current, err := d.isCurrent(ctx)
	if err == nil && !current {
		if err := d.migrate(ctx, create); err != nil {
			return err
		}
		current, err = d.isCurrent(ctx) // this read opens the WAL, which then exists until Close
	}
	if err != nil {
		return err
	}
	if !current { // another process kept the file from entering WAL mode
		return d.recordFiles(path)
	}
	return d.recordFiles(path, path+"-wal")
}

// migrate checks the application ID and updates the schema, in one transaction. It
// initialises an empty database only if create is set, because for an existing host an
// empty file means that its mail was lost.
func (d *DB) migrate(ctx context.Context, create bool) error {
	return hostSchema.Migrate(ctx, d.File, func(version int) (string, error) {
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

// isCurrent reports whether the file has this version's schema and is in WAL mode.
func (d *DB) isCurrent(ctx context.Context) (bool, error) {
	version, err := hostSchema.Version(ctx, d.File.QueryRowContext)
	if err != nil || version != schemaVersion {
		return false, err
	}
	var mode string
	err = d.File.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&mode)
	return mode == "wal", err
}

// Close closes every connection and its statements. Closing only the pool would leave the
// checked-out connections open, and with them the WAL file.
func (d *DB) Close() error {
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
		return errors.Join(append(errs, d.File.Close())...)
	}
}

// Write runs fn in a write transaction and returns after the commit. After an error none of
// fn's changes are stored, except that a commit whose sync failed may later be recovered in
// full. Cancelling ctx does not interrupt the transaction.
func (d *DB) Write(ctx context.Context, fn func(t *Tx) error) error {
	return d.write(ctx, d.prepareSpace, fn)
}

// write is Write, but calls prepare before the transaction.
func (d *DB) write(ctx context.Context, prepare func(), fn func(t *Tx) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := d.File.Guard.Err(); err != nil {
		return err
	}
	d.writing.Lock()
	defer d.writing.Unlock()
	if err := d.CheckFiles(); err != nil {
		return err
	}
	if err := d.openWriter(); err != nil {
		return d.translateError(d.File.Guard.Explain(err))
	}
	prepare()
	t := d.writer.newTx(d.now())
	endWait := d.beginLockWait()
	defer endWait()
	err := t.run("BEGIN IMMEDIATE", func(t *Tx) error {
		endWait()
		return fn(t)
	})
	if err == nil && d.AfterCommit != nil {
		d.AfterCommit(t)
	}
	return d.translateError(d.File.Guard.Explain(err))
}

func (d *DB) beginLockWait() (end func()) {
	if d.OnLockWait == nil {
		return func() {}
	}
	timer := time.AfterFunc(lockWaitNotice, d.OnLockWait)
	return func() { timer.Stop() }
}

// Read runs fn in a read transaction, which sees a single snapshot.
func (d *DB) Read(ctx context.Context, fn func(t *Tx) error) error {
	select {
	case <-d.readers.Ready():
		c := d.readers.Take()
		defer d.readers.Put(c)
		if err := d.CheckFiles(); err != nil {
			return err
		}
		d.takeOverWriter(c)
		return d.translateError(c.newTx(d.now()).run("BEGIN", fn))
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Prepare compiles the statements of fn for later transactions, but runs none of them: queries
// return no rows, and nothing is changed. It takes no write lock.
func (d *DB) Prepare(ctx context.Context, fn func(t *Tx) error) error {
	return d.Read(ctx, func(t *Tx) error {
		t.preparesOnly = true
		return fn(t)
	})
}

// DataVersion returns a number that changes when another process commits. The call takes
// microseconds.
func (d *DB) DataVersion() (n int64, err error) {
	d.writing.Lock()
	defer d.writing.Unlock()
	d.keepsWriter = true // each connection has its own numbers
	if err := d.openWriter(); err != nil {
		return 0, d.translateError(err)
	}
	st, err := d.writer.prepare("PRAGMA data_version")
	if err == nil {
		err = st.QueryRow().Scan(&n)
	}
	return n, d.translateError(err)
}

// WriteIf runs fn as Write does, but only if needed returns true in a read transaction
// first. An idle host therefore takes no write lock.
func (d *DB) WriteIf(ctx context.Context, needed func(t *Tx) (bool, error), fn func(t *Tx) error) error {
	work, err := d.ReadValue(ctx, needed)
	if err != nil || !work {
		return err
	}
	return d.Write(ctx, fn)
}

// Check runs SQLite's quick integrity check, and returns ErrDamagedDB if it finds damage.
func (d *DB) Check(ctx context.Context) error {
	return d.Read(ctx, func(t *Tx) error {
		failedReads := sqliteos.FailedReads()
		word, err := t.Value[string]("PRAGMA quick_check(1)")
		if err != nil || word == "ok" {
			return err
		}
		if sqliteos.FailedReads() != failedReads {
			return errors.New("host.db could not be checked: I/O error, check the disk")
		}
		return ErrDamagedDB
	})
}

// translateError wraps SQLite's errors in messages that the operator can act on.
func (d *DB) translateError(err error) error {
	if sqlitefile.IsFull(err) && sqlitefile.Code(err) != 0 {
		return fullError{d.home, err}
	}
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_CORRUPT:
		return fmt.Errorf("%w: %w", ErrDamagedDB, err)
	case sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("%w: %w", ErrForeignDB, err)
	case sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM:
		return fmt.Errorf("%s cannot be opened for writing by uid %d (%w): %s; otherwise check the owner of the file and its folder",
			FileName, os.Getuid(), err, sandbox.Advice)
	}
	return sqlitefile.Explain(FileName, err)
}

// IsAccessError reports whether SQLite could not open or write one of its files.
func IsAccessError(err error) bool {
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR:
		return true
	}
	return false
}

// IsConstraint reports whether err is a constraint violation, which the data itself caused.
func IsConstraint(err error) bool { return sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT }

// extraIndexes affect only speed. They are not a schema version, so older programs can still open
// host.db, and SQLite keeps the indexes up to date for them. A changed definition needs a new name.
var extraIndexes = map[string]string{
	"routes_on_their_way": "routes (fold, msg) WHERE " + onItsWay,
	"outbox_in_line":      "outbox (fold, msg) WHERE " + inLine,
	"audit_removals":      "audit (id) WHERE " + isRemoval,
	"outbox_over_quota":   "outbox (fold, msg) WHERE " + overQuota,
	"outbox_by_state":     "outbox (fold, state, msg)",
	"messages_by_sender":  "messages (sender) WHERE origin = ''",
	"messages_by_thread":  "messages (" + threadID + ")",
	"messages_by_parent":  "messages (" + parentID + ")",
}

// AddIndexes creates those of extraIndexes that are missing. Other processes can write between two of them.
func (d *DB) AddIndexes(ctx context.Context) error {
	existing, err := d.ReadValue(ctx, func(t *Tx) ([]string, error) {
		return t.Column[string]("SELECT name FROM sqlite_schema WHERE type = 'index'")
	})
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(extraIndexes)) {
		if slices.Contains(existing, name) {
			continue
		}
		create := func(t *Tx) error { return t.Exec("CREATE INDEX IF NOT EXISTS " + name + " ON " + extraIndexes[name]) }
		if err := d.Write(ctx, create); err != nil {
			return err
		}
	}
	return nil
}
