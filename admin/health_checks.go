package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/alerting"
	"github.com/agentmbx/agentmbx/admin/internal/backupjobs"
	"github.com/agentmbx/agentmbx/admin/internal/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
)

// survey is one reading of the relay's state, with the conditions that it shows. The status,
// /readyz and the health monitor all use it, so a check that is added here reaches them all.
type survey struct {
	Status
	l *Local
	// thorough includes the relay's own status, and reads the backup folder and the evidence
	// file again. Anyone can ask for a survey without it.
	thorough bool
	onlyJobs []string // limits Status.Jobs, unless it is empty

	found []health.Condition // the active conditions of this process and of the store
	live  []liveReplica      // nil on SQLite

	folder     backupjobs.FolderStatus
	lastBackup backupjobs.LastBackup
}

// checkedJobs are the jobs whose state a condition depends on.
var checkedJobs = []string{JobBackup, JobDrill, JobDeny, JobPurge, JobEvidence}

// runSurvey reads the relay's state. A survey reads several sources in turn, and a change between
// two of them can look like a problem. So a survey that finds a new problem is repeated.
func (l *Local) runSurvey(ctx context.Context, thorough bool, onlyJobs ...string) (*survey, error) {
	v := &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	if err := v.run(ctx); err != nil || !slices.ContainsFunc(v.found, l.monitor.IsNewProblem) {
		return v, err
	}
	v = &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	return v, v.run(ctx)
}

func (v *survey) add(list ...health.Condition) { v.found = append(v.found, health.OnlyActive(list)...) }

func (v *survey) run(ctx context.Context) (err error) {
	l := v.l
	if v.thorough {
		if err := v.checkRelay(ctx); err != nil {
			return err
		}
	}
	v.Backend, v.ReadOnlyBucket, v.Issuer = BackendSQLite, l.o.ReadOnlyBucket, l.issuer.keyState()
	if l.store.IsShared() {
		v.Backend = BackendPostgreSQL
	}
	v.checkShare()
	v.add(health.AuthorityConflict.When(l.o.EnrolmentProblem()), l.monitor.Stalled())
	if v.Jobs, err = l.jobs.StatesOf(ctx, v.onlyJobs...); err != nil {
		return err
	}
	v.folder = l.backups.FolderStatus(ctx, v.thorough)
	v.Backup = backupjobs.NewestVerified(v.folder.Backups)
	v.add(v.folder.Conditions...)
	before := len(v.found)
	if err := l.store.View(store.WithRecurring(ctx, "survey"), func(r store.Reader) error {
		v.found = v.found[:before] // a view may run again
		return v.checkStore(r)
	}); err != nil {
		return err
	}
	v.Ready = l.o.Relay.Writable() && !l.o.Relay.Suspended()
	if err := l.backups.CheckEncryption(ctx); err != nil && l.serving.Load() && l.backups.Policy().Backup.Spec != "" {
		v.add(health.BackupUnencrypted.When("backups are " + err.Error()))
	}
	v.add(evidenceConditions(v.Status)...)
	v.checkEvidenceFile(ctx)
	v.add(health.Certificate.When(l.o.CertificateProblem()))
	bucket, found, err := l.backups.BucketStatus(ctx, v.Job(JobBackup), v.lastBackup)
	if err != nil {
		return err
	}
	v.Offsite = cmp.Or(bucket, v.Offsite)
	v.add(found...)
	v.add(l.issuer.listConditions(v.Status)...)
	v.checkChannels()
	v.checkJobs()
	return nil
}

func (v *survey) checkRelay(ctx context.Context) (err error) {
	if v.Status.Status, err = v.l.o.Relay.Status(ctx); err != nil {
		return err
	}
	for _, f := range v.l.o.Relay.Findings(v.Status.Status) {
		v.add(health.Lookup(f.ID).When(f.Text))
	}
	return nil
}

