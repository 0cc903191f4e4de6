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
		return nil // prepareDir reports this when a backup is taken
	}
	if err != nil {
		return fmt.Errorf("clean up the backup folder: %w", err)
	}
	entries, err := os.ReadDir(f.Dir)
	if err != nil {
		return fmt.Errorf("clean up the backup folder: %w", err)
	}
	// Handle manifests first, because a manifest decides whether its backup is kept.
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
				errs = append(errs, os.RemoveAll(path)) // RemoveAll does not follow links
			}
		}
	}
	return errors.Join(append(errs, safefile.Sync(f.Dir))...)
}

// sweepBackup cleans up after a crashed backup to path. If the backup already has its final
// name, its manifest is renamed too; see [Folder.Create].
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

// removeOwnFile removes path if it is a regular file that this process could have created.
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

// isLocked reports whether a process is using the decrypted copy at path. A verification
// may be running, because it does not take the store's lock.
func isLocked(path string) bool {
	f, _, err := openRegular(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(lockFile(f), unix.EWOULDBLOCK)
}
