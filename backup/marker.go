package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/relay/safefile"
)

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
func (m *createJob) writeMarker() {
	path := filepath.Join(m.Dir, m.markerName())
	err := m.prepareDir()
	if err == nil {
		if err := m.sweepMarkedBackup(); err != nil {
			m.logger().Warn("cannot remove the unfinished file of an interrupted backup; delete it to free its space", "err", err)
		}
		if err = os.Remove(path); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err == nil {
		if err = writeNew(path, []byte(m.path+m.partialSuffix()+"\n")); err == nil {
			m.hasMarker = true
			err = safefile.Sync(m.Dir)
		}
	}
	if err != nil {
		m.logger().Warn("cannot record this backup in the backup folder; if it is interrupted, delete its unfinished file yourself",
			"file", m.path+m.partialSuffix(), "err", err)
	}
}

// removeMarker removes the job's marker. It ignores errors, because a stale marker is harmless.
func (m *createJob) removeMarker() {
	if m.hasMarker {
		m.hasMarker = false
		_ = os.Remove(filepath.Join(m.Dir, m.markerName()))
	}
}

// sweepMarkedBackup cleans up after a crashed backup to a named file. It follows the marker
// only to a path that has this relay's partial suffix.
func (f *Folder) sweepMarkedBackup() error {
	note := filepath.Join(f.Dir, f.markerName())
	st, err := os.Lstat(note)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !st.Mode().IsRegular() || !f.ownsFile(note, st) {
		return err
	}
	b, err := readSmall(note, maxMarkerBytes)
	if err != nil {
		return err
	}
	path, whole := strings.CutSuffix(string(b), "\n")
	if whole && filepath.IsAbs(path) && filepath.Clean(path) == path && f.isPartial(filepath.Base(path)) && !strings.ContainsRune(path, 0) {
		if err := f.sweepBackup(strings.TrimSuffix(path, f.partialSuffix())); err != nil {
			return fmt.Errorf("remove the unfinished backup named in %s: %w", note, err)
		}
	}
	return f.removeOwnFile(note)
}
