package backup

import (
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/rollback"
)

// keepRollbacks is the number of replaced stores that a restore keeps, unless more are protected.
// Damaged stores are not counted, and only the operator removes them.
const keepRollbacks = 3

// incidentPauses are the pauses between two restores after which the second may be the first
// attempt of a new incident. No single length tells a new incident from a break or a weekend,
// so the latest first attempt by each of them is protected.
var incidentPauses = []time.Duration{time.Hour, 24 * time.Hour, 7 * 24 * time.Hour}

// firstAttempt returns the index of the newest store in list whose restore followed a pause, or
// else of the oldest. list is newest first.
func firstAttempt(list []Manifest, pause time.Duration) int {
	for i, m := range list[:len(list)-1] {
		previous := m.PreviousRestore
		if previous.IsZero() { // an older version wrote the manifest
			previous = list[i+1].At
		}
		if m.At.Sub(previous) >= pause {
			return i
		}
	}
	return len(list) - 1
}

// surplusRollbacks returns the replaced stores to remove once the current store has joined them.
// It protects the store from before the first attempt, the one being restored, any that can undo an
// upgrade, and any with left-out mail. It does not read the clock, so a plan still holds when it is confirmed.
func (job *restoreJob) surplusRollbacks() (paths []string, err error) {
	list, err := ListRollbacks(job.StoreDir)
	if err != nil || len(list) < keepRollbacks {
		return nil, err
	}
	kept := map[int]bool{}
	for _, pause := range incidentPauses {
		kept[firstAttempt(list, pause)] = true
	}
	for i, m := range list {
		if len(kept) < keepRollbacks-1 {
			kept[i] = true
		}
		isSource := ReplacedStore{Path: m.File}.IsAt(job.File)
		if !kept[i] && !isSource && !rollback.NeedsMigration(m.Schema) && rollback.ReadMailMark(m.File) == 0 {
			paths = append(paths, m.File)
		}
	}
	return paths, nil
}

// pruneRollbacks removes the replaced stores that the receipt names.
func (job *restoreJob) pruneRollbacks() error {
	for i, path := range job.receipt.Removed {
		job.Log.Info("removing an old rollback copy", "file", path)
		if err := (ReplacedStore{Path: path}).Remove(); err != nil {
			job.receipt.Removed = job.receipt.Removed[:i]
			return err
		}
	}
	return nil
}
