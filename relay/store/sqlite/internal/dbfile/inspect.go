package dbfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Inspect returns the ErrNotAStore, ErrNewerSchema or ErrOtherKey that opening the store at path
// would return, but creates and changes no file. The zero key accepts any. Inspect leaves every
// other fault to the real open, and then returns a zero Info.
func Inspect(path string, key wire.PublicKey) (in store.Info, err error) {
	h, err := readHeader(path)
	if err == nil && isBlank(h) {
		err = CheckNotTypeScript(path)
	}
	if err == nil {
		err = peek(path, func(c *tables.Conn, isCurrent bool) (err error) {
			if isCurrent {
				in, err = CheckStore(c, key)
			}
			return TranslateError(err, path)
		})
	}
	switch {
	case err == nil, errors.Is(err, store.ErrNotAStore), errors.Is(err, store.ErrNewerSchema), errors.Is(err, store.ErrOtherKey):
		return in, err
	}
	return store.Info{}, nil
}

// ReadRefused runs fn on a store that [Inspect] has refused, and creates and changes no file.
func ReadRefused(path string, fn func(*tables.Conn) error) error {
	return peek(path, func(c *tables.Conn, _ bool) error { return TranslateError(fn(c), path) })
}

// CheckNotTypeScript returns ErrNeedsImport for the database of a TypeScript relay, even one that
// is running, and nil for any other path. It creates and changes no file.
func CheckNotTypeScript(path string) error {
	h, err := readSQLiteHeader(path)
	if err != nil || applicationID(h) != 0 || !isTypeScript(path) {
		return nil
	}
	return fmt.Errorf("%s: %w: %s", path, store.ErrNeedsImport, display.Advice(
		"stop that relay, and run agentmbx relay import FILE --store-dir NEW_FOLDER; see docs/deploy/agentmbx-0.5.md",
		"run agentmbx relay import FILE --store-dir NEW_FOLDER on your own machine; see docs/deploy/railway.md#replace-a-typescript-relay"))
}

// isTypeScript recognises every schema of that relay by its main tables. The table totals shows
// this program's store, even if it has lost its ApplicationID.
func isTypeScript(path string) (found bool) {
	err := peek(path, func(c *tables.Conn, _ bool) (err error) {
		found, err = c.Exists(`SELECT 1 WHERE (SELECT count(*) FROM sqlite_schema WHERE type = 'table' AND name IN ('meta', 'enrolments', 'items')) = 3
			AND NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'totals')`)
		return err
	})
	return err == nil && found
}

func applicationID(h [100]byte) uint32 { return binary.BigEndian.Uint32(h[68:]) }

// isBlank reports whether a database has no tables yet, or has them only in its WAL.
func isBlank(h [100]byte) bool { return applicationID(h) == 0 && binary.BigEndian.Uint32(h[40:]) == 0 }

// maxPageSize is the most that a database can hold before its first checkpoint.
const maxPageSize = 1 << 16

// peek runs fn on a database that a process may have open or have left after a crash. An
// ordinary connection would create the WAL's files, or checkpoint and remove them. isCurrent is
// false if fn may see an earlier state or an unfinished write.
func peek(path string, fn func(c *tables.Conn, isCurrent bool) error) (err error) {
	if path, err = filepath.EvalSymlinks(path); err != nil { // SQLite keeps the WAL beside the real file
		return err
	}
	option, isCurrent := "&immutable=1", Size(path+"-journal") == 0
	switch {
	case Size(path+"-wal") == 0:
	case Size(path+"-shm") > 0:
		option = "&readonly_shm=1"
	case Size(path) <= maxPageSize: // SQLite must create the WAL's index, so let it do that for a copy
		dir, mkdirErr := os.MkdirTemp("", "agentmbx-inspect-")
		if mkdirErr != nil {
			return mkdirErr
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		original := path
		path, option = filepath.Join(dir, "copy.db"), ""
		if err := errors.Join(CopyFile(original, path), CopyFile(original+"-wal", path+"-wal")); err != nil {
			return err
		}
	default:
		isCurrent = false
	}
	addr, err := URI(path, "ro", immutablePragmas())
	if err != nil {
		return err
	}
	c, err := OpenURI(addr+option, path)
	if err != nil {
		return err
	}
	return errors.Join(fn(c, isCurrent), c.Close())
}

// CopyFile copies a file to a new private one, without syncing it.
func CopyFile(from, to string) (err error) {
	r, err := safefile.Open(from)
	if err != nil {
		return err
	}
	defer r.Close()
	w, err := safefile.OpenOwned(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return errors.Join(err, w.Close())
}

// Size returns 0 for a file that cannot be examined. It opens nothing, so SQLite's locks are kept.
func Size(path string) int64 {
	st, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return st.Size()
}
