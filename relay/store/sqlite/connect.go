package sqlite

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	driverpkg "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Short names for the types that most of this package uses.
type (
	conn   = tables.Conn
	row    = tables.Row
	reader = tables.Reader
	tx     = tables.Tx
)

// newFile are the statements that set up a database before its first page is written; in
// a connection's address they would come too late. Pages of 8 KiB hold two envelopes each
// and halve the writes of a batch; the next size costs single items more than it saves.
var newFile = []string{fmt.Sprintf("PRAGMA page_size = %d", pageSize), "PRAGMA auto_vacuum = incremental"}

// newStore is newFile for a store that is served.
var newStore = append(slices.Clone(newFile), "PRAGMA journal_mode = wal")

const pageSize = 8192

// Connection pragmas go into the address: one sent later would reach only the
// connection it was sent on.
func writerPragmas(logPages int64) []string {
	return []string{
		"journal_mode(wal)", "synchronous(full)", "busy_timeout(5000)",
		"foreign_keys(on)", "trusted_schema(off)", "temp_store(memory)", "cache_size(-16384)",
		fmt.Sprintf("journal_size_limit(%d)", walLimit(logPages)), fmt.Sprintf("wal_autocheckpoint(%d)", logPages),
	}
}

// walLimit is the size in bytes that a longer WAL is truncated to.
func walLimit(logPages int64) int64 { return 2 * logPages * pageSize }

func readerPragmas() []string {
	return []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)", "temp_store(memory)", "cache_size(-4096)"}
}

// address is the file URI of a database. Only a URI can be opened read-only:
// with a plain path the driver ignores mode=ro and creates the file.
func address(path, mode string, pragmas []string) (string, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	q := url.Values{"mode": {mode}, "_pragma": pragmas}
	return (&url.URL{Scheme: "file", Path: filepath.ToSlash(abs), RawQuery: q.Encode()}).String(), nil
}

func openConn(path, mode string, pragmas []string) (*conn, error) {
	addr, err := address(path, mode, pragmas)
	if err != nil {
		return nil, err
	}
	return openThrough(walvfs.Durable, addr, path)
}

// openWriter opens a store's writing connection.
func openWriter(path string, logPages int64) (*conn, error) {
	addr, err := address(path, "rw", writerPragmas(logPages))
	if err != nil {
		return nil, err
	}
	return openThrough(walvfs.Joined, addr, path)
}

func openThrough(vfs, addr, path string) (*conn, error) {
	if err := walvfs.Register(); err != nil {
		return nil, err
	}
	return openAddress(addr+"&vfs="+vfs, path)
}

// openAddress adds only the place for temporary files to addr. Call it directly only for
// immutable files and temporary databases.
func openAddress(addr, path string) (*conn, error) {
	addr, err := sqliteos.WithScratch(addr)
	if err != nil {
		return nil, err
	}
	c, err := (&driverpkg.Driver{}).Open(addr)
	if err != nil {
		return nil, plain(err, path)
	}
	return tables.NewConn(c), nil
}

// readPragma reads a pragma whose value is one number.
func readPragma(r reader, name string) (n int64, err error) {
	ok, err := r.Conn.One(func(row row) { n = row.Int(0) }, "PRAGMA "+name)
	if err == nil && !ok {
		err = fmt.Errorf("pragma %s returned no value", name)
	}
	return n, err
}
