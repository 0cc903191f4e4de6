package hostdb

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// ErrReplaced is returned by every transaction once host.db or its WAL is no longer the file that was opened.
var ErrReplaced = errors.New("host.db or host.db-wal was moved, deleted or replaced while it was open: " +
	"stop the daemon and all workers before you restore it; see docs/hosts/recover.md")

// openFile identifies a file that SQLite has open.
type openFile struct {
	path string
	info fs.FileInfo
}

// recordFiles stores the identity of the files at paths. SQLite must have them open already,
// because opening a file on an overlay file system can change its identity.
func (d *DB) recordFiles(paths ...string) error {
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		d.files = append(d.files, openFile{path, info})
	}
	return nil
}

// CheckFiles returns ErrReplaced unless the paths still lead to the open files. Otherwise a write
// would succeed, and the daemon would confirm mail that no other process can ever read.
func (d *DB) CheckFiles() error {
	for _, f := range d.files {
		now, err := os.Stat(f.path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("check the open files: %w", err)
		}
		if err != nil || !os.SameFile(now, f.info) {
			return ErrReplaced
		}
	}
	return nil
}
