package hostdb

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Removing mail takes disk space before it frees any, because SQLite must checkpoint the WAL and then
// write to it. The reserve is a file that holds this space. Its content has no meaning.

// ReserveFile is the name of the reserve in the home.
const ReserveFile = "prune.reserve"

// Sizes in bytes.
const (
	// A smaller database has almost no mail, and gets no reserve. A new one takes 250 KiB.
	minReservedDB = 320 << 10

	minReserve = 256 << 10
	maxReserve = 8 << 20 // twice what SQLite lets the WAL reach before a checkpoint

	// With less free space than lowSpace, the WAL is kept small, so that the reserve can cover its checkpoint.
	lowSpace = 2 * maxReserve
)

// reserveSize returns the reserve for a database of dbSize bytes. It takes at most a quarter of the available space.
func reserveSize(dbSize, available int64) int64 {
	size := int64(maxReserve)
	for size >= minReserve {
		if size < 2*dbSize && size <= available/4 {
			return size
		}
		size /= 2
	}
	return 0
}

// KeepReserve makes later writes maintain the reserve. If one cannot, it calls warn and
// proceeds, and no other tries again. Call it before the first write.
func (d *DB) KeepReserve(warn func(error)) { d.warnOfReserve = warn }

// prepareSpace runs before a write, and requires d.writing and an open writer.
func (d *DB) prepareSpace() {
	if d.warnOfReserve == nil {
		return
	}
	// A write also reports SQLite's errors, which are not about the reserve.
	if err := d.adaptToSpace(); err != nil && sqlitefile.Code(err) == 0 {
		d.warnOfReserve(err)
		d.warnOfReserve = nil
	}
}

func (d *DB) adaptToSpace() error {
	free, err := safefile.Free(d.home)
	if err != nil {
		return err
	}
	if err := d.setSmallWAL(free < lowSpace); err != nil {
		return err
	}
	have, err := fileSize(filepath.Join(d.home, ReserveFile))
	if err != nil || have >= maxReserve {
		return err
	}
	size, err := Size(d.writer.newTx(d.now()))
	if err != nil || size < minReservedDB {
		return err
	}
	if want := reserveSize(size, have+free); want > have {
		return writeReserve(d.home, want)
	}
	return nil
}

// Size returns the size of the database in bytes. A write loads it first, to maintain the reserve.
func Size(t *Tx) (int64, error) {
	return t.Value[int64]("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")
}

func (d *DB) setSmallWAL(small bool) error {
	if small == d.writer.hasSmallWAL {
		return nil
	}
	pages, bytes := 1000, sqlitefile.WALSizeLimit // 1000 is SQLite's default
	if small {
		pages, bytes = 32, minReserve/2
	}
	script := fmt.Sprintf("PRAGMA wal_autocheckpoint = %d; PRAGMA journal_size_limit = %d", pages, bytes)
	if _, err := d.writer.raw.ExecContext(context.Background(), script); err != nil {
		return err
	}
	d.writer.hasSmallWAL = small
	return nil
}

// ReleaseReserve removes the reserve, and returns its size.
func ReleaseReserve(home string) (int64, error) {
	path := filepath.Join(home, ReserveFile)
	size, err := fileSize(path)
	if err != nil {
		return 0, err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	return size, nil
}

// RestoreReserve makes a reserve of size bytes, or of as many as fit. If leaveSome is set, it leaves
// free space for the WAL of a few messages, unless the next Prune would then lack space.
func RestoreReserve(home string, size int64, leaveSome bool) error {
	const (
		forMail       = 1 << 20
		enoughToPrune = 1 << 20
		forFileSystem = 64 << 10 // for its own records
	)
	if leaveSome {
		free, err := safefile.Free(home)
		if err != nil {
			return err
		}
		size = min(size, max(free-forMail, enoughToPrune))
	}
	if err := writeReserve(home, size); !sqlitefile.IsFull(err) {
		return err
	}
	free, err := safefile.Free(home)
	if err != nil {
		return err
	}
	return writeReserve(home, min(size, free-min(forFileSystem, free/2)))
}

// writeReserve replaces the reserve. It does not sync the file, because a later write replaces one that is lost.
func writeReserve(home string, size int64) error {
	if _, err := ReleaseReserve(home); err != nil {
		return err
	}
	f, err := safefile.OpenOwned(filepath.Join(home, ReserveFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) { // another process is writing it
		return nil
	}
	if err != nil {
		return err
	}
	if err = homefile.Touch(f.Name()); err == nil { // lets the other user of a shared home read it
		_, err = io.CopyN(f, rand.Reader, size) // a file system that compresses would store zeros in no space
	}
	if err = errors.Join(err, f.Close()); err != nil {
		_, errRelease := ReleaseReserve(home) // under a quota, the part has taken all that was left
		return errors.Join(err, errRelease)
	}
	return nil
}

// fileSize returns 0 for a missing file.
func fileSize(path string) (int64, error) {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// SpaceAdvice is the next step when the disk of home is full or nearly so.
func SpaceAdvice(home string) string {
	size, errDB := fileSize(filepath.Join(home, FileName))
	wal, errWAL := fileSize(filepath.Join(home, FileName+"-wal"))
	mail := "remove old mail"
	if errDB == nil && errWAL == nil {
		mail += " from " + FileName + " (" + display.Size(size+wal) + ")"
	}
	return mail + " with agentmbx prune --older-than 90d, or free up space on the disk that holds " + home
}

// fullError is the error of a write that did not fit on the disk.
type fullError struct {
	home  string
	cause error
}

func (e fullError) Error() string {
	return FileName + ": the disk is full, nothing was stored: " + SpaceAdvice(e.home)
}

func (e fullError) Unwrap() error { return e.cause }
