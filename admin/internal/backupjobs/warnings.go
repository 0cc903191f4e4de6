package backupjobs

import (
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

const (
	warningsState = "backup-warnings"
	// releasedMarker is how releases without warningsState marked a warning in a run's
	// detail. It is stored data, so it must not change with the wording of addWarning.
	releasedMarker = "; WARNING: "
)

// warningsRecord says whether the last successful run of JobBackup had warnings.
type warningsRecord struct {
	Run       int64     `json:"run"`
	StartedAt time.Time `json:"started_at"`
	Warned    bool      `json:"warned"`
}

// addWarning notes that a step after a good backup has failed, unless err is nil.
func (o *Outcome) addWarning(what string, err error) {
	if err != nil {
		o.detail += "; WARNING: " + what + ": " + err.Error()
		o.warned = true
	}
}

// RecordWarnings must be called in the transaction that records the end of a run.
func (m *Manager) RecordWarnings(tx store.Tx, run jobs.Run) error {
	if run.Job != JobBackup || run.Outcome != store.OutcomeOK {
		return nil
	}
	return storeio.SetStateJSON(tx, warningsState, warningsRecord{run.ID, run.StartedAt, m.warned.Load()})
}

// HadWarnings reports whether a step failed after the backup of a successful run.
func HadWarnings(r store.Reader, run jobs.Run) (bool, error) {
	record, err := storeio.StateJSON[warningsRecord](r, warningsState)
	if record.Run == run.ID && record.StartedAt.Equal(run.StartedAt) {
		return record.Warned, err
	}
	return strings.Contains(run.Detail, releasedMarker), err // an earlier release stored this run
}
