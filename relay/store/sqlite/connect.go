package sqlite

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// Short names for the types that most of this package uses.
type (
	conn   = tables.Conn
	row    = tables.Row
	reader = tables.Reader
	tx     = tables.Tx
)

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
func walLimit(logPages int64) int64 { return 2 * logPages * dbfile.PageSize }

// openWriter opens a store's writing connection.
func openWriter(path string, logPages int64) (*conn, error) {
	return dbfile.OpenVFS(walvfs.Joined, path, "rw", writerPragmas(logPages))
}
