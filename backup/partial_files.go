package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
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
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("clean up the backup folder: %w", err)
	case !st.IsDir():
		return nil // prepareDir reports this when a backup is taken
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
	for _, e := range entries {
		errs = append(errs, f.sweepEntry(filepath.Join(f.Dir, e.Name())))
	}
	return errors.Join(append(errs, safefile.Sync(f.Dir))...)
}

// sweepEntry removes path if it is one of this relay's temporary files or folders.
func (f *Folder) sweepEntry(path string) error {
	name := filepath.Base(path)
	switch scratch := f.isDecryptedCopy(name); {
	case scratch && isLocked(path):
		return nil
	case scratch || f.isPartial(name):
		return f.removeOwnFile(path)
	case strings.HasPrefix(name, DrillPrefix(f.Key)):
		if st, err := os.Lstat(path); err == nil && st.IsDir() && f.ownsFile(path, st) {
			f.logger().Info("removing the scratch folder of an interrupted drill", "folder", path)
			return os.RemoveAll(path) // RemoveAll does not follow links
		}
	}
	return nil
}

var decryptedSuffix = lazyregexp.New(`^\d+\.partial$`)

func (f *Folder) isDecryptedCopy(name string) bool {
	suffix, ok := strings.CutPrefix(name, decryptedPrefix(f.Key))
	return ok && decryptedSuffix().MatchString(suffix)
}

// sweepBackup cleans up after a crashed backup to path. If the backup already has its final
// name, its manifest is renamed too; see [Folder.Create].
func (f *Folder) sweepBackup(path string) error {
	manifestPath := path + manifestSuffix
	aside := manifestPath + f.partialSuffix()
	if st, err := os.Lstat(aside); err == nil && st.Mode().IsRegular() && f.ownsFile(aside, st) {
		b, err := fileio.ReadSmall(aside, maxManifestBytes)
		if err != nil {
			return err
		}
		r, err := parseManifest(b)
		complete := false
		if err == nil {
			if complete, err = f.hasFinalName(r, path); err != nil {
				return err
			}
		}
		if complete {
			f.logger().Info("an interrupted backup is complete; keeping it", "file", path)
			if _, err := renameNoReplace(aside, manifestPath, f.removeFile); err != nil && !errors.Is(err, ErrExists) {
				return err
			}
		}
	}
	return errors.Join(f.removeOwnFile(aside), f.removeOwnFile(path+f.partialSuffix()))
}

// hasFinalName reports whether the file at path is this relay's interrupted backup, which m describes.
func (f *Folder) hasFinalName(m Manifest, path string) (bool, error) {
	st, err := os.Lstat(path)
	if err != nil || !st.Mode().IsRegular() || st.Size() != m.Bytes || m.key != f.Key || filepath.Base(m.File) != filepath.Base(path) {
		return false, nil
	}
	if _, err := os.Lstat(path + f.partialSuffix()); errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	// The backup still has its temporary name, so another relay may have taken the final one.
	sum, err := fileio.HashFile(context.Background(), path, io.Discard, func(int64, int64) {})
	return err == nil && sum.Hex() == m.SHA256, err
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
	f, _, err := fileio.OpenRegular(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(lockFile(f), unix.EWOULDBLOCK)
}

// SweepPartials scans only the backup folder. While a backup is written to a named file
// elsewhere, a marker file in that folder therefore holds the unfinished file's path, on
// one line.
const (
	pendingMarkerPrefix = ".making-"
	maxMarkerBytes      = 16 << 10
)

func (f *Folder) markerName() string { return pendingMarkerPrefix + shortKey(f.Key) }

// plainCopyPath returns the path of the temporary, unencrypted copy for an encrypted backup
// to a named file.
func (f *Folder) plainCopyPath() string { return filepath.Join(f.Dir, "plain-copy"+f.partialSuffix()) }

// writeMarker records the backup's path before the backup is written. A failure is only
// logged, because a broken backup folder may be the reason for a backup to another disk.
func (job *createJob) writeMarker() {
	path := filepath.Join(job.Dir, job.markerName())
	err := job.prepareDir()
	if err == nil {
		if err := job.sweepMarkedBackup(); err != nil {
			job.logger().Warn("cannot remove the unfinished file of an interrupted backup; delete it to free its space", "err", err)
		}
		if err = os.Remove(path); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err == nil {
		if err = fileio.WriteNew(path, []byte(job.path+job.partialSuffix()+"\n")); err == nil {
			job.hasMarker = true
			err = safefile.Sync(job.Dir)
		}
	}
	if err != nil {
		job.logger().Warn("cannot record this backup in the backup folder; if it is interrupted, delete its unfinished file yourself",
			"file", job.path+job.partialSuffix(), "err", err)
	}
}

// removeMarker removes the job's marker. It ignores errors, because a stale marker is harmless.
func (job *createJob) removeMarker() {
	if job.hasMarker {
		job.hasMarker = false
		_ = os.Remove(filepath.Join(job.Dir, job.markerName()))
	}
}

// sweepMarkedBackup cleans up after a crashed backup to a named file. It follows the marker
// only to a path that has this relay's partial suffix.
func (f *Folder) sweepMarkedBackup() error {
	marker := filepath.Join(f.Dir, f.markerName())
	st, err := os.Lstat(marker)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !st.Mode().IsRegular() || !f.ownsFile(marker, st) {
		return err
	}
	b, err := fileio.ReadSmall(marker, maxMarkerBytes)
	if err != nil {
		return err
	}
	path, whole := strings.CutSuffix(string(b), "\n")
	if whole && filepath.IsAbs(path) && filepath.Clean(path) == path && f.isPartial(filepath.Base(path)) && !strings.ContainsRune(path, 0) {
		if err := f.sweepBackup(strings.TrimSuffix(path, f.partialSuffix())); err != nil {
			return fmt.Errorf("remove the unfinished backup named in %s: %w", marker, err)
		}
	}
	return f.removeOwnFile(marker)
}

// shortKey abbreviates a relay's key for file names, so that relays that share a folder do
// not sweep each other's files.
func shortKey(key wire.PublicKey) string {
	return strings.ReplaceAll(key.Fingerprint(), "-", "")[:8]
}

// partialSuffix returns the suffix of this relay's unfinished files.
func (f *Folder) partialSuffix() string { return "." + shortKey(f.Key) + ".partial" }

// isPartial reports whether name is one of this relay's unfinished files.
func (f *Folder) isPartial(name string) bool {
	base, ok := strings.CutSuffix(name, f.partialSuffix())
	return ok && base != "" && !strings.Contains(base, "\n")
}
