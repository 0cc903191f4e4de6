package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Store is the store access that [Local] requires for jobs, backups and maintenance.
type Store interface {
	jobs.Store
	backup.Source
	Maintain(ctx context.Context) error
}

// Options configures a [Local].
type Options struct {
	Relay   *relay.Relay
	Store   Store
	Backups *backup.Folder
	// Key is the relay's private key, for drills and uploads. It is zero if unknown.
	Key wire.PrivateKey
	// IdentityFile decrypts backups for drills and verifications that name no identity.
	IdentityFile string
	// Identities are used if IdentityFile is empty.
	Identities []age.Identity
	// AllowUnencrypted permits backups without recipients in a bucket, or of a store
	// whose backups were encrypted.
	AllowUnencrypted bool
	// Offsite is nil if backups are only local.
	Offsite *Offsite
	// ReadOnlyBucket is the URL of a bucket that is only restored from. Offsite is then nil.
	ReadOnlyBucket string
	// FolderTimeout is how long Status waits for the backup folder; zero means a second.
	// Lists and jobs wait a multiple of it.
	FolderTimeout time.Duration
	// BackupSchedule and DrillSchedule have the format of jobs.CheckSchedule. An empty
	// schedule disables the job's automatic runs.
	BackupSchedule, DrillSchedule string
	// Hosted is set if hosts enrol with account tokens, so that their sessions end.
	Hosted bool
	// Issuer is nil unless this process serves a hosted relay.
	Issuer  Issuer
	Version string
	// ReplicaName names this process in the list of replicas. It need not be unique, and
	// defaults to the host name.
	ReplicaName string
	// LeaseTime is how long a replica of a shared store, its lease and its runs outlive its
	// last renewal. It renews four times as often. Zero means jobs.DefaultLeaseTime.
	LeaseTime time.Duration
	// Courier is the dispatcher that sends alerts. It is nil unless this process serves
	// the relay; alerts then stay in the store.
	Courier Courier
	// Evidence enables evidence events for backups and drills.
	Evidence bool
	// Projector writes all evidence to its sink. It is nil unless this process serves
	// the relay.
	Projector Projector
	// EvidenceProblem describes what is wrong with the evidence sink, or returns "". It may be nil.
	EvidenceProblem func(ctx context.Context) string
	// Ended, if not nil, is called after each run of a job. It must not block.
	Ended func(jobs.Run)
	// Reload applies the current configuration, or nothing on error, and returns the keys
	// of changed settings. It may be called concurrently. Nil unless the relay is serving.
	Reload func() (applied, needRestart []string, err error)
	// CertificateProblem describes what is wrong with the TLS certificate of the mail port,
	// or returns "". It is nil without TLS.
	CertificateProblem func() string
	// EnrolmentProblem describes what is wrong with who may enrol, or returns "". Public
	// health checks never show it. It is nil unless this process serves the relay.
	EnrolmentProblem func() string
	Now              func() time.Time // nil means time.Now
	Since            func() time.Duration
}

// Local implements [Service] in the process that has the store open.
type Local struct {
	o       Options
	id      string // identifies this process
	shared  bool   // the store is a store.Shared
	member  membership
	started time.Time
	jobs    *jobs.Runner
	policy  atomic.Pointer[backupPolicy]
	serves  atomic.Bool   // a relay has this desk, and not a command beside a stopped one
	folder  chan struct{} // holds a token while somebody adds to the folder of the backups or takes from it
	monitor folderMonitor
	offsite offsiteState
	denials appliedList
	config  atomic.Pointer[[]byte] // after a reload, it replaces Backups.Config
}

var _ Service = (*Local)(nil)

// RunJobs runs the scheduled jobs and the other background work until ctx is done. In a
// shared store, most of it runs only while this replica is the leader.
func (l *Local) RunJobs(ctx context.Context) error {
	l.serves.Store(true)
	ctx, stop := context.WithCancel(ctx)
	var guard sync.WaitGroup
	guard.Go(func() { l.startWatching(ctx) })
	if l.shared {
		guard.Go(func() { l.runReplica(ctx) })
		guard.Go(func() { l.keepWatching(ctx) })
	} else {
		guard.Go(func() { l.guardSpace(ctx) })
		if l.o.Offsite != nil {
			guard.Go(func() { l.runOffsite(ctx) })
		}
	}
	defer guard.Wait()
	defer stop()
	return l.jobs.Run(ctx)
}

// Close stops any unfinished runs.
func (l *Local) Close() error {
	err := l.jobs.Close()
	l.stopRenewing()
	l.awaitBegin(context.Background(), l.o.FolderTimeout)
	return err
}

func checkLimit(n int) error {
	if n < 1 || n > MaxLog {
		return fmt.Errorf("%w: limit must be 1 to %d", ErrBadRequest, MaxLog)
	}
	return nil
}

// RotateEpoch implements [Service].
func (l *Local) RotateEpoch(ctx context.Context, a Action) (string, error) {
	if err := a.check(); err != nil {
		return "", err
	}
	return l.o.Relay.RotateEpoch(ctx, a.Actor, a.Reason)
}

// Jobs implements [Service].
func (l *Local) Jobs(ctx context.Context) ([]jobs.State, error) { return l.jobs.States(ctx) }

