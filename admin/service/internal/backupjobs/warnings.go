package backupjobs

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// releasedMarker is how releases without state.BackupWarnings marked a warning in a run's
// detail. It is stored data, so it must not change with the wording of addWarning.
const releasedMarker = "; WARNING: "

// LastBackup describes the last successful run of JobBackup.
type LastBackup struct {
	Warned bool `json:"warned"` // a step after the backup failed
	// TakenAt is the time in the backup's manifest. It is zero if an earlier release took it.
	TakenAt time.Time `json:"taken_at,omitzero"`

	plain bool // the request turned encryption off; not stored
}

// CoveredBy reports whether e, which may be nil, is that backup or a newer one.
func (b LastBackup) CoveredBy(e *backup.Entry) bool {
	return e != nil && !e.Receipt.At.Before(b.TakenAt)
}

// lastBackupRecord is the value of the state.BackupWarnings row.
type lastBackupRecord struct {
	Run       int64     `json:"run"`
	StartedAt time.Time `json:"started_at"`
	LastBackup
}

// addWarning notes that a step after a good backup has failed, unless err is nil. A step
// that a shutdown, a change of leader or an outage of the database interrupted has not failed: the
// next backup repeats it, and the outage has its own condition.
func (o *Outcome) addWarning(ctx context.Context, what string, err error) {
	if err == nil {
		return
	}
	isOutage := errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknownOutcome)
	if errors.Is(ctx.Err(), context.Canceled) || errors.Is(err, store.ErrNotLeader) || isOutage {
		o.detail += "; interrupted, so " + what
	} else {
		o.detail += "; WARNING: " + what + ": " + err.Error()
		o.warned = true
	}
}

// RecordRun must be called in the transaction that records the end of a run.
func (m *Manager) RecordRun(tx store.Tx, run jobs.Run) error {
	last := m.last.Load()
	if run.Job != admin.JobBackup || run.Outcome != store.OutcomeOK || last == nil {
		return nil
	}
	if !last.plain {
		if err := m.saveRecipients(tx); err != nil {
			return err
		}
	}
	return store.SetStateJSON(tx, state.BackupWarnings, lastBackupRecord{run.ID, run.StartedAt, *last})
}

// ReadLastBackup describes the backup of the last successful run of JobBackup.
func ReadLastBackup(r store.Reader, run jobs.Run) (LastBackup, error) {
	record, err := store.StateJSON[lastBackupRecord](r, state.BackupWarnings)
	if record.Run == run.ID && record.StartedAt.Equal(run.StartedAt) {
		return record.LastBackup, err
	}
	return LastBackup{Warned: strings.Contains(run.Detail, releasedMarker)}, err // an earlier release stored this run
}
