package hostdb

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Inspect calls fn with the home's host.db open for reading only, and with its schema
// version, which may be old. If no other process has the file open, SQLite treats it as
// immutable and creates no files. If the file then changes, fn is called again.
func Inspect(ctx context.Context, home string, now time.Time, fn func(d *DB, version int) error) error {
	path := filepath.Join(home, FileName)
	if err := homefile.Check(path); errors.Is(err, os.ErrNotExist) {
		return ErrNoDB
	} else if err != nil {
		return err
	}
	for try := 0; ; try++ {
		quiet, before := fileStamp(path)
		err := openReading(ctx, path, quiet && try < 3, now, fn)
		_, after := fileStamp(path)
		if !quiet || before == after || try == 3 {
			return err
		}
	}
}

// fileStamp returns a string that changes when the file's size or modification time does.
// quiet is true if there is no WAL file, which means that no process has the database open.
func fileStamp(path string) (quiet bool, s string) {
	_, err := os.Lstat(path + "-wal")
	quiet = errors.Is(err, os.ErrNotExist)
	fi, err := os.Lstat(path)
	if err != nil {
		return quiet, err.Error()
	}
	return quiet, fmt.Sprint(quiet, fi.Size(), fi.ModTime())
}

func openReading(ctx context.Context, path string, immutable bool, now time.Time, fn func(d *DB, version int) error) (err error) {
	q := url.Values{"mode": {"ro"}, "_pragma": {"busy_timeout(10000)", "query_only(on)", "trusted_schema(off)", "temp_store(memory)"}}
	if immutable {
		q.Set("immutable", "1")
	}
	pool, err := sqlitefile.OpenURI(path, q)
	if err != nil {
		return err
	}
	d := &DB{File: pool, home: filepath.Dir(path), readers: sqlitefile.NewPool[*conn](1), now: func() time.Time { return now }}
	defer func() { err = errors.Join(err, d.Close()) }()
	d.readers.Put(d.newConn())
	version, err := d.ReadValue(ctx, func(t *Tx) (int, error) { return hostSchema.Version(ctx, t.conn.raw.QueryRowContext) })
	switch {
	case err != nil:
		return err
	case version > schemaVersion:
		return ErrNewerDB
	case version == 0:
		return ErrDamagedDB // an existing host's database must not be empty
	}
	return fn(d, version)
}
