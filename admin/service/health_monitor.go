package service

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Probes test the parts of a serving relay that are outside this package. Each may be nil.
type Probes struct {
	// Listener makes a request through the mail port.
	Listener func(context.Context) error
	// Log returns an error if the process's log cannot be written.
	Log func(context.Context) error
	// Heartbeat notifies an outside service. It is not called while a condition is critical,
	// or while no alert channel can deliver a warning.
	Heartbeat func(context.Context) error
}

func (l *Local) newMonitor(registry *health.Registry) *health.Monitor {
	probes := []health.Probe{{Kind: health.ListenerFailing, Run: l.parts.Probes.Listener}, {Kind: health.LogBlocked, Run: l.parts.Probes.Log}}
	if l.o.Store.IsShared() {
		var skip bool // a TLS handshake reads about 5 kB, so a success counts for two checks
		probes = append(probes, health.Probe{Kind: health.DatabaseLogin, Run: func(ctx context.Context) (err error) {
			if !skip {
				err = l.o.Store.CheckLogin(ctx)
			}
			skip = !skip && err == nil
			return err
		}})
	}
	probes = slices.DeleteFunc(probes, func(p health.Probe) bool { return p.Run == nil })
	return &health.Monitor{Registry: registry, Relay: monitored{l}, Probes: probes, Memory: l.parts.AlertMemory, Ping: l.parts.Probes.Heartbeat}
}

// reportRun makes the failure of any job a condition until its next success, unless a
// check of the survey covers it or it concerns only its requester.
func (l *Local) reportRun(run jobs.Run) {
	if l.o.Process != nil {
		l.o.Process.JobEnded(run)
	}
	requesterErred := run.AskedBy != jobs.BySchedule && concernsOnlyRequest(run)
	if run.Outcome == store.OutcomeCrashed || errors.Is(run.Err, jobs.ErrStopped) || requesterErred {
		return
	}
	switch run.Job {
	case admin.JobBackup, admin.JobDrill, admin.JobVerify, admin.JobJWKS:
		l.monitor.Wake()
	case admin.JobBackupFile, admin.JobDrillFile, admin.JobPurge, admin.JobEvidence:
		return
	case admin.JobAlerts:
		l.monitor.Report(health.SchedulerFailing, run.Job, run.Err)
	case admin.JobSweep:
		l.monitor.Report(health.SweepFailed, "", unlessExplained(run.Err))
		l.monitor.WakeIfChanged(health.SweepHeld.If(errors.As(run.Err, new(*relay.HeldSweepError))))
	default:
		l.monitor.Report(health.JobFailing, run.Job, unlessExplained(run.Err))
	}
}

// concernsOnlyRequest reports whether a requested run was refused. The requester sees that
// error, and any lasting cause has its own condition. A held sweep, a purge that cannot go on and
// a backup that its folder prevents count as failures, because their work is still to be done.
func concernsOnlyRequest(run jobs.Run) bool {
	if run.Job == admin.JobPurge || errors.As(run.Err, new(*relay.HeldSweepError)) || errors.Is(run.Err, backup.ErrRefused) {
		return false
	}
	refusals := []error{errkind.ErrBadRequest, errkind.ErrRefused, errkind.ErrNotFound, relay.ErrDetached, backupjobs.ErrGivenIdentity}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(run.Err, refusal) })
}

// unlessExplained returns nil for the error of a run that found a held sweep or a full disk.
// Those have their own conditions.
func unlessExplained(err error) error {
	if errors.As(err, new(*relay.HeldSweepError)) || errors.Is(err, errkind.ErrUnhealthy) {
		return nil
	}
	return err
}

// monitored implements [health.Relay].
type monitored struct{ *Local }

func (m monitored) ProbeStore(ctx context.Context) (full bool, err error) {
	if err := m.o.Store.Update(ctx, func(tx store.Tx) error {
		tx.MarkRoutine()
		return store.SetStateJSON(tx, state.Probe, m.now())
	}); err != nil {
		return false, err
	}
	if _, err := store.View(ctx, m.o.Store, func(r store.Reader) ([]byte, error) { return r.State(state.Probe) }); err != nil {
		return false, err
	}
	size, err := m.o.Store.Size(ctx)
	return size.Low, err
}

