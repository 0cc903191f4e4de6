package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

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

// A job is overdue overdueAfter after the time at which its next success was due,
// and never before its last one is overdueAge old: a daily backup after 26 hours.
const (
	overdueAfter = 2 * time.Hour
	overdueAge   = 26 * time.Hour
)

// Status implements [Service]. It reads counters, each job's last runs and the backup
// manifests.
func (l *Local) Status(ctx context.Context) (s Status, err error) {
	defer l.statusDespiteDamage(&s, &err)
	if s.Status, err = l.o.Relay.Status(ctx); err != nil {
		return s, err
	}
	s.Problems = append(s.Problems, optionalProblem(l.o.EnrolmentProblem)...)
	s.Backend = BackendSQLite
	if l.shared {
		s.Backend = BackendPostgreSQL
	}
	if s.Jobs, err = l.jobs.States(ctx); err != nil {
		return s, err
	}
	folder := l.viewFolder(ctx, l.o.FolderTimeout)
	s.Backup, s.Problems = newest(folder.list), append(s.Problems, l.folderProblems(folder)...)
	var ownBackup bool
	err = l.o.Store.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		s.CreatedAt = in.CreatedAt
		if s.Backup, ownBackup, err = l.newestBackup(r, folder.list); err != nil {
			return err
		}
		leaderless, err := l.replicaStatus(r, &s)
		if err != nil {
			return err
		}
		if s.Denials, err = r.DenialCount(); err != nil {
			return err
		}
		if s.Deliveries, err = r.DeliveryCounts(); err != nil {
			return err
		}
		if d, err := longestWaiting(r); err != nil {
			return err
		} else if d != nil {
			waiting := listed(*d)
			s.Waiting = &waiting
			s.Problems = append(s.Problems, waitingText(s.Deliveries, d.EndedAt))
		}
		if s.Evidence, err = l.evidenceCounts(r); err != nil {
			return err
		}
		pending, err := l.o.Relay.Pending(r)
		if err != nil {
			return err
		}
		s.Pending = len(pending)
		full, err := l.quotaProblems(r)
		if err != nil {
			return err
		}
		stuck, err := purgeProblems(r, s.Job(JobPurge))
		if err != nil {
			return err
		}
		s.Problems = slices.Concat(s.Problems, leaderless, full, stuck)
		return r.Queues(store.ByOldest, nil, func(q store.Queue) bool { s.Oldest = q.Oldest; return false })
	})
	if err != nil {
		return s, err
	}
	s.Ready = l.o.Relay.Fresh()
	s.Issuer = l.issuerState()
	accounts, _ := l.issuerProblems(s)
	s.ReadOnlyBucket = l.o.ReadOnlyBucket
	var bucket []string
	s.Offsite, bucket, _ = l.offsiteStatus(ctx, s.Job(JobBackup))
	if err := l.checkEncryption(ctx); err != nil && l.serves.Load() && l.policy.Load().backup.spec != "" {
		s.Problems = append(s.Problems, "backups are "+err.Error())
	}
	s.Problems = slices.Concat(s.Problems, l.evidenceProblems(ctx, s), l.certificateProblems(), bucket, accounts, l.jobProblems(s, folder.listed && ownBackup))
	return s, nil
}

// newest finds the newest verified backup, nil when there is none.
func newest(list []backup.Entry) *backup.Entry {
	for _, e := range list {
		if e.Verified {
			return &e
		}
	}
	return nil
}

// jobProblems lists the problems of the scheduled jobs. listed reports whether the folder
// that should contain the last backup was read.
func (l *Local) jobProblems(s Status, listed bool) (list []string) {
	for _, j := range s.Jobs {
		if failed(j) && !l.restoredDuring(j) {
			list = append(list, fmt.Sprintf("the last %s failed: %s", j.Name, j.Last.Detail))
		}
	}
	if b := s.Job(JobBackup); b != nil && b.LastOK != nil && strings.Contains(b.LastOK.Detail, troubled) {
		list = append(list, "the last backup: "+b.LastOK.Detail)
	}
	if b := s.Job(JobBackup); b != nil && b.LastOK != nil && s.Backup == nil && listed && !l.restoredDuring(*b) {
		list = append(list, fmt.Sprintf("no verified backup is left in %s; run: agentmbx relay backup", l.o.Backups.Dir))
	}
	for _, name := range []string{JobBackup, JobDrill} {
		if j := s.Job(name); j != nil {
			if age, over := l.overdue(*j, s.CreatedAt); over {
				list = append(list, fmt.Sprintf("%s; run: agentmbx relay %s", lastSuccessText(*j, age), name))
			}
		}
	}
	return list
}

