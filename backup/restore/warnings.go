package restore

import (
	"context"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// warning is something that the operator must know about a restore.
type warning struct {
	text string
	// degrades means that the restore may have recovered less than it should. The relay is then
	// unhealthy until the operator acknowledges that.
	degrades bool
}

// warningList lists warnings in the order in which they are shown.
type warningList []warning

// addLosses adds warnings that degrade the recovery.
func (list *warningList) addLosses(texts ...string) {
	for _, text := range texts {
		*list = append(*list, warning{text: text, degrades: true})
	}
}

// addAdvice adds warnings that do not degrade the recovery.
func (list *warningList) addAdvice(texts ...string) {
	for _, text := range texts {
		*list = append(*list, warning{text: text})
	}
}

// texts returns all warnings.
func (list warningList) texts() (texts []string) {
	for _, w := range list {
		texts = append(texts, w.text)
	}
	return texts
}

// losses returns the warnings that degrade the recovery.
func (list warningList) losses() (texts []string) {
	for _, w := range list {
		if w.degrades {
			texts = append(texts, w.text)
		}
	}
	return texts
}

// withLateWarnings adds to a restore's result what was not known at the merge.
func (r *restorer) withLateWarnings(receipt Receipt, err error) (Receipt, error) {
	receipt.ConfigRestored = r.configActive
	if r.configNote != "" {
		receipt.Warnings = append(receipt.Warnings, r.configNote)
	}
	if err == nil && receipt.Rollback != "" {
		if text := r.rollbackWarning(receipt.Rollback); text != "" {
			receipt.Warnings = append(receipt.Warnings, text)
		}
	}
	return receipt, err
}

// rollbackWarning returns advice about the file that keeps the replaced store, or "".
func (r *restorer) rollbackWarning(path string) string {
	if r.Database != nil {
		return "the replaced store is kept only on this machine's disk: if that is temporary, copy " + path + " elsewhere"
	}
	if r.backupFits(0) || r.backupFits(r.reclaimable()) {
		return ""
	}
	return "there is not enough disk space for the next backup: keep the replaced store until you no longer need to go back; agentmbx relay status will say how to make space"
}

// backupFits reports whether the default backup folder has space for a copy of the store, once it has
// gained some bytes.
func (r *restorer) backupFits(gained int64) bool {
	info, err := os.Stat(filepath.Join(r.StoreDir, sqlite.FileName))
	free, disk, spaceErr := safefile.Space(r.StoreDir)
	return err != nil || spaceErr != nil || filepath.Dir(r.BackupDir) != r.StoreDir || free+gained >= info.Size()+store.LeastFree(disk)
}

// reclaimable estimates the space that the backup after this restore will gain: that of a temporary
// copy of the source and, with a bucket, that of the older local backups.
func (r *restorer) reclaimable() (size int64) {
	if info, err := os.Lstat(r.chosen.path); err == nil && r.chosen.path != r.chosen.source {
		size = info.Size()
	}
	if r.BackupURL == "" {
		return size
	}
	for i, e := range r.LocalCandidates(context.Background(), r.Key, r.Log) {
		if i > 0 {
			size += e.Receipt.Bytes
		}
	}
	return size
}
