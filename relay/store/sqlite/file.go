package sqlite

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// A File is a complete, single-file store that no process writes to, such as a backup. It
// is opened read-only and creates no other files. It is not safe for concurrent use.
type File struct {
	db      *dbfile.File
	scratch string
}

// OpenFile opens the store file at path. It returns ErrNotAStore for another program's
// database, an empty file or an unfinished copy, and ErrNewerSchema for a schema that it
// does not know. It also rejects a file with a WAL beside it, because that is a live store
// or part of one.
//
// If scratch is not empty, large sorts prefer that folder to the file's own.
func OpenFile(path, scratch string) (*File, error) {
	db, err := dbfile.OpenFile(path, scratch)
	if err != nil {
		return nil, err
	}
	return &File{db, scratch}, nil
}

// Info returns the store's metadata.
func (f *File) Info() store.Info { return f.db.Info }

// View runs fn on the file's contents. Older schemas lack some tables, so fn must read only
// those that Info().Schema has.
func (f *File) View(fn func(store.Reader) error) error {
	f.db.Conn.Failed = nil
	return dbfile.TranslateError(fn(tables.Reader{Conn: f.db.Conn}), f.db.Path)
}

// Check runs the checks of Store.Check on the file.
func (f *File) Check(ctx context.Context) error {
	f.db.Conn.Failed = nil
	return f.explainCheckError(f.db.Conn.During(ctx, func() error { return dbfile.Check(f.db.Conn, f.db.Info.Schema) }))
}

// explainCheckError adds the cause to an error that kept a check from finishing.
func (f *File) explainCheckError(err error) error {
	if Damaged(err) || sqlitefile.Code(err) == 0 {
		return err
	}
	return dbfile.TranslateError(err, f.db.Path)
}

// CheckWhile is like [File.Check], but uses two cores and calls fn meanwhile. fn may use
// f and may remove the file. The context passed to fn is cancelled if the check fails.
func (f *File) CheckWhile(ctx context.Context, fn func(context.Context)) error {
	return f.checkWhile(ctx, dbfile.Checker{Schema: f.db.Info.Schema}, fn)
}

// RecheckWhile is like [File.CheckWhile], for a store that passed [Store.Check] just before it
// was closed. It omits the dedup tables, which a restore does not merge.
func (f *File) RecheckWhile(ctx context.Context, fn func(context.Context)) error {
	return f.checkWhile(ctx, dbfile.Checker{Schema: f.db.Info.Schema, SkipDedup: true}, fn)
}

func (f *File) checkWhile(ctx context.Context, checker dbfile.Checker, fn func(context.Context)) (err error) {
	var conns [2]*tables.Conn
	for i := range conns {
		if conns[i], err = dbfile.OpenImmutable(f.db.Path, f.scratch); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, conns[i].Close()) }()
	}
	ctx, cancel := context.WithCancel(ctx)
	wait := dbfile.Background(func() error {
		err := checker.RunParallel(ctx, conns[0], conns[1])
		if err != nil {
			cancel()
		}
		return err
	})
	defer func() { cancel(); _ = wait() }() // if fn panics
	fn(ctx)
	return f.explainCheckError(wait())
}

// Rows counts the rows of every table.
func (f *File) Rows() (map[string]int64, error) {
	names, err := f.db.Conn.Collect(tables.TextOf, "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%'")
	if err != nil {
		return nil, dbfile.TranslateError(err, f.db.Path)
	}
	rows := map[string]int64{}
	for _, t := range names {
		if rows[t], err = f.db.Conn.Int(`SELECT count(*) FROM "` + t + `"`); err != nil {
			return nil, dbfile.TranslateError(err, f.db.Path)
		}
	}
	return rows, nil
}

// Signed calls each for every signed record, and stops at its first error.
func (f *File) Signed(ctx context.Context, each func(store.Signed) error) error {
	return f.db.EachSigned(ctx, each)
}

// Close closes the file.
func (f *File) Close() error { return f.db.Conn.Close() }

// Damaged reports whether err shows that a file is damaged or is not a store. It returns
// false for ErrNeedsImport, and for errors of the disk, of permissions and of free space.
func Damaged(err error) bool { return dbfile.Damaged(err) }

// Unwritable reports whether err comes from a failing or full disk or from a file's
// permissions, and not from the file's contents.
func Unwritable(err error) bool { return dbfile.Unwritable(err) }

// HeaderSize is the length of the header at the start of an SQLite file.
const HeaderSize = dbfile.HeaderSize

// SizeInHeader returns the size of the database that has the header h, or 0 if h is not SQLite's.
func SizeInHeader(h [HeaderSize]byte) int64 { return dbfile.SizeInHeader(h) }
