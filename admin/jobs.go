package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
)

// JobReader has the reads that concern jobs.
type JobReader interface {
	// Jobs returns the state of every job.
	Jobs(ctx context.Context) ([]jobs.State, error)
	// Runs lists runs of jobs, newest first.
	Runs(ctx context.Context, f RunFilter) ([]jobs.Run, error)
	// Run returns the current state of a run.
	Run(ctx context.Context, id int64) (jobs.Run, error)
}

// JobWriter has the writes that concern jobs.
type JobWriter interface {
	// StartJob starts a run and returns without waiting for it.
	StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error)
	// PlanJob makes the checks that StartJob begins with, and changes nothing.
	PlanJob(ctx context.Context, q jobs.Request) (Plan, error)
}

// Names of the jobs.
const (
	JobHeartbeat = "heartbeat"
	JobSweep     = "sweep"
	JobBackup    = "backup"
	JobDrill     = "drill"
	// Work on a file that the operator names runs under separate job names, so that it
	// does not count as a success or failure of the regular backups and drills.
	JobBackupFile = "backup-file"
	JobDrillFile  = "drill-file"
	JobVerify     = "verify"
	JobCheckpoint = "checkpoint"
	JobDisk       = "disk"
	JobJWKS       = "jwks" // only on a hosted relay
	JobDeny       = "deny"
	JobPurge      = "purge"    // finishes the purges that were interrupted or that a restore has undone
	JobAlerts     = "alerts"   // only in a running relay
	JobEvidence   = "evidence" // only in a running relay with evidence on
)

// RunFilter selects runs of jobs.
type RunFilter struct {
	Job    string `json:"job,omitempty"`    // "" means all
	Before int64  `json:"before,omitempty"` // only runs with a lower ID; 0 for all
	Limit  int    `json:"limit,omitempty"`  // 1 to MaxLog

	Since time.Time `json:"since,omitzero"` // omits the runs that ended earlier
}

// JobNames returns the names of a running relay's jobs. It includes [JobJWKS] if hosted
// is true.
func JobNames(hosted bool) []string {
	names := []string{
		JobHeartbeat, JobSweep, JobBackup, JobDrill, JobBackupFile, JobDrillFile, JobVerify,
		JobCheckpoint, JobDisk, JobDeny, JobPurge, JobAlerts, JobEvidence,
	}
	if hosted {
		names = append(names, JobJWKS)
	}
	return names
}

func (readOnly) StartJob(context.Context, jobs.Request) (jobs.Run, error) {
	return jobs.Run{}, refuseWrite("start a job")
}

func (readOnly) PlanJob(context.Context, jobs.Request) (Plan, error) {
	return Plan{}, refuseWrite("start a job")
}
