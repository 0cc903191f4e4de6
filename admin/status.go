package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/backupjobs"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Status is the state of a relay and its jobs.
type Status struct {
	relay.Status
	// Ready reports whether hosts can be served, like /readyz.
	Ready bool `json:"ready"`
	// ReadOnly is set if the caller may not change the relay.
	ReadOnly  bool      `json:"read_only,omitempty"`
	CreatedAt time.Time `json:"store_created"`
	// Backend is BackendSQLite or BackendPostgreSQL.
	Backend string `json:"backend,omitempty"`
	// Replicas counts the live replicas of a relay on PostgreSQL, and Leader is the one
	// that runs the jobs, or nil. Both are omitted on SQLite.
	Replicas int      `json:"replicas,omitempty"`
	Leader   *Replica `json:"leader,omitempty"`
	// Oldest is when the oldest queued item was accepted.
	Oldest  time.Time `json:"oldest_item,omitzero"`
	Denials int64     `json:"denials"`       // deny list entries, including those that expired in the last day
	Pending int       `json:"pending_hosts"` // hosts that wait for approval
	// Deliveries counts alert deliveries by state; see store.DeliveryStates. Waiting is the
	// oldest that the operator must resolve, or nil.
	Deliveries map[string]int64 `json:"deliveries"`
	Waiting    *Delivery        `json:"delivery_waiting"`
	Jobs       []jobs.State     `json:"jobs"`
	// Evidence counts events by state. It is nil if the store has no evidence.
	Evidence *evidence.Counts `json:"evidence,omitempty"`
	// Backup is the newest verified backup in the folder, or nil. On PostgreSQL it may be
	// in another replica's folder.
	Backup *backup.Entry `json:"backup"`
	// Offsite is the state of the bucket, nil without one.
	Offsite *OffsiteStatus `json:"offsite,omitempty"`
	// ReadOnlyBucket is the URL of a bucket that the relay may restore from, but never writes to.
	ReadOnlyBucket string `json:"read_only_bucket,omitempty"`
	// Issuer is the state of the token issuer's keys, or nil without an issuer.
	Issuer *relay.IssuerState `json:"issuer,omitempty"`
}

// Job returns the state of the named job, or nil.
func (s Status) Job(name string) *jobs.State {
	for i := range s.Jobs {
		if s.Jobs[i].Name == name {
			return &s.Jobs[i]
		}
	}
	return nil
}

// A job is overdue once its next success is overdueAfter late and its last success is at
// least overdueAge old. For a daily backup, that is after 26 hours.
const (
	overdueAfter = 2 * time.Hour
	overdueAge   = 26 * time.Hour
)

// Status implements [Service]. It reads counters, each job's last runs and the backup
// manifests.
func (l *Local) Status(ctx context.Context) (s Status, err error) {
	defer l.reportDamageAsProblem(&s, &err)
	if s.Status, err = l.o.Relay.Status(ctx); err != nil {
		return s, err
	}
	s.Problems = append(s.Problems, problemList(l.o.EnrolmentProblem())...)
	s.Backend = BackendSQLite
	if l.store.Shared != nil {
		s.Backend = BackendPostgreSQL
	}
	if s.Jobs, err = l.jobs.States(ctx); err != nil {
		return s, err
	}
	folder := l.backups.FolderStatus(ctx)
	s.Backup, s.Problems = backupjobs.NewestVerified(folder.Backups), append(s.Problems, folder.Problems...)
	var ownBackup, warned bool
	err = l.store.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		s.CreatedAt = in.CreatedAt
		if s.Backup, ownBackup, err = l.backups.NewestBackup(r, folder.Backups); err != nil {
			return err
		}
		if j := s.Job(JobBackup); j != nil && j.LastOK != nil {
			if warned, err = backupjobs.HadWarnings(r, *j.LastOK); err != nil {
				return err
			}
		}
		leaderless, err := l.replicas.addToStatus(r, &s)
		if err != nil {
			return err
		}
		if s.Denials, err = r.DenialCount(); err != nil {
			return err
		}
		if s.Deliveries, err = r.DeliveryCounts(); err != nil {
			return err
		}
		if d, err := oldestUnresolved(r); err != nil {
			return err
		} else if d != nil {
			s.Waiting = new(deliverySummary(*d))
			s.Problems = append(s.Problems, describeUnresolved(s.Deliveries, d.EndedAt))
		}
		if s.Evidence, err = l.evidenceCounts(r); err != nil {
			return err
		}
		pending, err := l.o.Relay.Pending(r)
		if err != nil {
			return err
		}
		s.Pending = len(pending)
		queues, err := l.o.Relay.FullQueues(r)
		if err != nil {
			return err
		}
		stuck, err := purgeProblems(r, s.Job(JobPurge))
		if err != nil {
			return err
		}
		s.Problems = slices.Concat(s.Problems, leaderless, problemList(fullQueuesText(queues)), stuck)
		return r.Queues(store.ByOldest, nil, func(q store.Queue) bool { s.Oldest = q.Oldest; return false })
	})
	if err != nil {
		return s, err
	}
	s.Ready = l.o.Relay.Fresh()
	s.Issuer = l.issuer.keyState()
	accounts, _ := l.issuer.listProblems(s)
	s.ReadOnlyBucket = l.o.ReadOnlyBucket
	bucketStatus, bucket, _ := l.backups.BucketStatus(ctx, s.Job(JobBackup))
	s.Offsite = (*OffsiteStatus)(bucketStatus)
	if err := l.backups.CheckEncryption(ctx); err != nil && l.serving.Load() && l.backups.Policy().Backup.Spec != "" {
		s.Problems = append(s.Problems, "backups are "+err.Error())
	}
	s.Problems = slices.Concat(s.Problems, l.evidenceProblems(ctx, s), problemList(l.o.CertificateProblem()), bucket, accounts, l.jobProblems(s, folder.Listed && ownBackup, warned))
	return s, nil
}

