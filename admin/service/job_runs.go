package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Jobs implements [admin.API].
func (l *Local) Jobs(ctx context.Context) ([]jobs.State, error) { return l.jobs.States(ctx) }

// Runs implements [admin.API].
func (l *Local) Runs(ctx context.Context, f admin.RunFilter) ([]jobs.Run, error) {
	if err := checkLimit(f.Limit); err != nil {
		return nil, err
	}
	if f.Since.IsZero() {
		return l.jobs.Runs(ctx, f.Job, f.Before, f.Limit)
	}
	// Runs do not end in the order of their IDs. The store keeps far fewer than MaxLog.
	runs, err := l.jobs.Runs(ctx, f.Job, f.Before, admin.MaxLog)
	runs = slices.DeleteFunc(runs, func(r jobs.Run) bool { return !r.FinishedAt.IsZero() && r.FinishedAt.Before(f.Since) })
	return runs[:min(len(runs), f.Limit)], err
}

// Run implements [admin.API].
func (l *Local) Run(ctx context.Context, id int64) (jobs.Run, error) { return l.jobs.Find(ctx, id) }

// StartJob implements [admin.API].
func (l *Local) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	if err := (admin.Action{Actor: q.By}).Validate(reasonOptional); err != nil {
		return jobs.Run{}, err
	}
	if q.By == jobs.BySchedule {
		return jobs.Run{}, fmt.Errorf("%w: the actor name %q is reserved", errkind.ErrBadRequest, q.By)
	}
	// A run would make a refused request count as a failed backup.
	var a admin.BackupArgs
	if q.Job == admin.JobBackup && json.Unmarshal(q.Args, &a) == nil {
		if err := l.backups.CheckArgs(a); err != nil {
			return jobs.Run{}, err
		}
		if a.Redact && a.File == "" {
			return l.startRedactedBackup(ctx, q, a)
		}
	}
	if err := l.checkCanRun(ctx, q.Job); err != nil {
		return jobs.Run{}, err
	}
	if q.Job == admin.JobBackup && !a.Plain && l.o.Store.IsShared() && !l.serving.Load() { // only this command lacks the recipient
		if err := l.backups.CheckEncryption(ctx); err != nil {
			return jobs.Run{}, err
		}
	}
	return l.jobs.Start(ctx, q)
}

// checkCanRun refuses a job that only a replica can run, and warns of one that would omit the bucket.
func (l *Local) checkCanRun(ctx context.Context, job string) error {
	switch {
	case job == admin.JobBackup:
		l.peersForBackups(ctx)
		if l.o.Store.IsShared() { // a run would count as a failed backup
			return l.checkMayBackUp(ctx)
		}
	case job == admin.JobHeartbeat && l.o.Relay.IsDetached():
		return fmt.Errorf("%s: %w", job, relay.ErrDetached)
	case job == admin.JobDrill:
		l.peersForBackups(ctx)
	case l.o.Store.IsShared() && l.parts.Dispatcher == nil && l.parts.Projector == nil && l.parts.Issuer == nil && slices.Contains([]string{admin.JobAlerts, admin.JobEvidence, admin.JobJWKS}, job):
		return fmt.Errorf("%s: %w", job, relay.ErrDetached)
	}
	return nil
}

// jobRequestLogEntry is the relay log entry for a run that the operator requested.
type jobRequestLogEntry struct {
	V       int             `json:"v"`
	Type    string          `json:"type"`
	At      string          `json:"at"`
	Actor   string          `json:"actor"`
	Job     string          `json:"job"`
	Args    json.RawMessage `json:"args,omitempty"`
	Run     int64           `json:"run"`
	Confirm bool            `json:"confirm,omitempty"`
}

// logJobRequest records in the relay log that the operator started a job.
func logJobRequest(tx store.Tx, r jobs.Run, q jobs.Request) error {
	return store.AppendLog(tx, r.StartedAt.UTC(), "run-job",
		jobRequestLogEntry{V: 1, Type: "relay-run-job", At: wire.FormatTime(r.StartedAt), Actor: q.By, Job: q.Job, Run: r.ID, Confirm: q.Confirm, Args: q.Args})
}

// jobEffects describes the jobs whose plan does not depend on the request.
var jobEffects = map[string]string{
	admin.JobHeartbeat:  "write a heartbeat and sample the statistics",
	admin.JobCheckpoint: "checkpoint the WAL",
	admin.JobDisk:       "check the free disk space",
	admin.JobDeny:       "update the deny list",
	admin.JobPurge:      "continue the purges of accounts that are in progress",
	admin.JobJWKS:       "fetch the issuer's keys",
	admin.JobAlerts:     "send the alerts that are due",
	admin.JobEvidence:   "project the pending evidence events",
}

// PlanJob implements [admin.API].
func (l *Local) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	errActor := admin.Action{Actor: q.By}.Validate(reasonOptional)
	states, errStates := l.jobs.States(ctx)
	errCanRun := l.checkCanRun(ctx, q.Job)
	err := cmp.Or(errActor, errStates, errCanRun)
	if err != nil {
		return admin.Plan{}, err
	}
	state, effect := admin.Status{Jobs: states}.Job(q.Job), jobEffects[q.Job]
	switch {
	case state == nil:
		return admin.Plan{}, fmt.Errorf("%w: %.80q", jobs.ErrNoJob, q.Job)
	case q.Job == admin.JobSweep:
		effect, err = l.planSweep(ctx, q.Confirm)
	case effect == "":
		effect, err = l.planBackupJob(ctx, q)
	}
	if state.Running != nil {
		effect += "; the job is running now"
	}
	return admin.Plan{DryRun: true, Effect: effect}, err
}

func (l *Local) planSweep(ctx context.Context, confirmed bool) (effect string, err error) {
	expired, err := l.o.Relay.PlanSweep(ctx, confirmed)
	effect = "delete " + display.Plural(expired, "expired item") + ", notify their senders and prune old dedup rows"
	if errors.As(err, new(*relay.HeldSweepError)) {
		err = fmt.Errorf("%w: %w", errkind.ErrRefused, err)
	}
	if err != nil {
		return effect, err
	}
	absent, err := l.o.Relay.PlanForget(ctx, confirmed)
	if absent > 0 {
		effect += "; forget " + display.Plural(absent, "host")
	}
	return effect, err
}