// checkShare checks the file system of an SQLite store.
func (v *survey) checkShare() {
	if !v.thorough || v.Backend != BackendSQLite {
		return
	}
	if problem, fix := safefile.ShareWarning(v.l.o.Backups.StoreDir, "MBX_RELAY_DIR"); problem != "" {
		v.add(health.StoreOnShare.When(problem + ": " + fix))
	}
}

// checkStore reads counters and a bounded number of rows.
func (v *survey) checkStore(r store.Reader) error {
	in, err := r.Info()
	if err != nil {
		return err
	}
	v.CreatedAt = in.CreatedAt
	for _, check := range []func(store.Reader) error{v.checkOrigin, v.checkRecovery, v.checkAuthority, v.checkDeliveries, v.checkReplicas, v.checkQueues, v.checkNotices} {
		if err := check(r); err != nil {
			return err
		}
	}
	if j := v.Job(JobBackup); j != nil && j.LastOK != nil {
		if v.lastBackup, err = backupjobs.ReadLastBackup(r, *j.LastOK); err != nil {
			return err
		}
	}
	if v.Denials, err = r.DenialCount(); err != nil {
		return err
	}
	v.Evidence, err = v.l.evidenceCounts(r)
	return err
}

func (v *survey) checkDeliveries(r store.Reader) (err error) {
	if v.Deliveries, err = r.DeliveryCounts(); err != nil {
		return err
	}
	d, err := oldestUnresolved(r)
	if d != nil {
		v.Waiting = new(deliverySummary(*d))
		v.add(health.AlertsUnresolved.When(describeUnresolved(v.Deliveries, d.EndedAt)))
	}
	return err
}

func (v *survey) checkQueues(r store.Reader) error {
	queues, err := v.l.o.Relay.FullQueues(r)
	if err != nil {
		return err
	}
	stuck, err := purgeCondition(r, v.Job(JobPurge))
	if err != nil {
		return err
	}
	v.add(health.QueueFull.When(fullQueuesText(queues)), stuck)
	return r.Queues(store.ByOldest, nil, func(q store.Queue) bool { v.Oldest = q.Oldest; return false })
}

// checkNotices finds the conditions that leave the relay healthy.
func (v *survey) checkNotices(r store.Reader) error {
	if !v.thorough {
		return nil
	}
	pending, err := v.l.o.Relay.Pending(r)
	if err != nil {
		return err
	}
	v.Pending = len(pending)
	alerted, err := alerting.Read(r) // these two depend on the state of earlier checks
	for _, kind := range []*health.Kind{health.DiskLow, health.Backlog} {
		v.add(kind.If(alerted.Active(kind.If(true)) && !v.Store.Low))
	}
	v.add(pendingCondition(v.Pending > 0))
	return err
}

func pendingCondition(waiting bool) health.Condition {
	if !waiting {
		return health.EnrolmentPending.If(false)
	}
	return health.EnrolmentPending.When("a host is waiting for approval: " + seePending)
}

func (v *survey) checkEvidenceFile(ctx context.Context) {
	switch problem := v.l.o.EvidenceProblem; {
	case !v.thorough:
		v.add(health.EvidenceLost.If(v.l.monitor.Has(health.EvidenceLost)))
	case problem != nil && v.Evidence != nil:
		v.add(health.EvidenceLost.When(problem(ctx)))
	}
}

// isLeader reports whether this process runs the scheduled jobs.
func (v *survey) isLeader() bool {
	if !v.l.store.IsShared() {
		return true
	}
	return v.Leader != nil && v.Leader.Self
}

// checkChannels finds the alert channels whose last attempt failed, until a later one
// succeeds or the operator has resolved every delivery.
func (v *survey) checkChannels() {
	dispatcher, ok := v.l.o.Courier.(directDispatcher)
	open := v.Deliveries[store.DeliveryPending] + v.Deliveries[store.DeliverySending] + v.Deliveries[store.DeliveryReview] + v.Deliveries[store.DeliveryFailed]
	if !ok || open == 0 || !v.isLeader() {
		return
	}
	failing := dispatcher.FailingChannels()
	for _, name := range slices.Sorted(maps.Keys(failing)) {
		v.add(health.ChannelFailing.Because(name, failing[name]))
	}
}

