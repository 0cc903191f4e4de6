// Package dbfile opens, migrates and checks the database file of an SQLite store. It holds
// the parts of the file format that package sqlite and its other internal packages share.
package dbfile

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	driverpkg "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// NewFilePragmas set up a database before its first page is written. In a connection's URI
// they would run too late. An 8 KiB page holds two envelopes and halves the writes of a
// batch. Larger pages slow down single items more than they help batches.
var NewFilePragmas = []string{fmt.Sprintf("PRAGMA page_size = %d", PageSize), "PRAGMA auto_vacuum = incremental"}

// NewStorePragmas is NewFilePragmas for a store that is served.
var NewStorePragmas = append(slices.Clone(NewFilePragmas), "PRAGMA journal_mode = wal")

// PageSize is the page size of new stores, in bytes.
const PageSize = 8192

// ReaderPragmas returns the pragmas of a read-only connection.
func ReaderPragmas() []string {
	return []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)", "temp_store(memory)", "cache_size(-4096)"}
}

// URI returns the file URI of a database. Only a URI can be opened read-only: with a plain
// path the driver ignores mode=ro and creates the file.
func URI(path, mode string, pragmas []string) (string, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	q := url.Values{"mode": {mode}, "_pragma": pragmas}
	return (&url.URL{Scheme: "file", Path: filepath.ToSlash(abs), RawQuery: q.Encode()}).String(), nil
}

// Open opens the database at path through walvfs.Durable. mode is "ro", "rw" or "rwc".
func Open(path, mode string, pragmas []string) (*tables.Conn, error) {
	return OpenVFS(walvfs.Durable, path, mode, pragmas)
}

// With runs fn on a new read-write connection to path, translates its error, and closes
// the connection.
func With(path string, pragmas []string, fn func(*tables.Conn) error) (err error) {
	c, err := Open(path, "rw", pragmas)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	return TranslateError(fn(c), path)
}

// OpenVFS is like Open, but uses the given VFS of package walvfs.
func OpenVFS(vfs, path, mode string, pragmas []string) (*tables.Conn, error) {
	addr, err := URI(path, mode, pragmas)
	if err != nil {
		return nil, err
	}
	if err := walvfs.Register(); err != nil {
		return nil, err
	}
	return OpenURI(addr+"&vfs="+vfs, path)
}

// OpenURI adds only the settings of sqliteos.Configure to addr. Call it directly only for
// immutable files and temporary databases.
func OpenURI(addr, path string) (*tables.Conn, error) {
	addr, err := sqliteos.Configure(addr)
	if err != nil {
		return nil, err
	}
	c, err := (&driverpkg.Driver{}).Open(addr)
	if err != nil {
		return nil, TranslateError(err, path)
	}
	return tables.NewConn(c), nil
}

// ReadPragma reads a pragma whose value is one number.
func ReadPragma(r tables.Reader, name string) (n int64, err error) {
	ok, err := r.Conn.One(func(row tables.Row) { n = row.Int(0) }, "PRAGMA "+name)
	if err == nil && !ok {
		err = fmt.Errorf("pragma %s returned no value", name)
	}
	return n, err
}

// PrivatePragmas are for a private file, which is synced once, when it is complete.
var PrivatePragmas = []string{
	"journal_mode(delete)", "synchronous(off)", "foreign_keys(on)", "trusted_schema(off)", "temp_store(file)", "cache_size(-8192)",
}

// OpenImmutable opens a file that nothing writes to. It takes no lock and creates no files.
func OpenImmutable(path string, scratch ...string) (*tables.Conn, error) {
	addr, err := URI(path, "ro", immutablePragmas())
	if err != nil {
		return nil, err
	}
	return OpenURI(addr+"&immutable=1"+ScratchOption(scratch...), path)
}

// ScratchOption returns the URI parameters that prefer dirs for temporary files.
func ScratchOption(dirs ...string) string {
	return "&" + url.Values{sqliteos.ScratchParameter: dirs}.Encode()
}

// immutablePragmas are for a file that may be damaged or malicious. Pages are validated
// before use, and sorts spill to disk. Each sort in a query uses as much memory as the
// cache.
func immutablePragmas() []string {
	return []string{"query_only(on)", "trusted_schema(off)", "cell_size_check(on)", "temp_store(file)", "cache_size(-4096)"}
}

// InMemory runs fn on a new database that has the given schema.
func InMemory(version int, fn func(*tables.Conn) error) (err error) {
	c, err := OpenURI("file::memory:?mode=memory", "a database in memory")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := CreateTables(c, version); err != nil {
		return err
	}
	return fn(c)
}
