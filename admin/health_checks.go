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
	s := &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	if err := s.run(ctx); err != nil || !slices.ContainsFunc(s.found, l.monitor.IsNewProblem) {
		return s, err
	}
	s = &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	return s, s.run(ctx)
}

func (s *survey) add(list ...health.Condition) { s.found = append(s.found, health.OnlyActive(list)...) }

func (s *survey) run(ctx context.Context) (err error) {
	l := s.l
	if s.thorough {
		if err := s.checkRelay(ctx); err != nil {
			return err
		}
	}
	s.Backend, s.ReadOnlyBucket, s.Issuer = BackendSQLite, l.o.ReadOnlyBucket, l.issuer.keyState()
	if l.store.IsShared() {
		s.Backend = BackendPostgreSQL
	}
	s.checkShare()
	s.add(health.AuthorityConflict.When(l.o.EnrolmentProblem()), l.monitor.Stalled())
	if s.Jobs, err = l.jobs.StatesOf(ctx, s.onlyJobs...); err != nil {
		return err
	}
	s.folder = l.backups.FolderStatus(ctx, s.thorough)
	s.Backup = backupjobs.NewestVerified(s.folder.Backups)
	s.add(s.folder.Conditions...)
	before := len(s.found)
	if err := l.store.View(store.WithRecurring(ctx, "survey"), func(r store.Reader) error {
		s.found = s.found[:before] // a view may run again
		return s.checkStore(r)
	}); err != nil {
		return err
	}
	s.Ready = l.o.Relay.Writable() && !l.o.Relay.Suspended()
	if err := l.backups.CheckEncryption(ctx); err != nil && l.serving.Load() && l.backups.Policy().Backup.Spec != "" {
		s.add(health.BackupUnencrypted.When("backups are " + err.Error()))
	}
	s.add(evidenceConditions(s.Status)...)
	s.checkEvidenceFile(ctx)
	s.add(health.Certificate.When(l.o.CertificateProblem()))
	bucket, found, err := l.backups.BucketStatus(ctx, s.Job(JobBackup), s.lastBackup)
	if err != nil {
		return err
	}
	s.Offsite = cmp.Or(bucket, s.Offsite)
	s.add(found...)
	s.add(l.issuer.listConditions(s.Status)...)
	s.checkChannels()
	s.checkJobs()
	return nil
}

func (s *survey) checkRelay(ctx context.Context) (err error) {
	if s.Status.Status, err = s.l.o.Relay.Status(ctx); err != nil {
		return err
	}
	for _, f := range s.l.o.Relay.Findings(s.Status.Status) {
		s.add(health.Lookup(f.ID).When(f.Text))
	}
	return nil
}

// checkShare checks the file system of an SQLite store.
func (s *survey) checkShare() {
	if !s.thorough || s.Backend != BackendSQLite {
		return
	}
	if problem, fix := safefile.ShareWarning(s.l.o.Backups.StoreDir, "MBX_RELAY_DIR"); problem != "" {
		s.add(health.StoreOnShare.When(problem + ": " + fix))
	}
}

// checkStore reads counters and a bounded number of rows.
func (s *survey) checkStore(r store.Reader) error {
	in, err := r.Info()
	if err != nil {
		return err
	}
	s.CreatedAt = in.CreatedAt
	for _, check := range []func(store.Reader) error{s.checkOrigin, s.checkRecovery, s.checkAuthority, s.checkDeliveries, s.checkReplicas, s.checkQueues, s.checkNotices} {
		if err := check(r); err != nil {
			return err
		}
	}
	if j := s.Job(JobBackup); j != nil && j.LastOK != nil {
		if s.lastBackup, err = backupjobs.ReadLastBackup(r, *j.LastOK); err != nil {
			return err
		}
	}
	if s.Denials, err = r.DenialCount(); err != nil {
		return err
	}
	s.Evidence, err = s.l.evidenceCounts(r)
	return err
}

func (s *survey) checkDeliveries(r store.Reader) (err error) {
	if s.Deliveries, err = r.DeliveryCounts(); err != nil {
		return err
	}
	d, err := oldestUnresolved(r)
	if d != nil {
		s.Waiting = new(deliverySummary(*d))
		s.add(health.AlertsUnresolved.When(describeUnresolved(s.Deliveries, d.EndedAt)))
	}
	return err
}

func (s *survey) checkQueues(r store.Reader) error {
	queues, err := s.l.o.Relay.FullQueues(r)
	if err != nil {
		return err
	}
	stuck, err := purgeCondition(r, s.Job(JobPurge))
	if err != nil {
		return err
	}
	s.add(health.QueueFull.When(fullQueuesText(queues)), stuck)
	return r.Queues(store.ByOldest, nil, func(q store.Queue) bool { s.Oldest = q.Oldest; return false })
}

