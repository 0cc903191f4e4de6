package file

import (
	"errors"
	"fmt"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Errors about the outbox's file. Each is returned with the path as its prefix.
var (
	ErrForeign = errors.New("is another program's database: choose another path")
	ErrNewer   = errors.New("was written by a newer agentmbx: use that version")
	ErrDamaged = errors.New("is damaged: move it away with its -wal and -shm files, and restore a copy")
)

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
