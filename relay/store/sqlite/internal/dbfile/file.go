package dbfile

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// File is an open store that nothing writes to.
type File struct {
	Path string
	Conn *tables.Conn
	Info store.Info
}

// Read runs fn, whose queries ctx cancels, and translates its error.
func (f *File) Read(ctx context.Context, fn func() error) error {
	f.Conn.Failed = nil
	return TranslateError(f.Conn.During(ctx, fn), f.Path)
}

// OpenFile opens a self-contained store file, such as a backup, as immutable. It refuses
// any other file. If scratch is not empty, large sorts prefer that folder.
func OpenFile(path, scratch string) (_ *File, err error) {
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
				path, store.ErrNotAtRest, path+suffix)
		}
	}
	if st.Size() == 0 {
		return nil, fmt.Errorf("%s: %w: the file is empty", path, store.ErrNotAStore)
	}
	if err := checkNotTruncated(path, st.Size()); err != nil {
		return nil, err
	}
	c, err := OpenImmutable(path, scratch)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(TranslateError(err, path), c.Close())
		}
	}()
	f := &File{Path: path, Conn: c}
	cookie, err := ReadPragma(tables.Reader{Conn: c}, "schema_version")
	if err != nil {
		return nil, err
	}
	id, err := ReadPragma(tables.Reader{Conn: c}, "application_id")
	if err != nil {
		return nil, err
	}
	meta, err := c.Exists("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'meta'") // a view could run any query
	if err != nil {
		return nil, err
	}
	if cookie == 0 || id != ApplicationID {
		return nil, fmt.Errorf("%w: it is empty or another program's database", store.ErrNotAStore)
	}
	if !meta {
		return nil, fmt.Errorf(`%w: missing table "meta": it is empty or another program's database`, store.ErrNotAStore)
	}
	if f.Info, err = (tables.Reader{Conn: c}).Info(); err != nil {
		return nil, err
	}
	if err := CheckSchema(f.Info.Schema); err != nil {
		return nil, err
	}
	if f.Info.Schema < 1 {
		return nil, fmt.Errorf("%w: it has no schema version", store.ErrNotAStore)
	}
	if err := checkSchemaObjects(c, f.Info.Schema); err != nil {
		return nil, err
	}
	if f.Info.Schema < len(Migrations) {
		c.Schema = f.Info.Schema
	}
	return f, nil
}

// ApplicationID, "MBXR", identifies a store in its SQLite header.
const ApplicationID = 0x4d425852

// CheckHeader rejects a file that is not a database or belongs to another program. It does
// not open the file for writing, which would switch it to WAL mode. It
// accepts a blank header without ApplicationID, because a new store's first commit may be
// only in the WAL. Migrate repeats the check through SQLite.
func CheckHeader(path string) error {
	_, err := readHeader(path)
	return err
}

// readHeader returns the header of a file that passes CheckHeader. It is zero for an empty file.
func readHeader(path string) (h [HeaderSize]byte, err error) {
	h, err = readSQLiteHeader(path)
	if err != nil || applicationID(h) == ApplicationID || isBlank(h) {
		return h, err
	}
	return h, cmp.Or(CheckNotTypeScript(path), fmt.Errorf("%s: %w", path, store.ErrOtherProgram))
}

// readSQLiteHeader is like readHeader, but accepts the database of any program.
func readSQLiteHeader(path string) (h [HeaderSize]byte, err error) {
	f, err := safefile.Open(path)
	if err != nil {
		return h, safefile.ExplainOwner(err)
	}
	defer f.Close()
	n, err := io.ReadFull(f, h[:])
	switch {
	case err == io.EOF: // an empty file is a store that was never initialised
		return h, nil
	case err != nil && err != io.ErrUnexpectedEOF:
		return h, err
	case n < len(h) || !hasMagic(h):
		return h, fmt.Errorf("%s: %w: not an SQLite database", path, store.ErrNotAStore)
	}
	return h, nil
}

// CheckFormat is like readHeader, but also refuses a file format that this SQLite does
// not know. SQLite would report such a file as read-only.
func CheckFormat(path string) (h [HeaderSize]byte, err error) {
	h, err = readHeader(path)
	if err != nil {
		return h, err
	}
	if h[18] > 2 || h[19] > 2 || h[47] > 4 { // write, read and schema format
		return h, fmt.Errorf("%s: %w: its header has an unknown file format", path, store.ErrDamaged)
	}
	return h, nil
}

// checkNotTruncated is like CheckFormat, but also refuses a file that is shorter than its header says.
func checkNotTruncated(path string, size int64) error {
	h, err := CheckFormat(path)
	if err != nil {
		return err
	}
	if want := SizeInHeader(h); size < want {
		return fmt.Errorf("%s: %w: it is truncated to %d of %d bytes", path, store.ErrNotAStore, size, want)
	}
	return nil
}

// SizeInHeader returns the size of the database that has the header h, or 0 if h is not SQLite's.
func SizeInHeader(h [HeaderSize]byte) int64 {
	if !hasMagic(h) {
		return 0
	}
	page := int64(binary.BigEndian.Uint16(h[16:]))
	if page == 1 {
		page = 1 << 16
	}
	return page * int64(binary.BigEndian.Uint32(h[28:]))
}

// HeaderSize is the length of the header at the start of an SQLite file.
const HeaderSize = 100

func hasMagic(h [HeaderSize]byte) bool { return string(h[:16]) == "SQLite format 3\x00" }

// ClearChecksum removes the checksum from a store that is about to change.
func ClearChecksum(c *tables.Conn) error {
	v, err := ReadPragma(tables.Reader{Conn: c}, "user_version")
	if err != nil || v == 0 {
		return err
	}
	return c.Run("PRAGMA user_version = 0")
}