// checkNotices finds the conditions that leave the relay healthy.
func (s *survey) checkNotices(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	pending, err := s.l.o.Relay.Pending(r)
	if err != nil {
		return err
	}
	s.Pending = len(pending)
	alerted, err := alerting.Read(r) // these two depend on the state of earlier checks
	for _, kind := range []*health.Kind{health.DiskLow, health.Backlog} {
		s.add(kind.If(alerted.Active(kind.If(true)) && !s.Store.Low))
	}
	s.add(pendingCondition(s.Pending > 0))
	return err
}

func pendingCondition(waiting bool) health.Condition {
	if !waiting {
		return health.EnrolmentPending.If(false)
	}
	return health.EnrolmentPending.When("a host is waiting for approval: " + seePending)
}

func (s *survey) checkEvidenceFile(ctx context.Context) {
	switch problem := s.l.o.EvidenceProblem; {
	case !s.thorough:
		s.add(health.EvidenceLost.If(s.l.monitor.Has(health.EvidenceLost)))
	case problem != nil && s.Evidence != nil:
		s.add(health.EvidenceLost.When(problem(ctx)))
	}
}

// isLeader reports whether this process runs the scheduled jobs.
func (s *survey) isLeader() bool {
	if !s.l.store.IsShared() {
		return true
	}
	return s.Leader != nil && s.Leader.Self
}

// checkChannels finds the alert channels whose last attempt failed, until a later one
// succeeds or the operator has resolved every delivery.
func (s *survey) checkChannels() {
	dispatcher, ok := s.l.o.Courier.(directDispatcher)
	open := s.Deliveries[store.DeliveryPending] + s.Deliveries[store.DeliverySending] + s.Deliveries[store.DeliveryReview] + s.Deliveries[store.DeliveryFailed]
	if !ok || open == 0 || !s.isLeader() {
		return
	}
	failing := dispatcher.FailingChannels()
	for _, name := range slices.Sorted(maps.Keys(failing)) {
		s.add(health.ChannelFailing.Because(name, failing[name]))
	}
}

// checkJobs checks the stored runs of backups and drills. Other jobs report their failures
// when they end; see Local.reportRun.
func (s *survey) checkJobs() {
	for _, j := range []*jobs.State{s.Job(JobBackup), s.Job(JobDrill)} {
		if j.Last != nil && j.Last.Outcome != store.OutcomeOK && !j.Last.WasStopped() && !s.l.wasInterruptedByRestore(*j) {
			c := failedRunKinds[j.Name].When(fmt.Sprintf("the last %s failed: %s", j.Name, j.Last.Detail))
			c.Since = j.Last.FinishedAt
			s.add(c)
		}
	}
	if j := s.Job(JobBackup); j.LastOK != nil {
		s.checkLastBackup(*j)
	}
	for _, j := range []*jobs.State{s.Job(JobBackup), s.Job(JobDrill)} {
		s.add(overdueCondition(*j, s.CreatedAt, s.l.o.Now()))
	}
}

// checkLastBackup checks that the backup which the status names is complete and still exists.
func (s *survey) checkLastBackup(j jobs.State) {
	if s.lastBackup.Warned {
		s.add(health.BackupIncomplete.When("the last backup: " + j.LastOK.Detail))
	}
	shared, inBucket := s.l.store.IsShared(), s.Offsite != nil
	switch {
	case !s.folder.Listed || s.l.wasInterruptedByRestore(j) || s.lastBackup.CoveredBy(s.Backup):
		return
	case shared && inBucket: // the bucket has its own check
		return
	case s.Backup == nil && !shared:
		s.add(health.BackupMissing.When(fmt.Sprintf("no verified backup is left in %s; run: agentmbx relay backup", s.l.o.Backups.Dir)))
	case slices.ContainsFunc(s.folder.Backups, func(e backup.Entry) bool { return !e.FailedAt.IsZero() && s.lastBackup.CoveredBy(&e) }):
		return // the folder reports it as bad
	case shared:
		s.add(health.BackupMissing.Because("", "no running replica has it in its folder"))
	case !inBucket:
		s.add(health.BackupMissing.Because("", "it is not in "+s.l.o.Backups.Dir))
	}
}

// wasInterruptedByRestore reports whether a job's last run only appears to have crashed,
// because the store was restored from the backup that it was taking, and the next
// run is pending.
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
