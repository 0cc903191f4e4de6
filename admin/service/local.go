package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Store is the store access that [Local] requires for jobs, backups and maintenance.
type Store interface {
	store.Store
	backupjobs.Source
	Maintain(ctx context.Context) error
}

// Options configures a [Local].
type Options struct {
	Relay   *relay.Control
	Store   Store
	Backups *backup.Folder
	// Process is nil in a command, which has opened the store but does not serve it.
	Process Process
	// Key is the relay's private key, for drills and uploads. It is zero if unknown.
	Key wire.PrivateKey
	// IdentityFile decrypts backups for drills and verifications that name no identity.
	IdentityFile string
	// Identities are used if IdentityFile is empty.
	Identities []age.Identity
	// MixedAgeKeys is set if the recipients were derived from the post-quantum identities,
	// and leave out classic ones. It raises a notice.
	MixedAgeKeys bool
	// AllowUnencrypted permits backups without recipients in a bucket, or of a store
	// whose backups were encrypted.
	AllowUnencrypted bool
	// EncryptionProblem says why there are no recipients although the settings ask for encryption,
	// or returns "". Backups are then refused. It may be nil.
	EncryptionProblem func() string
	// Offsite is nil if backups are only local.
	Offsite *Offsite
	// ReadOnlyBucket is the URL of a bucket that is only restored from. Offsite is then nil.
	ReadOnlyBucket string
	// IsCopy is set if the relay runs as a rehearsal or a staging copy. ReadOnlyBucket implies it.
	IsCopy bool
	// RestoreIfEmpty is set if the relay is meant to restore itself from a bucket.
	RestoreIfEmpty bool
	// FolderTimeout is how long Status waits for the backup folder; zero means a second.
	// Lists and jobs wait a multiple of it.
	FolderTimeout time.Duration
	// BackupSchedule and DrillSchedule have the format of jobs.CheckSchedule. An empty
	// schedule disables the job's automatic runs.
	BackupSchedule, DrillSchedule string
	// PublicURL is where hosts reach the relay, without a trailing slash, or "" if unknown.
	PublicURL string
	// CheckPublicURL makes RunJobs request PublicURL regularly, and report if it stops working.
	// It also makes SetMove request the new URL.
	CheckPublicURL bool
	// InviteLinks makes the CLI print an invite as a link even when its output is not a terminal.
	InviteLinks bool
	// Hosted is set if hosts enrol with account tokens, so that their sessions end.
	Hosted  bool
	Version string
	// ReplicaName names this process in the list of replicas. It need not be unique, and
	// defaults to the host name.
	ReplicaName string
	// DatabaseDigest supplies Replica.Database.
	DatabaseDigest string
	// LeaseTime is how long a replica of a shared store, its lease and its runs outlive its
	// last renewal. It renews four times as often. Zero means jobs.DefaultLeaseTime.
	LeaseTime time.Duration
	// Evidence enables evidence events for backups and drills.
	Evidence bool
	// EvidenceProblem describes what is wrong with the evidence sink, or returns "". It may be nil.
	EvidenceProblem func(ctx context.Context) string
	// Faults, if not nil, is the hub of the loggers that the relay's other parts use. Their
	// failures then become conditions.
	Faults *fault.Hub
	// Log receives the log of the admin service and its jobs. Nil means Backups.Log.
	Log   *slog.Logger
	Now   func() time.Time     // nil means time.Now
	Since func() time.Duration // reads the monotonic clock; nil means the system's
}

// Local implements [admin.API] in the process that has the store open. It validates
// requests and hands them to the relay or to one of its components.
type Local struct {
	o         Options
	log       *slog.Logger
	parts     Parts // of o.Process
	started   time.Time
	serving   atomic.Bool // false in a command that has opened a stopped relay's store
	jobs      *jobs.Runner
	backups   *backupjobs.Manager
	replicas  *replicaSet
	uploads   *uploadSet
	issuer    *issuerSync
	monitor   *health.Monitor
	origin    originCheck
	growth    growthCache
	expiry    atomic.Pointer[expiryScan]
	rekeyScan atomic.Pointer[rekeyScan]

	statusCall fault.Single[admin.Status] // shared by concurrent calls of Conditions

	backupWarning atomic.Value // a string
	commandUpload commandUpload
	reachesURL    atomic.Bool           // see replicaReport
	unreachedURL  atomic.Pointer[error] // see Setup.PublicURLUnreached
}

