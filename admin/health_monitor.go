package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/backupjobs"
	"github.com/agentmbx/agentmbx/admin/internal/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// Probes test the parts of a serving relay that are outside this package. Each may be nil.
type Probes struct {
	// Listener makes a request through the mail port.
	Listener func(context.Context) error
	// Log returns an error if the process's log cannot be written.
	Log func(context.Context) error
	// Heartbeat notifies an outside service. It is called only while the relay is healthy.
	Heartbeat func(context.Context) error
}

// loginChecker is a store whose open connections may outlive its credentials.
type loginChecker interface {
	CheckLogin(context.Context) error
}

func (l *Local) newMonitor(registry *health.Registry) *health.Monitor {
	probes := []health.Probe{{Kind: health.ListenerFailing, Run: l.o.Probes.Listener}, {Kind: health.LogBlocked, Run: l.o.Probes.Log}}
	if st, ok := l.o.Store.(loginChecker); ok {
		var skip bool // a TLS handshake reads about 5 kB, so a success counts for two checks
		probes = append(probes, health.Probe{Kind: health.DatabaseLogin, Run: func(ctx context.Context) (err error) {
			if !skip {
				err = st.CheckLogin(ctx)
			}
			skip = !skip && err == nil
			return err
		}})
	}
	probes = slices.DeleteFunc(probes, func(p health.Probe) bool { return p.Run == nil })
	return &health.Monitor{Registry: registry, Relay: monitored{l}, Probes: probes, Ping: l.o.Probes.Heartbeat}
}

// reportRun makes the failure of any job a condition until its next success, unless a
// check of the survey covers it or it concerns only its requester.
func (l *Local) reportRun(run jobs.Run) {
	if l.o.Ended != nil {
		l.o.Ended(run)
	}
	rejected := wasRefused(run.Err) || errors.Is(run.Err, ErrBadRequest)
	requesterErred := rejected && run.AskedBy != jobs.BySchedule
	if run.Outcome == store.OutcomeCrashed || errors.Is(run.Err, jobs.ErrStopped) || requesterErred {
		return
	}
	switch run.Job {
	case JobBackup, JobDrill, JobVerify, JobJWKS:
		l.monitor.Wake()
	case JobBackupFile, JobDrillFile, JobPurge, JobEvidence:
		return
	case JobAlerts:
		l.monitor.Report(health.SchedulerFailing, run.Job, run.Err)
	case JobSweep:
		l.monitor.Report(health.SweepFailed, "", unlessExplained(run.Err))
	default:
		l.monitor.Report(health.JobFailing, run.Job, unlessExplained(run.Err))
	}
}

// unlessExplained returns nil for the error of a run that found a held sweep or a full disk.
// Those have their own conditions.
func unlessExplained(err error) error {
	if errors.As(err, new(*relay.HeldSweepError)) || errors.Is(err, ErrUnhealthy) {
		return nil
	}
	return err
}

// monitored implements [health.Relay].
type monitored struct{ *Local }

// probeState names the state row that the probe writes and reads.
const probeState = "probe"

func (m monitored) ProbeStore(ctx context.Context) (full bool, err error) {
	if err := m.store.Update(ctx, func(tx store.Tx) error {
		storeio.MarkRoutine(tx)
		return storeio.SetStateJSON(tx, probeState, m.now())
	}); err != nil {
		return false, err
	}
	if _, err := storeio.View(ctx, m.store, func(r store.Reader) ([]byte, error) { return r.State(probeState) }); err != nil {
		return false, err
	}
	size, err := m.o.Store.Size(ctx)
	return size.Low, err
}

func (m monitored) Survey(ctx context.Context) (health.Survey, error) {
	s, err := m.runSurvey(ctx, true, checkedJobs...)
	if err != nil {
		return health.Survey{}, err
	}
	if s.Issuer != nil && s.Issuer.Trouble == "" && m.o.Now().Sub(m.started) < health.CheckEvery { // the first fetch is under way
		s.found = slices.DeleteFunc(s.found, func(c health.Condition) bool { return c.Kind == health.IssuerUnusable })
	}
	peerHasProblem := func(p liveReplica) bool {
		return !p.Self && slices.ContainsFunc(p.Conditions, func(c Condition) bool {
			return c.Replica != "" && c.Severity != SeverityNotice && c.ID != health.HeartbeatURL.ID
		})
	}
	return health.Survey{Found: s.found, Leader: s.isLeader(), PeersHealthy: !slices.ContainsFunc(s.live, peerHasProblem)}, nil
}

// conditionLogEntry is the relay log entry for the beginning or the end of a condition.
type conditionLogEntry struct {
	logHeader
	ID       string    `json:"id"`
	Severity string    `json:"severity"`
	Subject  string    `json:"subject,omitempty"`
	Replica  string    `json:"replica,omitempty"`
	Cause    string    `json:"cause"`
	Since    time.Time `json:"since"`
	Until    time.Time `json:"until,omitzero"`
}

func (m monitored) Save(ctx context.Context, active []health.Condition, changes []health.Change, alerts []store.Alert) error {
	if !m.store.IsShared() && len(changes)+len(alerts) == 0 {
		return nil
	}
	now, report := m.now(), m.newReport(ctx, active)
	return m.store.Update(ctx, func(tx store.Tx) error {
		for _, change := range changes {
			c, op := m.exportCondition(change.Condition), "condition-begin"
			if !change.Ended.IsZero() {
				op = "condition-end"
			}
			entry := conditionLogEntry{newLogHeader(op, now, Action{Actor: relayActor}), c.ID, c.Severity, c.Subject, c.Replica, change.Message(), c.Since, change.Ended}
			if err := storeio.AppendLog(tx, now, op, entry); err != nil {
				return err
			}
		}
		for _, a := range alerts {
			if err := tx.AddAlert(m.signAlert(a)); err != nil {
				return err
			}
		}
		if !m.store.IsShared() {
			return nil
		}
		if len(changes)+len(alerts) == 0 {
			storeio.MarkRoutine(tx)
		}
		return m.replicas.publishReport(tx, report)
	})
}

func (l *Local) newReport(ctx context.Context, active []health.Condition) replicaReport {
	report := replicaReport{Conditions: l.exportConditions(active),
		NeedsBucket: l.o.Offsite == nil && l.o.ReadOnlyBucket == "" && l.backups.Policy().Backup.Spec != ""}
	if l.o.Offsite != nil {
		report.Bucket = l.o.Offsite.Folder.URL()
	}
	if l.o.AgreedSettings != nil {
		report.Settings = l.o.AgreedSettings()
	}
	if e := backupjobs.NewestVerified(l.backups.FolderStatus(ctx, false).Backups); e != nil {
		report.Backup = &e.Receipt
	}
	return report
}

func (m monitored) SendDirect(ctx context.Context, a store.Alert) (done bool) {
	dispatcher, ok := m.o.Courier.(directDispatcher)
	return !ok || dispatcher.SendDirect(ctx, m.signAlert(a))
}

// signAlert names the replica that raises an alert.
func (m monitored) signAlert(a store.Alert) store.Alert {
	if m.store.IsShared() {
		a.Text += " (reported by the replica " + m.o.ReplicaName + ")"
	}
	return a
}
