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

	"github.com/agentmbx/agentmbx/relay/safefile"
)

// lineFile is a file of lines of which each is there whole or not at all.
type lineFile struct {
	path    string
	maxSize int64 // bytes; a longer one is put aside
	// onLine gets each line when the file is opened, and says whether it may be one of ours.
	onLine func(line []byte, complete bool) (recognised bool)

	f     *os.File
	size  int64 // of the lines that are whole and on the disk
	dirty bool  // there may be more than those in the file
}

// open takes the file up where it was left, and makes one that is missing. What a crash
// left of lines is dropped: nobody was told that they are there. A file that has
// something in it, but no line of ours, is refused.
func (l *lineFile) open() error {
	f, err := os.OpenFile(l.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	var at, end, sum int64 // end is that of the last whole line, sum the size of all whole ones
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
	case sum < end: // there are torn lines before the end, too
		if err = l.dropTornLines(f); err == nil {
			_ = f.Close()
			return l.open()
		}
	default:
		err = errors.Join(l.rewriteInPlace(f, end), safefile.Sync(filepath.Dir(l.path)))
	}
	if err != nil { // the old file, if there is one, stays open: the next call comes here again
		return errors.Join(err, f.Close())
	}
	if l.f != nil {
		_ = l.f.Close() // all that was written to it is on the disk
	}
	l.f, l.size, l.dirty = f, end, true
	return l.truncateUnsynced()
}

// rewriteInPlace writes the first n bytes of f over themselves and syncs them. After a failed
// sync, lines can be read although they are not on disk, and a later sync skips them.
func (l *lineFile) rewriteInPlace(f *os.File, n int64) error {
	to, err := os.OpenFile(l.path, os.O_WRONLY, 0) // f only appends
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

// dropTornLines puts a file with the whole lines of f in its place.
func (l *lineFile) dropTornLines(f *os.File) error {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	partial := l.path + ".partial"
	to, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(to)
	err = eachLine(f, func(line []byte, complete bool) {
		if complete {
			_, _ = w.Write(line) // Flush tells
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

// eachLine reads lines. One is whole when it has its end, and no zeros: those stand where
// a block never came to the disk.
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

// appendLines writes lines and has them on the disk, or leaves the file without them.
func (l *lineFile) appendLines(lines []byte) error {
	if err := l.ensureCurrent(); err != nil {
		return err
	}
	if l.size > 0 && l.size+int64(len(lines)) > l.maxSize {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	// A sync that failed may have dropped bytes, and the next one would say nothing of it:
	// they are cut off and written anew. The file is open for appending: at the size that is
	// remembered lines would stand behind zeros when somebody has just emptied it.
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

// truncateUnsynced cuts off what is not known to be whole.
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

// ensureCurrent has the file at its place and whole. Somebody may have moved it away, emptied it
// or written to it.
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
	if err != nil || !os.SameFile(opened, onDisk) || opened.Size() < l.size || opened.Size() > l.size && !l.dirty {
		return l.open()
	}
	return l.truncateUnsynced()
}

// rotatedFiles lists the files that were put aside, the first one first.
func (l *lineFile) rotatedFiles() (paths []string, err error) {
	dir, name := filepath.Split(l.path)
	entries, err := os.ReadDir(filepath.Clean(dir + "."))
	ext := filepath.Ext(name)
	for _, e := range entries {
		number, recognised := strings.CutPrefix(e.Name(), strings.TrimSuffix(name, ext)+".")
		number, hasExt := strings.CutSuffix(number, ext)
		if _, err := strconv.ParseUint(number, 10, 32); recognised && hasExt && err == nil && len(number) == 6 {
			paths = append(paths, dir+e.Name())
		}
	}
	return paths, err
}

// rotate puts the file aside under the next number and begins a new one. A crash in
// between leaves none, which the next open makes.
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
