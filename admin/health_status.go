package admin

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// Status is the state of a relay and its jobs.
type Status struct {
	relay.Status
	// Ready reports whether hosts can be served, like /readyz.
	Ready bool `json:"ready"`
	// ReadOnly is set if the caller may not change the relay, and MayBackUp if it may still take
	// and drill backups.
	ReadOnly  bool      `json:"read_only,omitempty"`
	MayBackUp bool      `json:"may_back_up,omitempty"`
	CreatedAt time.Time `json:"store_created"`
	// Backend is BackendSQLite or BackendPostgreSQL.
	Backend string `json:"backend,omitempty"`
	// Replicas counts the live replicas of a relay on PostgreSQL, and Leader is the one
	// that runs the jobs, or nil. Both are omitted on SQLite.
	Replicas int      `json:"replicas,omitempty"`
	Leader   *Replica `json:"leader,omitempty"`
	// LockShare is the sum of the live replicas' [Replica.LockShare]. Near 1, another replica would not speed up writes.
	LockShare float64 `json:"lock_share,omitempty"`
	// Replica names the replica that responded. The version, uptime, long polls and issuer are its own.
	Replica string `json:"replica,omitempty"`
	// Setup is nil if no relay is running, or if its release does not report it.
	Setup *Setup `json:"setup,omitempty"`
	// NextExpiry is when the first queued message for a live host expires, or zero if none does.
	NextExpiry time.Time `json:"next_expiry,omitzero"`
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
	// BackupSettings has a digest of the running relay's backup settings, by key, which a
	// command compares with its own.
	BackupSettings map[string]string `json:"backup_settings,omitempty"`
	// Offsite is the state of the bucket, nil without one.
	Offsite *OffsiteStatus `json:"offsite,omitempty"`
	// ReadOnlyBucket is the URL of a bucket that the relay may restore from, but never writes to.
	ReadOnlyBucket string `json:"read_only_bucket,omitempty"`
	// Issuer is the state of the token issuer's keys, or nil without an issuer.
	Issuer *relay.IssuerState `json:"issuer,omitempty"`
	// Forecast is nil until the relay has a day of history.
	Forecast *Forecast `json:"forecast,omitempty"`
	// Conditions lists everything that is wrong, on every replica. Problems has the text of
	// each one that is not a notice.
	Conditions []Condition `json:"conditions,omitempty"`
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

// Status implements [API]. It reads counters, each job's last runs and the backup
// manifests.
func (l *Local) Status(ctx context.Context) (Status, error) {
	l.monitor.Recheck(ctx)
	s, err := l.runSurvey(ctx, true)
	if err != nil && !l.o.Relay.Damaged() {
		return s.Status, err
	}
	if err != nil { // show the cause and the next step instead of an error
		s.found = []health.Condition{health.StoreDamaged.When(relay.DamageText()), health.StatusUnreadable.When("this status is incomplete: " + err.Error())}
	}
	if s.Offsite != nil && s.Offsite.Lag > 0 { // the caller may be in AwaitBucket
		l.backups.UploadSoon()
	}
	s.add(l.backups.CheckNeverPruned(s.CreatedAt))
	if l.o.BackupSettings != nil {
		s.BackupSettings = l.o.BackupSettings()
	}
	s.Setup, s.Conditions = s.findSetup(), s.listConditions()
	s.Problems = ProblemsOf(s.Conditions)
	return s.Status, nil
}

// problemsTimeout is how long Problems waits for a shared store.
const problemsTimeout = 2 * time.Second

// Problems returns this process's problems for public health checks, apart from those in
// relay.Status. They contain no paths or commands.
func (l *Local) Problems(ctx context.Context) (list []string) {
	if l.store.IsShared() { // the database may hang
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, problemsTimeout)
		defer cancel()
	}
	l.monitor.Recheck(ctx)
	s, err := l.runSurvey(ctx, false, checkedJobs...)
	if err != nil {
		s.found = []health.Condition{health.StatusUnreadable.If(true)}
	}
	for _, c := range append(s.found, l.monitor.Reported()...) {
		if c.Severity != health.Notice && !c.Private && !slices.Contains(list, c.Summary) {
			list = append(list, c.Summary)
		}
	}
	return list
}
