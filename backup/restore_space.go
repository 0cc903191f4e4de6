package backup

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// checkSpace checks that what remains to be written fits. The size of the merge's journal
// is an estimate; if the disk fills after all, the store is unchanged.
func (w *restoreJob) checkSpace() error {
	need := min(w.report.Bytes, journalEstimate) + sqlite.RestoreSpace(w.report.Info.Schema, w.report.Rows)
	if !w.copied {
		need += w.report.Bytes
	}
	var old int64
	for _, suffix := range []string{"", "-wal"} {
		if st, err := os.Lstat(w.dbPath + suffix); err == nil {
			old += st.Size()
		}
	}
	if old > 0 && w.mustCopyCurrent() {
		need += old
	}
	return w.requireFree(need)
}

// mustCopyCurrent reports whether the restore needs a copy of the current store, to read it
// or to keep it for a rollback.
func (w *restoreJob) mustCopyCurrent() bool {
	if w.dryRun && !w.hasNoSidecars() {
		return true
	}
	return w.current.copied || !w.canLink()
}

// journalEstimate covers the pages that a typical merge changes.
const journalEstimate = 1 << 20

func (w *restoreJob) requireFree(need int64) error {
	free, err := w.Free(w.StoreDir)
	if err != nil {
		return fmt.Errorf("check the free space in %s: %w", w.StoreDir, err)
	}
	if free < need {
		return fmt.Errorf("%w; free up space there and try again", noSpaceError(w.StoreDir, need, free, "for a restore"))
	}
	return nil
}

// canLink reports whether the file system supports hard links.
func (w *restoreJob) canLink() bool {
	probe := filepath.Join(w.workDir, "probe")
	return w.link(w.dbPath, probe) == nil && os.Remove(probe) == nil
}
