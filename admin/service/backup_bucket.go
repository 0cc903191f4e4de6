package service

import (
	"context"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Offsite configures backups in a bucket.
type Offsite struct {
	Folder *offsite.Folder
	// Init is set if the operator asked for a new store, whatever the bucket holds.
	Init bool
	// WrongIdentity is set if the configured identity cannot decrypt new backups.
	WrongIdentity bool
	// CopyMail keeps a copy of the waiting mail in the bucket. It has no effect on a shared store.
	CopyMail bool
}

// MergeOptions configures [MergeBucket].
type MergeOptions struct {
	Relay          *relay.Control // from relay.Detached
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
	m := backupjobs.New(backupjobs.Options{Relay: o.Relay, Store: o.Store, Source: o.Store, Folder: &backup.Folder{StoreDir: o.Dir},
		Key: o.Key, Bucket: o.Bucket, NewStore: o.Init, Log: o.Log, Now: time.Now, RecoveryDegraded: isRecoveryDegraded})
	return m.MergeAtStart(ctx, o.Replaced, o.ReadOnly)
}

// HasNewestRecord reports whether the store lacks nothing of the newest revocation record in folder.
// It needs no key, because the store names the record that it last wrote or merged.
func HasNewestRecord(ctx context.Context, st Store, folder *offsite.Folder) (bool, error) {
	return backupjobs.HasNewestRecord(ctx, st, folder)
}

// FlushRevocations uploads the revocations, denials and rotations that are not in the
// bucket yet. It is for a command, or a relay that has stopped its jobs. If a shared store
// has a leader, the upload is left to it.
func (l *Local) FlushRevocations(ctx context.Context) error { return l.backups.FlushRevocations(ctx) }

// FlushMail uploads the waiting mail that is not in the bucket yet. It is for a relay that has stopped its jobs.
func (l *Local) FlushMail(ctx context.Context) error { return l.backups.FlushMail(ctx) }

func init() { registerAcknowledgement(health.BucketMailKept, (*Local).dismissKeptMail) }

// dismissKeptMail ends the condition BucketMailKept. The mail stays in the bucket until it has expired.
func (l *Local) dismissKeptMail(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return l.dismiss(ctx, a, l.backups.DismissKeptMail)
}
