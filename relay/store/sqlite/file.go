package sqlite

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"os"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// A File is a store at rest: one finished file that nobody writes to, such as a
// backup. It is opened for reading only and leaves nothing beside it. Not safe
// for concurrent use.
type File struct {
	path    string
	scratch string
	c       *conn
	info    store.Info
}

// OpenFile opens the store file at path. It refuses, and names, what is none:
// ErrNotAStore for another program's database, an empty file or a copy that was
// abandoned, ErrNewerSchema, and a file that has a write-ahead log beside it,
// which is a live store or a part of one.
func OpenFile(path string) (*File, error) { return OpenFileWithScratch(path, "") }

// OpenFileWithScratch is like [OpenFile], but prefers the folder scratch to the file's
// own for large sorts.
func OpenFileWithScratch(path, scratch string) (_ *File, err error) {
	st, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	for _, suffix := range []string{"-wal", "-journal"} {
		if log, err := os.Lstat(path + suffix); err == nil && log.Size() > 0 {
			return nil, fmt.Errorf("%s: %w: it belongs to a live store whose newest changes are in %s; back up that store with agentmbx relay backup instead",
				path, ErrNotAtRest, path+suffix)
		}
	}
	if st.Size() == 0 {
		return nil, fmt.Errorf("%s: %w: the file is empty", path, ErrNotAStore)
	}
	if err := refuseCut(path, st.Size()); err != nil {
		return nil, err
	}
	c, err := openImmutable(path, scratch)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(plain(err, path), c.Close())
		}
	}()
	f := &File{path: path, scratch: scratch, c: c}
	cookie, err := readPragma(reader{Conn: c}, "schema_version")
	if err != nil {
		return nil, err
	}
	id, err := readPragma(reader{Conn: c}, "application_id")
	if err != nil {
		return nil, err
	}
	meta, err := c.Exists("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'meta'") // a view could run any query
	if err != nil {
		return nil, err
	}
	if cookie == 0 || id != applicationID || !meta {
		return nil, fmt.Errorf("%w: it is empty or another program's database", ErrNotAStore)
	}
	if f.info, err = (reader{Conn: c}).Info(); err != nil {
		return nil, err
	}
	if err := refuseNewer(f.info.Schema); err != nil {
		return nil, err
	}
	if f.info.Schema < 1 {
		return nil, fmt.Errorf("%w: it has no schema version", ErrNotAStore)
	}
	if err := checkTables(c, f.info.Schema); err != nil {
		return nil, err
	}
	if f.info.Schema < len(migrations) {
		c.Schema = f.info.Schema
	}
	return f, nil
}

// openImmutable opens a file that nothing writes to. It takes no lock and creates no files.
func openImmutable(path string, scratch ...string) (*conn, error) {
	addr, err := address(path, "ro", filePragmas())
	if err != nil {
		return nil, err
	}
	return openAddress(addr+"&immutable=1"+scratchOption(scratch...), path)
}

// scratchOption is the part of an address that prefers dirs for temporary files.
func scratchOption(dirs ...string) string {
	return "&" + url.Values{sqliteos.ScratchParameter: dirs}.Encode()
}

// filePragmas are for a file that may be damaged or made to harm: pages are looked
// over before they are used, and what has to be sorted goes to disk. Each sort of a query
// takes as much memory as the cache.
func filePragmas() []string {
	return []string{"query_only(on)", "trusted_schema(off)", "cell_size_check(on)", "temp_store(file)", "cache_size(-4096)"}
}

// refuseCut is like refuseFormat, but also refuses a file that is shorter than its header says.
func refuseCut(path string, size int64) error {
	h, err := refuseFormat(path)
	if err != nil {
		return err
	}
	page := int64(binary.BigEndian.Uint16(h[16:]))
	if page == 1 {
		page = 1 << 16
	}
	if want := page * int64(binary.BigEndian.Uint32(h[28:])); size < want {
		return fmt.Errorf("%s: %w: it is truncated to %d of %d bytes", path, ErrNotAStore, size, want)
	}
	return nil
}

// Info is what the file knows of itself.
func (f *File) Info() store.Info { return f.info }

// View runs fn over the file's content. A file of an older schema has no tables
// for what came later: fn must ask only for what Info().Schema has.
func (f *File) View(fn func(store.Reader) error) error {
	f.c.Failed = nil
	return plain(fn(reader{Conn: f.c}), f.path)
}

// Check is Store.Check for a file at rest.
func (f *File) Check(ctx context.Context) error {
	f.c.Failed = nil
	return f.explain(f.c.During(ctx, func() error { return check(f.c, f.info.Schema) }))
}

// explain adds the cause to an error that kept a check from finishing.
func (f *File) explain(err error) error {
	if Damaged(err) || sqlitefile.Code(err) == 0 {
		return err
	}
	return plain(err, f.path)
}

// CheckWhile is like [File.Check], but uses two cores and calls fn meanwhile. fn may use
// f and may remove the file. The context passed to fn is cancelled if the check fails.
func (f *File) CheckWhile(ctx context.Context, fn func(context.Context)) (err error) {
	var conns [2]*conn
	for i := range conns {
		if conns[i], err = openImmutable(f.path, f.scratch); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, conns[i].Close()) }()
	}
	ctx, cancel := context.WithCancel(ctx)
	wait := background(func() error {
		err := checkParallel(ctx, conns[0], conns[1], f.info.Schema)
		if err != nil {
			cancel()
		}
		return err
	})
	defer func() { cancel(); _ = wait() }() // if fn panics
	fn(ctx)
	return f.explain(wait())
}

// Rows counts the rows of every table.
func (f *File) Rows() (map[string]int64, error) {
	names, err := tables.Collect(f.c, tables.TextOf, "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%'")
	if err != nil {
		return nil, plain(err, f.path)
	}
	rows := map[string]int64{}
	for _, t := range names {
		if rows[t], err = f.c.Int(`SELECT count(*) FROM "` + t + `"`); err != nil {
			return nil, plain(err, f.path)
		}
	}
	return rows, nil
}

// Close lets the file go.
func (f *File) Close() error { return f.c.Close() }
