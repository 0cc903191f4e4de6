package restore

import (
	"time"

	"github.com/agentmbx/agentmbx/backup"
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
func firstAttempt(list []backup.Manifest, pause time.Duration) int {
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
func (j *job) surplusRollbacks() (paths []string, err error) {
	list, err := backup.ListRollbacks(j.StoreDir)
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
		isSource := backup.ReplacedStore{Path: m.File}.IsAt(j.path)
		if !kept[i] && !isSource && !rollback.NeedsMigration(m.Schema) && rollback.ReadMailMark(m.File) == 0 {
			paths = append(paths, m.File)
		}
	}
	return paths, nil
}

// pruneRollbacks removes the replaced stores that the receipt names.
func (j *job) pruneRollbacks() error {
	for i, path := range j.receipt.Removed {
		j.Log.Info("removing an old rollback copy", "file", path)
		if err := (backup.ReplacedStore{Path: path}).Remove(); err != nil {
			j.receipt.Removed = j.receipt.Removed[:i]
			return err
		}
	}
	return nil
}