// New returns a [Local] for a store that this process has open. Scheduled jobs do
// not run until [Local.RunJobs] is called.
func New(o Options) (l *Local, err error) {
	o.setDefaults()
	registry := health.NewRegistry(o.Log, o.Now)
	o.Log = o.Faults.Logger(o.Log)
	o.Faults.SetObserver(registry.Observe)
	l = &Local{o: o, log: o.Log, started: o.Now()}
	if o.Process != nil {
		l.parts = o.Process.Parts()
	}
	l.monitor = l.newMonitor(registry)
	l.replicas = newReplicaSet(o, o.Store, l.started, &l.serving)
	bucket := cmp.Or(o.Offsite, &Offsite{})
	l.backups = backupjobs.New(backupjobs.Options{
		Relay: o.Relay, Key: o.Key, IdentityFile: o.IdentityFile, Identities: o.Identities, AllowUnencrypted: o.AllowUnencrypted,
		EncryptionProblem: o.EncryptionProblem, Evidence: o.Evidence, FolderTimeout: o.FolderTimeout, BackupSchedule: o.BackupSchedule, DrillSchedule: o.DrillSchedule,
		Version: o.Version, Log: o.Log, Now: o.Now, Store: o.Store, Source: o.Store, Folder: o.Backups,
		Bucket: bucket.Folder, NewStore: bucket.Init, WrongIdentity: bucket.WrongIdentity, CopyMail: bucket.CopyMail, NeedsIdentity: o.RestoreIfEmpty, Changed: registry.Wake,
		Leader: l.replicas.elector, Started: l.started, Serving: &l.serving, RecoveryDegraded: isRecoveryDegraded, Monitors: l.listMonitors,
		BackupState: func(ctx context.Context) (*jobs.State, error) {
			states, err := l.jobs.StatesOf(ctx, admin.JobBackup)
			return admin.Status{Jobs: states}.Job(admin.JobBackup), err
		},
	})
	l.uploads = newUploadSet(o.Backups, o.Log, l.backups.CompetesForSpace)
	l.issuer = &issuerSync{o: o, issuer: l.parts.Issuer, store: o.Store, started: l.started}
	l.jobs, err = jobs.New(jobs.Options{
		Store: o.Store, Code: admin.Kind, Asked: logJobRequest, Ended: l.reportRun, Now: o.Now, Since: o.Since, Log: o.Log, LeaseTime: o.LeaseTime,
		Refused:  concernsOnlyRequest,
		Recorded: func(tx store.Tx, run jobs.Run, _ error) error { return l.backups.RecordRun(tx, run) },
		Jumped: func(ctx context.Context, by time.Duration) {
			// SuspectClock logs its own failure, and the next jump or start detects the gap again.
			_ = o.Relay.SuspectClock(ctx, fmt.Sprintf("the clock jumped by %s while the relay was running", by.Round(time.Second)))
		},
		Jobs: l.jobList(), Idle: l.awaitsNoRetry,
	})
	return l, err
}

func (o *Options) setDefaults() {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.ReplicaName == "" {
		o.ReplicaName, _ = os.Hostname() // the ID identifies a replica without a name
	}
	if o.EncryptionProblem == nil {
		o.EncryptionProblem = func() string { return "" }
	}
	o.Log = cmp.Or(o.Log, o.Backups.Log, slog.New(slog.DiscardHandler))
	o.Faults = cmp.Or(o.Faults, new(fault.Hub))
	o.FolderTimeout = cmp.Or(o.FolderTimeout, time.Second)
	o.LeaseTime = cmp.Or(o.LeaseTime, jobs.DefaultLeaseTime)
}

// now reads this process's clock, not the database's, at the precision of stored times.
func (l *Local) now() time.Time { return store.Time(l.o.Now()) }

var _ admin.API = (*Local)(nil)

// RunJobs runs the scheduled jobs, the health checks and the other background work until
// ctx is done. In a shared store, most of it runs only while this replica is the leader.
func (l *Local) RunJobs(ctx context.Context) error {
	l.serving.Store(true)
	ctx, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { l.backups.Run(ctx) })
	group.Go(func() { l.monitor.Run(ctx) })
	group.Go(func() { l.followOrigin(ctx) })
	group.Go(func() { l.followPublicURL(ctx) })
	group.Go(func() { l.followAuthority(ctx) })
	group.Go(func() { l.backfillApprovals(ctx) })
	if elector := l.replicas.elector; elector != nil {
		group.Go(func() { elector.Run(ctx, l.runAsLeader) })
	} else {
		group.Go(func() { l.followUpDeliveries(ctx) })
	}
	defer group.Wait()
	defer stop()
	if err := l.postponeAfterRestore(ctx); err != nil && ctx.Err() == nil {
		l.log.Warn("cannot check whether backups should wait for hosts to reconnect; they will not wait", "err", err)
	}
	return l.jobs.Run(ctx)
}

// runAsLeader does the work that only one replica may do, until ctx ends.
func (l *Local) runAsLeader(ctx context.Context) {
	var group sync.WaitGroup
	l.backups.BeginTerm()
	l.monitor.Wake()
	defer l.monitor.EndAll(health.JobFailing, health.SweepFailed, health.SchedulerFailing, health.TaskFailing) // the next leader retries them
	group.Go(func() { l.backups.Lead(ctx) })
	group.Go(func() { l.followUpDeliveries(ctx) })
	l.jobs.Lead(ctx, func() bool { return l.replicas.elector.Steady(ctx) })
	group.Wait()
}

// Close stops any unfinished runs, and removes unused uploads.
func (l *Local) Close() error {
	err := l.jobs.Close()
	if l.replicas.elector != nil {
		l.replicas.elector.Stop()
	}
	l.uploads.close()
	l.backups.Close()
	return err
}
