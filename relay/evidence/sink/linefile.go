package sink

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// lineFile is an append-only file in which each line is stored completely or not at all.
type lineFile struct {
	path    string
	maxSize int64 // the size in bytes at which the file is rotated
	// onLine is called for each line when the file is opened. It reports whether this
	// program may have written the line.
	onLine func(line []byte, complete bool) (recognised bool)

	f     *os.File
	size  int64 // the length of the complete, synced lines
	dirty bool  // the file may have bytes beyond size
}

// open opens or creates the file. It drops lines that a crash left incomplete, which were
// never acknowledged. It rejects a non-empty file in which onLine recognises no line.
func (l *lineFile) open() error {
	f, err := safefile.OpenFile(l.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	var at, end, sum int64 // end is the offset after the last complete line; sum is the total size of complete lines
	recognised := false
	err = eachLine(f, func(line []byte, complete bool) {
		at += int64(len(line))
		recognised = l.onLine(line, complete) || recognised
		if complete {
			end, sum = at, sum+int64(len(line))
		}
	})
	switch {
	case err != nil:
		return errors.Join(err, f.Close())
	case at > 0 && !recognised:
		err = fmt.Errorf("%s is another program's file: choose another path", l.path)
	case sum < end: // an incomplete line precedes a complete one
		if err = l.dropTornLines(f); err == nil {
			_ = f.Close()
			return l.open()
		}
	default:
		err = errors.Join(l.rewriteInPlace(f, end), safefile.Sync(filepath.Dir(l.path)))
	}
	if err != nil { // keep any old file open, so that the next call tries again
		return errors.Join(err, f.Close())
	}
	if l.f != nil {
		_ = l.f.Close() // everything written to it is already synced
	}
	l.f, l.size, l.dirty = f, end, true
	return l.truncateUnsynced()
}

// rewriteInPlace writes the first n bytes of f over themselves and syncs them. After a failed
// sync, lines can be read although they are not on disk, and a later sync skips them.
func (l *lineFile) rewriteInPlace(f *os.File, n int64) error {
	to, err := safefile.OpenFile(l.path, os.O_WRONLY, 0) // f only appends
	if err != nil {
		return err
	}
	opened, err1 := f.Stat()
	onDisk, err2 := to.Stat()
	if err = errors.Join(err1, err2); err == nil && os.SameFile(opened, onDisk) {
		_, err = io.Copy(to, io.NewSectionReader(f, 0, n))
	}
	return errors.Join(err, to.Sync(), to.Close())
}

// dropTornLines replaces the file with one that has only the complete lines of f.
func (l *lineFile) dropTornLines(f *os.File) error {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	partial := l.path + ".partial"
	to, err := safefile.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(to)
	err = eachLine(f, func(line []byte, complete bool) {
		if complete {
			_, _ = w.Write(line) // Flush reports any error
		}
	})
	if err = errors.Join(err, w.Flush(), to.Sync(), to.Close()); err == nil {
		err = os.Rename(partial, l.path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(partial))
	}
	return nil
}

// eachLine calls read for each line. A line is complete if it ends in a newline and has no
// NUL bytes, which appear where a block never reached the disk.
func eachLine(r io.Reader, read func(line []byte, complete bool)) error {
	lines := bufio.NewReaderSize(r, 1<<20)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return err
		}
		if len(line) > 0 {
			read(line, err == nil && bytes.IndexByte(line, 0) < 0)
		}
		if err == io.EOF {
			return nil
		}
	}
}

// appendLines writes and syncs lines. On error it removes them from the file again.
func (l *lineFile) appendLines(lines []byte) error {
	if err := l.ensureCurrent(); err != nil {
		return err
	}
	if l.size > 0 && l.size+int64(len(lines)) > l.maxSize {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	// A failed sync may have dropped bytes without a later sync reporting it, so the lines
	// are truncated and written again. The file is in append mode because writing at the
	// remembered offset would leave a gap of zeros if another program had just emptied it.
	l.dirty = true
	_, err := l.f.Write(lines)
	if err == nil {
		err = l.f.Sync()
	}
	if err != nil {
		return errors.Join(err, l.truncateUnsynced())
	}
	l.size, l.dirty = l.size+int64(len(lines)), false
	return nil
}

// truncateUnsynced removes any bytes that are not known to be synced.
func (l *lineFile) truncateUnsynced() error {
	if !l.dirty {
		return nil
	}
	if err := l.f.Truncate(l.size); err != nil {
		return err
	}
	if err := l.f.Sync(); err != nil {
		return err
	}
	l.dirty = false
	return nil
}

// ensureCurrent reopens the file if another program has moved, truncated or appended to it.
// Otherwise it removes unsynced bytes.
func (l *lineFile) ensureCurrent() error {
	if l.f == nil {
		return os.ErrClosed
	}
	opened, err := l.f.Stat()
	if err != nil {
		return err
	}
	onDisk, err := os.Stat(l.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	moved := err != nil || !os.SameFile(opened, onDisk)
	truncated := opened.Size() < l.size
	appendedTo := opened.Size() > l.size && !l.dirty
	if moved || truncated || appendedTo {
		return l.open()
	}
	return l.truncateUnsynced()
}

// rotatedFiles returns the paths of the rotated files, oldest first.
func (l *lineFile) rotatedFiles() (paths []string, err error) {
	dir, name := filepath.Split(l.path)
	entries, err := os.ReadDir(filepath.Clean(dir + "."))
	ext := filepath.Ext(name)
	for _, e := range entries {
		number, hasPrefix := strings.CutPrefix(e.Name(), strings.TrimSuffix(name, ext)+".")
		number, hasExt := strings.CutSuffix(number, ext)
		if _, err := strconv.ParseUint(number, 10, 32); hasPrefix && hasExt && err == nil && len(number) == 6 {
			paths = append(paths, dir+e.Name())
		}
	}
	return paths, err
}

// rotate renames the file to the next number and starts a new one. After a crash in
// between, open creates the missing file.
func (l *lineFile) rotate() error {
	rotated, err := l.rotatedFiles()
	if err != nil {
		return err
	}
	ext := filepath.Ext(l.path)
	stem, next := strings.TrimSuffix(l.path, ext)+".", 1
	if len(rotated) > 0 {
		last := strings.TrimSuffix(strings.TrimPrefix(rotated[len(rotated)-1], stem), ext)
		if next, err = strconv.Atoi(last); err != nil {
			return err
		}
		next++
	}
	if next > 999_999 {
		return fmt.Errorf("cannot rotate the file: %s999999%s has the highest possible number; move the numbered files to another folder", stem, ext)
	}
	if err := os.Rename(l.path, fmt.Sprintf("%s%06d%s", stem, next, ext)); err != nil {
		return err
	}
	return l.ensureCurrent()
}

func (l *lineFile) close() error {
	if l.f == nil {
		return nil
	}
	err := l.f.Close()
	l.f = nil
	return err
}
