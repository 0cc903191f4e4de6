package tsimport

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// checkFreeSpace checks in advance that there is disk space for the new store and, if one
// is needed, for a copy of the source.
func (o *Job) checkFreeSpace() error {
	st, err := os.Stat(o.File)
	if err != nil {
		return err
	}
	need := st.Size() + st.Size()/4
	logs, err := o.logSuffixes()
	if err != nil {
		return err
	}
	for _, suffix := range logs {
		if st, err := os.Stat(o.realPath + suffix); err == nil {
			need += need + st.Size()
		}
	}
	free, size, err := o.Free(o.Dir)
	if err != nil {
		return nil // a full disk will fail the writes instead
	}
	need += store.LeastFree(size)
	if free < need {
		return fmt.Errorf("%s: %w: %d bytes are free, the import needs about %d", o.Dir, store.ErrFull, free, need)
	}
	return nil
}

// Open checks the free space in Dir and opens the source. If the source has a WAL or a
// journal, Open copies both to the new folder scratch, because opening them writes to them.
func (o *Job) Open(scratch string) (err error) {
	o.realPath = o.File
	if path, err := filepath.EvalSymlinks(o.File); err == nil { // the next steps report a bad path
		o.realPath = path
	}
	if err := tables.InOrder(o.checkFreeSpace, o.checkNotInUse); err != nil {
		return err
	}
	if o.sourceInfo, err = os.Stat(o.realPath); err != nil {
		return err
	}
	logs, err := o.logSuffixes()
	if err != nil {
		return err
	}
	path := o.realPath
	if len(logs) > 0 {
		o.Progress("copying", 0, 1)
		o.scratch = scratch
		if path, err = copySource(o.realPath, scratch, logs); err != nil {
			return errors.Join(err, os.RemoveAll(o.scratch))
		}
		o.Step("source copied")
	}
	if o.source, err = openSource(path, o.File); err != nil {
		return errors.Join(err, os.RemoveAll(o.scratch))
	}
	return nil
}

// Close closes the source and removes its copy, if there is one.
func (o *Job) Close() error { return errors.Join(o.source.conn.Close(), os.RemoveAll(o.scratch)) }

// logSuffixes returns the suffixes of the source's WAL and journal, if they are not empty.
func (o *Job) logSuffixes() (list []string, err error) {
	for _, suffix := range []string{"-wal", "-journal"} {
		st, err := os.Lstat(o.realPath + suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if !st.Mode().IsRegular() {
			return nil, fmt.Errorf("%s: %w: it is not a regular file", o.realPath+suffix, store.ErrNotImportable)
		}
		if st.Size() > 0 {
			list = append(list, suffix)
		}
	}
	return list, nil
}

// copySource copies a database with its WAL or journal into dir, and recovers the copy into
// a single file.
func copySource(file, dir string, logs []string) (path string, err error) {
	if err := safefile.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	path = filepath.Join(dir, "relay.db")
	for _, suffix := range append([]string{""}, logs...) {
		if err := dbfile.CopyFile(file+suffix, path+suffix); err != nil {
			return "", err
		}
	}
	c, err := dbfile.Open(path, "rw", []string{"trusted_schema(off)", "synchronous(off)", "locking_mode(exclusive)"})
	if err != nil {
		return "", translateSourceError(file, err)
	}
	err = c.Drain("PRAGMA journal_mode = delete")
	return path, errors.Join(translateSourceError(file, err), c.Close())
}

// checkNotInUse rejects a source that another process has open. In WAL mode SQLite holds a
// shared lock on the database for as long as it is open.
func (o *Job) checkNotInUse() error {
	st, err := os.Stat(o.File)
	if err != nil {
		return err
	}
	if !st.Mode().IsRegular() {
		return fmt.Errorf("%s: %w: it is not a regular file", o.File, store.ErrNotImportable)
	}
	f, err := os.Open(o.File)
	if err != nil {
		return err
	}
	defer f.Close()
	const sharedFirst, sharedSize = 0x40000002, 510 // the byte range of SQLite's shared lock
	lock := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart, Start: sharedFirst, Len: sharedSize}
	if err := unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock); err != nil || lock.Type == unix.F_UNLCK {
		return nil // if locks are unsupported, rely on the heartbeat check
	}
	return fmt.Errorf("%s: %w: process %d has it open; stop that relay first", o.File, store.ErrInUse, lock.Pid)
}

// checkUnchanged rejects the source if a relay opened or changed it during the import.
func (o *Job) checkUnchanged() error {
	if err := o.checkNotInUse(); err != nil {
		return fmt.Errorf("recheck the source: %w", err)
	}
	now, err := os.Stat(o.realPath)
	if err != nil {
		return err
	}
	if !os.SameFile(now, o.sourceInfo) || now.Size() != o.sourceInfo.Size() || !now.ModTime().Equal(o.sourceInfo.ModTime()) {
		return fmt.Errorf("%s: %w: it changed during the import; stop that relay first", o.File, store.ErrInUse)
	}
	return nil
}
