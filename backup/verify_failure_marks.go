package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A manifest says that a backup was good when it was taken. A later failure is recorded
// beside it as FILE.failed, which needs neither a running relay nor a readable store.
// If the backup folder cannot be written to, that file goes into the store's folder.
const failedSuffix = ".failed"

// Failure records that a backup failed a verification.
type Failure struct {
	SHA256 string    `json:"sha256"` // from the manifest; the record applies only to that backup
	At     time.Time `json:"at"`
	Fault  string    `json:"fault"`
}

// Record stores the result of Verify, so that List shows it. A good report clears an
// earlier failure. A verification that did not finish, or of a file without a manifest,
// records nothing.
func (f *Folder) Record(r Report, verifyErr error) error {
	if verifyErr != nil && !errors.Is(verifyErr, ErrEncrypted) {
		return nil
	}
	fault := r.Damage()
	if !r.Good && fault == "" {
		return nil
	}
	path := f.originalPath(r.File)
	if r.Good {
		return f.clearFailure(path)
	}
	m, err := ReadManifest(path)
	st, statErr := os.Lstat(path)
	if err != nil || statErr != nil || !st.Mode().IsRegular() || filepath.Base(m.File) != filepath.Base(path) {
		return nil // List does not count it anyway
	}
	return f.RecordFailure(path, Failure{m.SHA256, f.now().UTC(), fault})
}

// RecordVerification is like [Folder.Record], and sets r.MarkCleared.
func (f *Folder) RecordVerification(r *Report, verifyErr error) error {
	marked := false
	if r.Good && r.Receipt != nil {
		_, marked = f.readFailure(f.originalPath(r.File), r.Receipt.SHA256)
	}
	err := f.Record(*r, verifyErr)
	r.MarkCleared = marked && err == nil
	return err
}

// originalPath returns the name that the file at path has in a backup folder of the store,
// which it may have been reached from by a hard link or a second mount. It returns path
// for any other file.
func (f *Folder) originalPath(path string) string {
	st, err := os.Lstat(path)
	if err != nil {
		return path
	}
	linked := safefile.Links(st) > 1
	if !linked && unix.Access(filepath.Dir(path), unix.W_OK) == nil {
		return path // this also avoids touching a backup folder that hangs
	}
	for _, dir := range f.backupDirs() {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if linked && !numberedName().MatchString(e.Name()) {
				continue
			}
			if other, err := e.Info(); err == nil && os.SameFile(st, other) {
				return filepath.Join(dir, e.Name())
			}
		}
	}
	return path
}

// backupDirs lists Dir and the folders that the store remembers: a command may not have
// the settings of the relay.
func (f *Folder) backupDirs() []string {
	return slices.AppendSeq([]string{f.Dir}, maps.Keys(f.knownFolders()))
}

// failureFiles lists where a failure of the backup at path may be recorded.
func (f *Folder) failureFiles(path string) []string {
	files := []string{path + failedSuffix}
	if f.StoreDir != "" && slices.Contains(f.backupDirs(), filepath.Dir(path)) {
		files = append(files, filepath.Join(f.StoreDir, filepath.Base(path)+failedSuffix))
	}
	return files
}

// RecordFailure marks the backup at path as failed.
func (f *Folder) RecordFailure(path string, failure Failure) error {
	b, err := json.Marshal(failure)
	if err != nil {
		return err
	}
	for _, name := range f.failureFiles(path) {
		var file *os.File
		if file, err = safefile.OpenOwned(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o600); err == nil {
			_, _ = file.Write(append(b, '\n')) // on a full disk the empty file is the record
			_ = errors.Join(file.Sync(), file.Close())
			return safefile.Sync(filepath.Dir(name))
		}
	}
	return fmt.Errorf("record that %s failed: %w; it may still be listed as verified", filepath.Base(path), err)
}

func (f *Folder) clearFailure(path string) error {
	for _, name := range f.failureFiles(path) {
		if _, err := os.Lstat(name); err != nil { // on read-only media even removing nothing fails
			continue
		}
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("clear the earlier failure of %s: %w; it is still listed as failed", filepath.Base(path), err)
		}
		if err := safefile.Sync(filepath.Dir(name)); err != nil {
			return err
		}
	}
	return nil
}

// readFailure returns the recorded failure of the backup at path, whose manifest has sum.
func (f *Folder) readFailure(path, sum string) (Failure, bool) {
	for _, name := range f.failureFiles(path) {
		st, err := os.Lstat(name)
		if err != nil {
			continue
		}
		var failure Failure
		if b, err := fileio.ReadSmall(name, maxManifestBytes); err != nil || json.Unmarshal(b, &failure) != nil || failure.At.IsZero() {
			return Failure{sum, st.ModTime().UTC(), "run agentmbx relay verify FILE for details"}, true
		}
		if failure.SHA256 == sum {
			return failure, true
		}
	}
	return Failure{}, false
}
