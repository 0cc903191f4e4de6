package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/backupjobs"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Offsite configures backups in a bucket.
type Offsite struct {
	Folder *offsite.Folder
	// Init is set if the operator asked for a new store, whatever the bucket holds.
	Init bool
	// WrongIdentity is set if the configured identity cannot decrypt new backups.
	WrongIdentity bool
}

// MergeOptions configures [MergeBucket].
type MergeOptions struct {
	Relay          *relay.Relay // from relay.Detached
	Store          Store
	Dir            string // the store's folder
	Key            wire.PrivateKey
	Log            *slog.Logger
	Bucket         *offsite.Folder
	Init, ReadOnly bool // Init is as in Offsite
	// Replaced is set if this start created the store for a key that existed before.
	Replaced bool
}

// MergeBucket merges the bucket's revocation record into a store that is about to be served.
// If the bucket cannot be read and the store may have gone back in time, it marks the store,
// so that a relay with relay.Options.RequireMerge refuses hosts until its jobs have merged it.
func MergeBucket(ctx context.Context, o MergeOptions) error {
	m := backupjobs.New(backupjobs.Options{Relay: o.Relay, Store: capability.Open(o.Store), Folder: &backup.Folder{StoreDir: o.Dir},
		Key: o.Key, Bucket: o.Bucket, NewStore: o.Init, Log: o.Log, Now: time.Now, RecoveryDegraded: isRecoveryDegraded})
	return m.MergeAtStart(ctx, o.Replaced, o.ReadOnly)
}

// OffsiteStatus is the state of the bucket at the last contact: its newest verified
// backup, the lag of its revocation record, and the last error.
type OffsiteStatus backupjobs.BucketStatus

// AccessStore is a Store that can export its revocations. A bucket requires one.
type AccessStore interface {
	Access(ctx context.Context) (offsite.Access, error)
}

// BackupArgs are the arguments of [JobBackup] and [JobBackupFile]. File is an absolute
// path for JobBackupFile, and empty for JobBackup. Redact omits mail, alerts and alert
// deliveries; with it, JobBackup runs as JobBackupFile in the store's folder. Plain turns
// encryption off. TakeOver, only for JobBackup, makes this relay the one that a recovery
// restores if two have used the bucket.
type BackupArgs backupjobs.BackupArgs

// startRedactedBackup keeps a backup without mail out of the backup folder and the bucket,
// where it would displace a full one and be chosen by a recovery.
func (l *Local) startRedactedBackup(ctx context.Context, q jobs.Request, a backupjobs.BackupArgs) (run jobs.Run, err error) {
	if a.TakeOver || q.Confirm {
		return run, fmt.Errorf("%w: a redacted backup goes into neither the backup folder nor the bucket: omit --redact", ErrBadRequest)
	}
	q.Job, a.File = JobBackupFile, l.o.Backups.StoreDir+"/"
	if q.Args, err = json.Marshal(a); err != nil {
		return run, err
	}
	return l.jobs.Start(ctx, q)
}

// DrillArgs are the arguments of [JobDrill] and [JobDrillFile]. File is an absolute
// path or an s3:// URL for JobDrillFile. It is empty for JobDrill, which uses the
// newest verified backup, off-site if there is a bucket. Identity is the path of an age
// identity file, whose content may be sent in [jobs.Request.Secret] instead of being read.
type DrillArgs backupjobs.DrillArgs

// VerifyArgs are the arguments of [JobVerify]. File is the name of a backup in the
// backup folder, an absolute path or an s3:// URL. Identity is the path of an age
// identity file.
type VerifyArgs backupjobs.VerifyArgs

// Begin removes the files left by interrupted backups and drills, and tests the backup
// folder. The caller must hold the store's lock. If the folder is slow or hangs, the
// work continues in the background.
func (l *Local) Begin() { l.backups.Begin() }

// Backups implements [Service]. Of another replica's folder, it lists only the newest
// backup, with a Problem that names the replica. If a bucket is
// configured, a location that cannot be listed appears as an entry with a Problem and no
// manifest.
func (l *Local) Backups(ctx context.Context) ([]backup.Entry, error) {
	list, err := l.backups.List(ctx)
	if err != nil {
		return nil, err
	}
	return l.addPeerBackups(ctx, list), nil
}

func (l *Local) verifyBackup(ctx context.Context, t *jobs.Task, a backupjobs.VerifyArgs) (o backupjobs.Outcome, err error) {
	if a.File, err = l.locateBackup(ctx, a.File); err != nil {
		return o, err
	}
	return l.backups.Verify(ctx, t, a)
}

// PruneBackups implements [Service].
func (l *Local) PruneBackups(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error) {
	if err := a.validate(reasonOptional); err != nil && !dryRun {
		return nil, err
	}
	l.peersForBackups(ctx) // for its warning
	return l.backups.Prune(ctx, dryRun, a.Actor, a.Reason)
}

// FlushRevocations uploads the revocations, denials and rotations that are not in the
// bucket yet. It is for a command, or a relay that has stopped its jobs. If a shared store
// has a leader, the upload is left to it.
func (l *Local) FlushRevocations(ctx context.Context) error { return l.backups.FlushRevocations(ctx) }

// SetBackupPolicy replaces both schedules ("" for none) and the number of backups that
// the next prune keeps. On error it changes nothing. Calls must not overlap.
func (l *Local) SetBackupPolicy(backupSchedule, drillSchedule string, keep int) error {
	if err := l.jobs.SetSchedules(map[string]string{JobBackup: backupSchedule, JobDrill: drillSchedule}); err != nil {
		return err
	}
	l.backups.SetPolicy(backupSchedule, drillSchedule, keep)
	return nil
}

// SetConfigFile replaces the configuration file that is kept with encrypted backups.
func (l *Local) SetConfigFile(file []byte) { l.backups.SetConfigFile(file) }
