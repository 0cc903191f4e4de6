package service

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Process is the running relay that a [Local] belongs to. It must be safe for concurrent use.
type Process interface {
	// Parts is called once, by [New].
	Parts() Parts

	// Setup returns Status.Setup.
	Setup() admin.Setup
	// Diagnostics describes the process.
	Diagnostics() (admin.Diagnostics, error)
	// AmbiguousAges names the settings that delete nothing because their unit is ambiguous, or returns "".
	AmbiguousAges() string
	// CertificateProblem describes what is wrong with the TLS certificate of the mail port, or
	// returns "". invalid is set if that keeps hosts from connecting.
	CertificateProblem() (problem string, invalid bool)
	// BackupSettings returns Status.BackupSettings.
	BackupSettings() map[string]string
	// AgreedSettings returns the settings that all replicas must agree on, by name. The
	// values are stored and shown, so they must not be secret.
	AgreedSettings() map[string]string
	// Monitors returns a short hash of the address of each alert channel and of the heartbeat
	// URL, for the bucket; see [Local.IsStagingCopy].
	Monitors() []string

	// Reload applies the current configuration, or nothing on error or in a dry run. It returns
	// the keys of the changed settings.
	Reload(dryRun bool) (applied, needRestart []string, err error)
	// PlanRetention returns the retention in days that Reload would apply.
	PlanRetention() (days int64, err error)
	// PlanRestore checks the restore of a.File into a store with the epoch id.
	PlanRestore(ctx context.Context, id string, a admin.RestoreAction, progress func(stage string, done, total int64)) (RestorePlan, error)
	// JobEnded is called after each run of a job. It must not block.
	JobEnded(jobs.Run)
}

// Parts is what a [Process] has from its start until it stops. In a command, it is zero.
type Parts struct {
	Dispatcher Dispatcher // without one, alerts stay in the store
	Issuer     Issuer     // nil without accounts
	Projector  Projector  // nil without evidence
	// Restores keeps the plans of Process.PlanRestore.
	Restores *Restores
	// Probes are run by RunJobs, along with its own check of the store.
	Probes Probes
	// AlertMemory records the alerts that were sent without the store, so that the next process
	// does not repeat them, and resolves them. It may be nil.
	AlertMemory health.Memory
	// StoreTraces is what this replica's files show of stores with the relay's key. If one is
	// older than a shared store, the relay refuses hosts until the operator decides.
	StoreTraces []StoreTrace
	// NewStore says that the operator chose to leave earlier stores behind.
	NewStore bool
	// Misspelt names the variables that were probably meant to protect the relay, but are ignored.
	Misspelt error
	// RestoreFromProblem says why the start did not restore MBX_RELAY_RESTORE_FROM, or is "".
	RestoreFromProblem string
}

// Diagnostics implements [admin.API]. It does not use the store, which may be what hangs.
func (l *Local) Diagnostics(_ context.Context, a admin.Action) (admin.Diagnostics, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.Diagnostics{}, err
	}
	if l.o.Process == nil {
		return admin.Diagnostics{}, fmt.Errorf("%w: no relay is running here", errkind.ErrNotFound)
	}
	l.log.Info("diagnostics requested", "actor", a.Actor)
	return l.o.Process.Diagnostics()
}
