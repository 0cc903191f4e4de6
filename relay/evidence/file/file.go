package file

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

//go:embed schema/001_outbox.sql
var schema string

const schemaVersion = 1

// Errors about the outbox's file. Each is returned with the path as its prefix.
var (
	ErrForeign = errors.New("is another program's database: choose another path")
	ErrNewer   = errors.New("was written by a newer agentmbx: use that version")
	ErrDamaged = errors.New("is damaged: move it away with its -wal and -shm files, and restore a copy")
)

// Outbox is an open outbox file. It is safe for concurrent use.
type Outbox struct {
	Now func() time.Time // nil means time.Now; set before the first call

	path      string
	db        *sqlitefile.DB
	writeLock chan struct{} // held during a write transaction
}

var (
	_ evidence.Outbox     = (*Outbox)(nil)
	_ evidence.Maintainer = (*Outbox)(nil)
	_ evidence.Replayer   = (*Outbox)(nil)
	_ evidence.Producer   = (*Outbox)(nil)
)

// Open opens the outbox at path, creating the file but not its folder. It returns
// ErrForeign for another program's database and ErrNewer for a newer schema.
func Open(ctx context.Context, path string) (*Outbox, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if _, err := sqlitefile.Create(path); err != nil {
		return nil, err
	}
	db, err := sqlitefile.Open(path, "rw", "cache_size(-8192)", "secure_delete(on)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(4)
	db.SetMaxIdleConns(4)
	o := &Outbox{path: path, db: db, writeLock: make(chan struct{}, 1)}
	if err := o.migrate(ctx); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return o, nil
}

// migrate checks that the file is an outbox, and creates the schema in an empty one. If
// several processes open it at once, only one creates the schema.
func (o *Outbox) migrate(ctx context.Context) error {
	kind := sqlitefile.Evidence(ErrForeign)
	return o.translateError(kind.Migrate(ctx, o.db, func(version int) (string, error) {
		switch version {
		case 0:
			return schema + kind.Stamp(schemaVersion), nil
		case schemaVersion:
			return "", nil
		}
		return "", ErrNewer
	}))
}

// inWriteTx runs fn in a transaction and returns its result after the commit. On error,
// nothing is stored.
func (o *Outbox) inWriteTx[T any](ctx context.Context, fn func(t *sql.Tx) (T, error)) (T, error) {
	var result, zero T
	select { // queue here, because SQLite would make writers poll
	case o.writeLock <- struct{}{}:
		defer func() { <-o.writeLock }()
	case <-ctx.Done():
		return zero, ctx.Err()
	}
	if err := sqlitefile.Write(ctx, o.db, func(t *sql.Tx) (err error) {
		result, err = fn(t)
		return err
	}); err != nil {
		return zero, o.translateError(err)
	}
	return result, nil
}

// Ready checks that the file can be read.
func (o *Outbox) Ready(ctx context.Context) error {
	_, err := o.Counts(ctx)
	return err
}

// Close closes the file.
func (o *Outbox) Close() error { return o.translateError(o.db.Close()) }

// translateError adds the file's path and advice to an SQLite error.
func (o *Outbox) translateError(err error) error {
	if errors.Is(err, ErrForeign) || errors.Is(err, ErrNewer) {
		return fmt.Errorf("%s %w", o.path, err)
	}
	switch sqlitefile.Code(err) {
	case sqlite3.SQLITE_NOTADB:
		return fmt.Errorf("%s %w", o.path, ErrForeign)
	case sqlite3.SQLITE_CORRUPT:
		return fmt.Errorf("%s %w: %w", o.path, ErrDamaged, err)
	}
	return sqlitefile.Explain(o.path, err)
}