// jobProblems lists the problems of the scheduled jobs. listed reports whether the folder
// that should contain the last backup was read, and warned whether that backup had warnings.
func (l *Local) jobProblems(s Status, listed, warned bool) (list []string) {
	for _, j := range s.Jobs {
		if l.reportsFailure(j) {
			list = append(list, fmt.Sprintf("the last %s failed: %s", j.Name, j.Last.Detail))
		}
	}
	if warned {
		list = append(list, "the last backup: "+s.Job(JobBackup).LastOK.Detail)
	}
	if b := s.Job(JobBackup); b != nil && b.LastOK != nil && s.Backup == nil && listed && !l.wasCutByRestore(*b) {
		list = append(list, fmt.Sprintf("no verified backup is left in %s; run: agentmbx relay backup", l.o.Backups.Dir))
	}
	for _, name := range []string{JobBackup, JobDrill} {
		if j := s.Job(name); j != nil {
			if text := overdueText(*j, s.CreatedAt, l.o.Now()); text != "" {
				list = append(list, fmt.Sprintf("%s; run: agentmbx relay %s", text, name))
			}
		}
	}
	return list
}

// overdueText describes a job whose last success is older than its schedule allows, or
// returns "". Without a success, the age counts from when the store was created.
func overdueText(j jobs.State, created, now time.Time) string {
	since := created
	if j.LastOK != nil {
		since = j.LastOK.StartedAt
	}
	age := now.Sub(since)
	switch {
	case j.Schedule == "", age <= overdueAge, !now.After(jobs.NextAfter(j.Schedule, since).Add(overdueAfter)):
		return ""
	case j.LastOK == nil:
		return fmt.Sprintf("no %s has succeeded yet, and the store is %s old", j.Name, age.Round(time.Hour))
	}
	return fmt.Sprintf("the last successful %s was %s ago", j.Name, age.Round(time.Hour))
}

// problemsTimeout is how long Problems waits for a shared store.
const problemsTimeout = 2 * time.Second

// Problems returns the problems of the background work for public health checks. They
// contain no paths or commands.
func (l *Local) Problems(ctx context.Context) (list []string) {
	if l.store.Shared != nil { // the database may hang
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, problemsTimeout)
		defer cancel()
	}
	s := Status{}
	var err error
	if s.Jobs, err = l.jobs.States(ctx); err != nil {
		return []string{"the state of the scheduled jobs cannot be read"}
	}
	for _, j := range s.Jobs {
		if l.reportsFailure(j) {
			list = append(list, fmt.Sprintf("the last %s failed", j.Name))
		}
	}
	for _, name := range []string{JobBackup, JobDrill} {
		if j := s.Job(name); j != nil && j.LastOK != nil && overdueText(*j, time.Time{}, l.o.Now()) != "" {
			list = append(list, fmt.Sprintf("the scheduled %s is overdue", name))
		}
	}
	if !l.backups.FolderUsable() {
		list = append(list, "the backup folder cannot be used")
	}
	var leaderless []string
	err = l.store.View(ctx, func(r store.Reader) (err error) {
		if s.Deliveries, err = r.DeliveryCounts(); err == nil {
			leaderless, err = l.replicas.addToStatus(r, &s)
		}
		return err
	})
	if err == nil && s.Deliveries[store.DeliveryReview]+s.Deliveries[store.DeliveryFailed] > 0 {
		list = append(list, "some alert deliveries are unresolved")
	}
	s.Issuer = l.issuer.keyState()
	_, accounts := l.issuer.listProblems(s)
	_, _, bucket := l.backups.BucketStatus(ctx, s.Job(JobBackup))
	return slices.Concat(list, leaderless, problemList(l.o.CertificateProblem()), bucket, accounts)
}

// problemList returns a list of one problem, or nil for "".
func problemList(problem string) []string {
	if problem == "" {
		return nil
	}
	return []string{problem}
}

// wasCutByRestore reports whether a job's last run only looks crashed because the store was
// restored from the backup that it was taking, and the next run is pending.
func (l *Local) wasCutByRestore(j jobs.State) bool {
	return j.Wanted != "" && j.Last != nil && j.Last.Outcome == store.OutcomeCrashed && j.Last.FinishedAt.Before(l.started.Truncate(time.Millisecond))
}

// reportDamageAsProblem turns the error of a status that hit damage into a problem, so
// that the operator sees the cause and the next step. The status is then incomplete.
func (l *Local) reportDamageAsProblem(s *Status, err *error) {
	if *err == nil || !l.o.Relay.Damaged() {
		return
	}
	if !slices.Contains(s.Problems, relay.DamageProblem) {
		s.Problems = append(s.Problems, relay.DamageProblem)
	}
	s.Problems = append(s.Problems, "this status is incomplete: "+(*err).Error())
	*err = nil
}

// reportsFailure reports whether a job's last run is a problem of its own. The relay's
// status already covers a held sweep, a full disk and an old heartbeat.
func (l *Local) reportsFailure(j jobs.State) bool {
	monitored := j.Name == JobBackup || j.Name == JobDrill || j.Name == JobCheckpoint
	return monitored && j.Last != nil && j.Last.Outcome != store.OutcomeOK && !l.wasCutByRestore(j)
}