// checkJobs checks the stored runs of backups and drills. Other jobs report their failures
// when they end; see Local.reportRun.
func (v *survey) checkJobs() {
	for _, j := range []*jobs.State{v.Job(JobBackup), v.Job(JobDrill)} {
		if j.Last != nil && j.Last.Outcome != store.OutcomeOK && !j.Last.WasStopped() && !v.l.wasInterruptedByRestore(*j) {
			c := failedRunKinds[j.Name].When(fmt.Sprintf("the last %s failed: %s", j.Name, j.Last.Detail))
			c.Since = j.Last.FinishedAt
			v.add(c)
		}
	}
	if j := v.Job(JobBackup); j.LastOK != nil {
		v.checkLastBackup(*j)
	}
	for _, j := range []*jobs.State{v.Job(JobBackup), v.Job(JobDrill)} {
		v.add(overdueCondition(*j, v.CreatedAt, v.l.o.Now()))
	}
}

// checkLastBackup checks that the backup which the status names is complete and still exists.
func (v *survey) checkLastBackup(j jobs.State) {
	if v.lastBackup.Warned {
		v.add(health.BackupIncomplete.When("the last backup: " + j.LastOK.Detail))
	}
	shared, inBucket := v.l.store.IsShared(), v.Offsite != nil
	switch {
	case !v.folder.Listed || v.l.wasInterruptedByRestore(j) || v.lastBackup.CoveredBy(v.Backup):
		return
	case shared && inBucket: // the bucket has its own check
		return
	case v.Backup == nil && !shared:
		v.add(health.BackupMissing.When(fmt.Sprintf("no verified backup is left in %s; run: agentmbx relay backup", v.l.o.Backups.Dir)))
	case slices.ContainsFunc(v.folder.Backups, func(e backup.Entry) bool { return !e.FailedAt.IsZero() && v.lastBackup.CoveredBy(&e) }):
		return // the folder reports it as bad
	case shared:
		v.add(health.BackupMissing.Because("", "no running replica has it in its folder"))
	case !inBucket:
		v.add(health.BackupMissing.Because("", "it is not in "+v.l.o.Backups.Dir))
	}
}

// wasInterruptedByRestore reports whether a job's last run only looks crashed because the store was
// restored from the backup that it was taking, and the next run is pending.
func (l *Local) wasInterruptedByRestore(j jobs.State) bool {
	return j.Wanted != "" && j.Last != nil && j.Last.Outcome == store.OutcomeCrashed && j.Last.FinishedAt.Before(l.started.Truncate(time.Millisecond))
}

// A job is overdue once its next success is overdueAfter late and its last success is at
// least overdueAge old. For a daily backup, that is after 26 hours.
const (
	overdueAfter = 2 * time.Hour
	overdueAge   = 26 * time.Hour
)

var overdueKinds = map[string]*health.Kind{JobBackup: health.BackupOverdue, JobDrill: health.DrillOverdue}

// overdueCondition checks whether a job's last success is older than its schedule allows.
// Without a success, the age counts from when the store was created.
func overdueCondition(j jobs.State, created, now time.Time) health.Condition {
	since := created
	if j.LastOK != nil {
		since = j.LastOK.StartedAt
	}
	age := now.Sub(since)
	if j.Schedule == "" || age <= overdueAge || !now.After(jobs.NextAfter(j.Schedule, since).Add(overdueAfter)) {
		return overdueKinds[j.Name].If(false)
	}
	text := fmt.Sprintf("the last successful %s was %s ago", j.Name, age.Round(time.Hour))
	if j.LastOK == nil {
		text = fmt.Sprintf("no %s has succeeded yet, and the store is %s old", j.Name, age.Round(time.Hour))
	}
	c := overdueKinds[j.Name].When(fmt.Sprintf("%s; run: agentmbx relay %s", text, j.Name))
	c.AlertText = fmt.Sprintf("%s; %s; run: agentmbx relay %s", text, jobRisks[j.Name], j.Name)
	return c
}
