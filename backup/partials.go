package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DrillPrefix returns the name prefix of a relay's temporary drill directories. It
// includes part of the key, because relays may share a backup folder.
func DrillPrefix(key wire.PublicKey) string { return fmt.Sprintf(".drill-%x-", key[:4]) }

// SweepPartials cleans up after interrupted backups and drills. The caller must hold
// the store's lock, and no backup or drill may be running. It removes only regular
// files and drill directories that have this relay's temporary names and owner, and
// never follows a symbolic link.
func (f *Folder) SweepPartials() error {
	st, err := os.Lstat(f.Dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !st.IsDir() {
		return nil // prepare says so when somebody wants to write there
	}
	if err != nil {
		return fmt.Errorf("clean up the backup folder: %w", err)
	}
	entries, err := os.ReadDir(f.Dir)
	if err != nil {
		return fmt.Errorf("clean up the backup folder: %w", err)
	}
	// A receipt decides what becomes of its backup, so receipts come first.
	var errs []error
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), manifestSuffix+f.partialSuffix()); ok && f.isPartial(e.Name()) {
			errs = append(errs, f.sweepBackup(filepath.Join(f.Dir, name)))
		}
	}
	errs = append(errs, f.sweepMarkedBackup())
	decrypted := regexp.MustCompile(`^` + regexp.QuoteMeta(decryptedPrefix(f.Key)) + `\d+\.partial$`)
	for _, e := range entries {
		path := filepath.Join(f.Dir, e.Name())
		scratch := decrypted.MatchString(e.Name())
		switch {
		case scratch && isLocked(path):
			continue
		case scratch || f.isPartial(e.Name()):
			errs = append(errs, f.removeOwnFile(path))
		case strings.HasPrefix(e.Name(), DrillPrefix(f.Key)):
			if st, err := os.Lstat(path); err == nil && st.IsDir() && f.ownsFile(path, st) {
				f.logger().Info("removing the scratch folder of an interrupted drill", "folder", path)
				errs = append(errs, os.RemoveAll(path)) // which follows no link
			}
		}
	}
	return errors.Join(append(errs, safefile.Sync(f.Dir))...)
}

// sweepBackup settles what a crash left of the backup to path. Where the backup has
// its name already its receipt gets it too; see Create.
func (f *Folder) sweepBackup(path string) error {
	receipt := path + manifestSuffix
	aside := receipt + f.partialSuffix()
	if st, err := os.Lstat(aside); err == nil && st.Mode().IsRegular() && f.ownsFile(aside, st) {
		b, err := readSmall(aside, maxManifestBytes)
		if err != nil {
			return err
		}
		r, err := parseManifest(b)
		backup, statErr := os.Lstat(path)
		if err == nil && statErr == nil && backup.Mode().IsRegular() && backup.Size() == r.Bytes && r.key == f.Key && filepath.Base(r.File) == filepath.Base(path) {
			f.logger().Info("an interrupted backup is complete; keeping it", "file", path)
			if _, err := renameNoReplace(aside, receipt, f.removeFile); err != nil && !errors.Is(err, ErrExists) {
				return err
			}
		}
	}
	return errors.Join(f.removeOwnFile(path+f.partialSuffix()), f.removeOwnFile(aside))
}

// removeOwnFile removes a plain file of ours, when it is there.
func (f *Folder) removeOwnFile(path string) error {
	st, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !st.Mode().IsRegular() || !f.ownsFile(path, st) {
		return err
	}
	f.logger().Info("removing an unfinished file", "file", path, "bytes", st.Size())
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// isLocked reports whether a process has the decrypted copy at path: to verify a
// backup takes no lock of the store.
func isLocked(path string) bool {
	f, _, err := openRegular(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(lockFile(f), unix.EWOULDBLOCK)
}
