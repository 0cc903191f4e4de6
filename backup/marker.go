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

// A backup to a file of the operator's choosing is written where no sweep looks.
// So a note stands in the folder meanwhile: one line, the path of the unfinished
// file.
const (
	pendingMarkerPrefix = ".making-"
	maxMarkerBytes      = 16 << 10
)

func (f *Folder) markerName() string { return pendingMarkerPrefix + shortKey(f.Key) }

// plainCopyPath is where what goes to such a file encrypted stands before.
func (f *Folder) plainCopyPath() string { return filepath.Join(f.Dir, "plain-copy"+f.partialSuffix()) }

// writeMarker writes down where the backup is made, before it is. A folder that cannot
// take the note must not be in the way of a backup to another disk: it may be why
// the operator wants one there.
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

// removeMarker removes the note; one that stays does no harm.
func (m *createJob) removeMarker() {
	if m.hasMarker {
		m.hasMarker = false
		_ = os.Remove(filepath.Join(m.Dir, m.markerName()))
	}
}

// sweepMarkedBackup settles what a crash left of a backup to a file elsewhere. The note
// is believed only as far as it names what we call our unfinished files.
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