func (m monitored) Survey(ctx context.Context) (health.Survey, error) {
	s, err := m.runSurvey(ctx, true, checkedJobs...)
	if err != nil && m.o.Relay.Damaged() { // the damage may be what made the survey fail
		return health.Survey{Found: []health.Condition{health.StoreDamaged.When(relay.DamageText())}}, err
	} else if err != nil {
		return health.Survey{}, err
	}
	if s.Issuer != nil && s.Issuer.Trouble == "" && m.o.Now().Sub(m.started) < health.CheckEvery { // the first fetch is under way
		s.found = slices.DeleteFunc(s.found, func(c health.Condition) bool { return c.Kind == health.IssuerUnusable })
	}
	s.checkUnsettled()
	result := health.Survey{Found: s.found, Unsettled: s.unsettled, Peers: s.listPeerConditions(),
		Self: m.replicas.id, Leader: s.isLeader(), Ledger: s.ledger, Baselines: s.baselines, EndNotes: s.endNotes}
	for _, p := range s.live {
		result.Replicas = append(result.Replicas, p.ID)
	}
	return result, nil
}

// conditionLogEntry is the relay log entry for the beginning or the end of a condition.
type conditionLogEntry struct {
	logHeader
	ID       string          `json:"id"`
	Severity health.Severity `json:"severity"`
	Subject  string          `json:"subject,omitempty"`
	Replica  string          `json:"replica,omitempty"`
	Cause    string          `json:"cause"`
	Since    time.Time       `json:"since"`
	Until    time.Time       `json:"until,omitzero"`
}

func (m monitored) Save(ctx context.Context, active []health.Condition, changes []health.Change, update *health.Update) error {
	routine := len(changes) == 0 && update == nil
	if !m.o.Store.IsShared() && routine {
		return nil
	}
	now, report := m.now(), m.newReport(ctx, active)
	return m.o.Store.Update(ctx, func(tx store.Tx) error {
		for _, change := range changes {
			c, op := m.exportCondition(change.Condition), "condition-begin"
			if !change.Ended.IsZero() {
				op = "condition-end"
			}
			entry := conditionLogEntry{newLogHeader(op, now, admin.Action{Actor: relayActor}), c.ID, c.Severity, c.Subject, c.Replica, change.ShortText(), c.Since, change.Ended}
			if err := store.AppendLog(tx, now, op, entry); err != nil {
				return err
			}
		}
		if err := m.storeAlerts(tx, update); err != nil {
			return err
		}
		if !m.o.Store.IsShared() {
			return nil
		}
		if routine {
			tx.MarkRoutine()
		}
		return m.replicas.publishReport(tx, report)
	})
}

// storeAlerts commits update, which may be nil, and stores its alerts.
func (m monitored) storeAlerts(tx store.Tx, update *health.Update) error {
	if update == nil {
		return nil
	}
	alerts, err := update.Commit(tx)
	if err != nil {
		return err
	}
	for _, a := range alerts {
		if err := tx.AddAlert(m.signAlert(a)); err != nil {
			return err
		}
	}
	return nil
}

func (l *Local) newReport(ctx context.Context, active []health.Condition) replicaReport {
	report := replicaReport{Conditions: l.exportConditions(active), ReachesURL: l.reachesURL.Load(), Setup: l.ownSetup(), RecordsPresence: true,
		NeedsBucket: l.o.Offsite == nil && l.o.ReadOnlyBucket == "" && l.backups.Policy().Backup.Spec != ""}
	if l.o.Offsite != nil {
		report.Bucket = l.o.Offsite.Folder.URL()
	}
	if l.o.Process != nil {
		report.Settings = l.o.Process.AgreedSettings()
	}
	if e := backupjobs.NewestVerified(l.backups.FolderStatus(ctx, false).Backups); e != nil {
		report.Backup = &e.Receipt
	}
	return report
}

func (m monitored) SendDirect(ctx context.Context, a store.Alert) (done bool) {
	dispatcher, ok := m.parts.Dispatcher.(directDispatcher)
	return !ok || dispatcher.SendDirect(ctx, m.signAlert(a))
}

func (m monitored) Channels(a store.Alert) []string {
	if dispatcher, ok := m.parts.Dispatcher.(directDispatcher); ok {
		return dispatcher.Channels(a)
	}
	return nil
}

func (m monitored) IsStandby() bool { return m.replicas.elector != nil && m.replicas.elector.Follows() }

// signAlert names the replica that raises an alert.
func (m monitored) signAlert(a store.Alert) store.Alert {
	if m.o.Store.IsShared() {
		a.Text += " (reported by the replica " + m.o.ReplicaName + ")"
	}
	return a
}