func (l *Local) backupJob(ctx context.Context) (*jobs.State, error) {
	states, err := l.jobs.States(ctx)
	return Status{Jobs: states}.Job(JobBackup), err
}

// Runs implements [Service].
func (l *Local) Runs(ctx context.Context, f RunFilter) ([]jobs.Run, error) {
	if err := checkLimit(f.Limit); err != nil {
		return nil, err
	}
	return l.jobs.Runs(ctx, f.Job, f.Before, f.Limit)
}

// StartJob implements [Service].
func (l *Local) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	if err := (Action{Actor: q.By}).check(); err != nil {
		return jobs.Run{}, err
	}
	if q.By == jobs.BySchedule {
		return jobs.Run{}, fmt.Errorf("%w: the actor name %q is reserved", ErrBadRequest, q.By)
	}
	// A run would make a refused request count as a failed backup.
	var a BackupArgs
	if q.Job == JobBackup && json.Unmarshal(q.Args, &a) == nil {
		if err := l.checkBackupArgs(a); err != nil {
			return jobs.Run{}, err
		}
	}
	return l.jobs.Start(ctx, q)
}

// Run implements [Service].
func (l *Local) Run(ctx context.Context, id int64) (jobs.Run, error) { return l.jobs.Find(ctx, id) }

// Backups implements [Service]. It lists no other replica's folder. If a bucket is
// configured, a location that cannot be listed appears as an entry with a Problem and no
// manifest.
func (l *Local) Backups(ctx context.Context) ([]backup.Entry, error) {
	v := l.viewFolder(ctx, listTimeouts*l.o.FolderTimeout)
	switch {
	case v.err != nil && l.o.Offsite == nil:
		return nil, v.err
	case v.err != nil:
		v.list = []backup.Entry{{Path: l.o.Backups.Dir, Ours: true, Problem: v.err.Error()}}
	case l.o.Offsite == nil:
		return v.list, nil
	}
	return append(v.list, l.offsiteEntries(ctx)...), nil
}

// PruneBackups implements [Service].
func (l *Local) PruneBackups(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error) {
	done, err := l.pruneFolder(ctx, dryRun, a)
	if err != nil || l.o.Offsite == nil {
		return done, err
	}
	more, err := l.pruneOffsite(ctx, dryRun, a)
	return append(done, more...), err
}

func (l *Local) pruneFolder(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error) {
	if err := a.check(); err != nil && !dryRun {
		return nil, err
	}
	if err := l.folderReady(ctx); err != nil {
		return nil, err
	}
	return abandonable(ctx, l, true, func(ctx context.Context) ([]backup.Decision, error) {
		if dryRun {
			return l.backupFolder().Plan(ctx)
		}
		if !l.tryEnter() {
			return nil, fmt.Errorf("%w: a backup or a drill is running: try again when it has finished", ErrRefused)
		}
		defer l.leave()
		done, err := l.backupFolder().Prune(ctx)
		return done, errors.Join(err, l.logPrune(ctx, done, a))
	})
}

// enter waits for the folder of the backups, which may lie on a device that hangs.
func (l *Local) enter(ctx context.Context) error {
	select {
	case l.folder <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for another backup or drill: %w", ctx.Err())
	}
}

func (l *Local) tryEnter() bool {
	select {
	case l.folder <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l *Local) leave() { <-l.folder }

// logPrune writes to the log what a prune removed; one that removed nothing is
// no news.
func (l *Local) logPrune(ctx context.Context, done []backup.Decision, a Action) error {
	removed := []string{}
	for _, d := range done {
		if d.Remove {
			removed = append(removed, d.Path)
		}
	}
	if len(removed) == 0 {
		return nil
	}
	return l.log(ctx, "backup-prune", map[string]any{
		"v": 1, "type": "relay-backup-prune", "actor": a.Actor, "reason": a.Reason, "removed": removed, "kept": len(done) - len(removed),
	})
}

// askedLine is what the relay log says of a run that a person asked for.
type askedLine struct {
	V       int             `json:"v"`
	Type    string          `json:"type"`
	At      string          `json:"at"`
	Actor   string          `json:"actor"`
	Job     string          `json:"job"`
	Args    json.RawMessage `json:"args,omitempty"`
	Run     int64           `json:"run"`
	Confirm bool            `json:"confirm,omitempty"`
}

// logAsked writes into the relay log that somebody had a job run.
func logAsked(tx store.Tx, r jobs.Run, q jobs.Request) error {
	b, err := json.Marshal(askedLine{V: 1, Type: "relay-run-job", At: wire.FormatTime(r.StartedAt), Actor: q.By, Job: q.Job, Run: r.ID, Confirm: q.Confirm, Args: q.Args})
	if err != nil {
		return err
	}
	return tx.AppendLog(r.StartedAt.UTC(), "run-job", b)
}

// log writes a receipt to the relay log.
func (l *Local) log(ctx context.Context, op string, receipt any) error {
	b, err := json.Marshal(receipt)
	if err != nil {
		return err
	}
	// What was done was done, whoever has stopped to wait for it.
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer stop()
	at := l.o.Now().UTC()
	return l.o.Store.Update(ctx, func(tx store.Tx) error {
		return errors.Join(tx.AppendLog(at, op, b), l.happened(tx, at, receipt))
	})
}