// lastSuccessText describes an overdue job, given the age that overdue returned.
func lastSuccessText(j jobs.State, age time.Duration) string {
	if j.LastOK == nil {
		return fmt.Sprintf("no %s has succeeded yet, and the store is %s old", j.Name, age.Round(time.Hour))
	}
	return fmt.Sprintf("the last successful %s was %s ago", j.Name, age.Round(time.Hour))
}

// overdue reports whether a job's last success, or the store's beginning where
// there is none, is older than its schedule allows.
func (l *Local) overdue(j jobs.State, created time.Time) (age time.Duration, over bool) {
	if j.Schedule == "" {
		return 0, false
	}
	now, since := l.o.Now(), created
	if j.LastOK != nil {
		since = j.LastOK.StartedAt
	}
	age = now.Sub(since)
	return age, age > overdueAge && now.After(jobs.NextAfter(j.Schedule, since).Add(overdueAfter))
}

// problemsTimeout is how long Problems waits for a shared store.
const problemsTimeout = 2 * time.Second

// Problems returns the problems of the background work for public health checks. They
// contain no paths or commands.
func (l *Local) Problems(ctx context.Context) (list []string) {
	if l.shared { // the database may hang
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
		if failed(j) && !l.restoredDuring(j) {
			list = append(list, fmt.Sprintf("the last %s failed", j.Name))
		}
	}
	for _, name := range []string{JobBackup, JobDrill} {
		if j := s.Job(name); j != nil && j.LastOK != nil {
			if _, over := l.overdue(*j, time.Time{}); over {
				list = append(list, fmt.Sprintf("the scheduled %s is overdue", name))
			}
		}
	}
	if v := l.monitor.latest(); v.err != nil || v.unwritable != nil {
		list = append(list, "the backup folder cannot be used")
	}
	var leaderless []string
	err = l.o.Store.View(ctx, func(r store.Reader) (err error) {
		if s.Deliveries, err = r.DeliveryCounts(); err == nil {
			leaderless, err = l.replicaStatus(r, &s)
		}
		return err
	})
	if err == nil && s.Deliveries[store.DeliveryReview]+s.Deliveries[store.DeliveryFailed] > 0 {
		list = append(list, "some alert deliveries are unresolved")
	}
	s.Issuer = l.issuerState()
	_, accounts := l.issuerProblems(s)
	_, _, bucket := l.offsiteStatus(ctx, s.Job(JobBackup))
	return slices.Concat(list, leaderless, l.certificateProblems(), bucket, accounts)
}

func (l *Local) certificateProblems() []string { return optionalProblem(l.o.CertificateProblem) }

// optionalProblem returns the problem that describe reports, if any. describe may be nil.
func optionalProblem(describe func() string) []string {
	if describe != nil {
		if p := describe(); p != "" {
			return []string{p}
		}
	}
	return nil
}

// restoredDuring reports whether a job's last run only looks crashed because the store was
// restored from the backup that it was taking, and the next run is pending.
func (l *Local) restoredDuring(j jobs.State) bool {
	return j.Wanted != "" && j.Last != nil && j.Last.Outcome == store.OutcomeCrashed && j.Last.FinishedAt.Before(l.started.Truncate(time.Millisecond))
}

func failed(j jobs.State) bool {
	return j.Last != nil && j.Last.Outcome != store.OutcomeOK && watched(j.Name)
}

// watched names the jobs whose failure is a problem of its own. A held sweep and
// a full disk are told by the relay's status; a heartbeat by its age.
func watched(job string) bool {
	return job == JobBackup || job == JobDrill || job == JobCheckpoint
}
