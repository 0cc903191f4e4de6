package safefile

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Errors of Read. Their text follows the file's name.
var (
	ErrNotRegular = errors.New("is not a regular file")
	ErrTooLarge   = errors.New("is over")
)

// Read reads a regular file of at most limit bytes. It follows symbolic links.
func Read(path string, limit int64) ([]byte, error) {
	if fi, err := os.Stat(path); err != nil {
		return nil, err
	} else if !fi.Mode().IsRegular() { // opening a pipe would block
		return nil, fmt.Errorf("%s %w", path, ErrNotRegular)
	}
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, limit)
}

// ReadAll reads the rest of f, which must not exceed limit bytes.
func ReadAll(f *os.File, limit int64) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s %w %d bytes", f.Name(), ErrTooLarge, limit)
	}
	return b, err
}
