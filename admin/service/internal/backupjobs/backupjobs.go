// Package backupjobs runs a relay's backups, drills and verifications, and maintains the
// two places that hold backups.
//
// [Manager] has the jobs. It uses a folder, which guards against a backup folder that
// hangs, and a bucket, which keeps the off-site copies and the revocation record current.
// The bucket's mailUploader and mailKeeper do the same for the waiting mail.
package backupjobs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"filippo.io/age"
	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/leader"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures a [Manager]. Fields without a comment are those of service.Options.
type Options struct {
	Relay                         *relay.Control
	Key                           wire.PrivateKey
	IdentityFile                  string
	Identities                    []age.Identity
	AllowUnencrypted, Evidence    bool
	EncryptionProblem             func() string
	FolderTimeout                 time.Duration
	BackupSchedule, DrillSchedule string
	Version                       string
	Log                           *slog.Logger
	Now                           func() time.Time

	Store                   store.Store // runs transactions
	Source                  Source      // the same store, for copying it
	Folder                  *backup.Folder
	Bucket                  *offsite.Folder // nil if backups are only local
	NewStore, WrongIdentity bool            // see service.Offsite
	CopyMail                bool            // likewise
	Leader                  *leader.Elector // nil unless the store is shared
	Started                 time.Time       // when this process started
	Serving                 *atomic.Bool    // false in a command that has opened a stopped relay's store
	// NeedsIdentity is set if the relay is meant to restore itself, and so needs an age identity.
	NeedsIdentity bool
	// Changed is called after each sync of the bucket, which may have changed its conditions.
	Changed func()
	// BackupState returns the state of JobBackup.
	BackupState func(context.Context) (*jobs.State, error)
	// RecoveryDegraded reports whether a degraded recovery is waiting to be acknowledged.
	RecoveryDegraded func(store.Reader) (bool, error)
	// Monitors is as in offsite.MonitoredMember. It may be nil.
	Monitors func() []string
}

// Manager runs the backup jobs of one store. It is safe for concurrent use.
type Manager struct {
	*env
	folderWorker *folder                    // monitors Options.Folder, and serialises the work in it
	bucketWorker *bucket                    // keeps Options.Bucket in sync; nil if backups are only local
	last         atomic.Pointer[LastBackup] // the result of this process's last run of JobBackup
	uploading    atomic.Bool                // a run of JobBackup has written its file
	spaceHold    spaceHold
	filesInUse   filesInUse
	former       formerKeys
}

// New returns a Manager. It performs no I/O.
func New(o Options) *Manager {
	e := &env{Options: o}
	e.storePolicy(Schedule{o.BackupSchedule, o.Started}, Schedule{o.DrillSchedule, o.Started}, o.Folder.Keep, o.Folder.KeepDaily)
	m := &Manager{env: e, folderWorker: &folder{env: e, lock: semaphore.NewWeighted(1)}}
	if o.Bucket != nil {
		e.Bucket = o.Bucket.As(bucketMember{o.Store, o.Folder.StoreDir, o.RecoveryDegraded, o.Monitors}, o.Key)
		m.bucketWorker = newBucket(e)
	}
	return m
}

// Run does the background work until ctx ends. With a shared store, the leader must also
// call [Manager.Lead].
func (m *Manager) Run(ctx context.Context) {
	var group sync.WaitGroup
	group.Go(func() { m.folderWorker.checkAtStart(ctx) })
	if m.Leader == nil {
		group.Go(func() { m.folderWorker.guardSpace(ctx) })
		group.Go(func() { m.Lead(ctx) })
	}
	group.Wait()
}

// Lead does the background work that only one process of a store may do, until ctx ends.
func (m *Manager) Lead(ctx context.Context) {
	if err := m.followRecipients(ctx); ctx.Err() == nil {
		fault.Task(m.Log, "check whether the age recipient has changed", err)
	}
	b := m.bucketWorker
	if b == nil {
		return
	}
	ctx, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { b.keeper.run(ctx) })
	group.Go(func() { (&hostWatcher{bucket: b, backupFolder: m.folderWorker}).run(ctx) })
	if b.Leader == nil { // with the copy turned off, it only frees space
		group.Go(func() { b.uploader.run(ctx) })
	}
	b.keepInSync(ctx) // it also returns when the term has ended
	stop()
	group.Wait()
}

// Begin removes temporary files and tests the backup folder; see service.Local.Begin.
func (m *Manager) Begin() { m.folderWorker.beginCleanup() }

// Close waits briefly for the work that Begin started.
func (m *Manager) Close() { m.folderWorker.awaitCleanup(m.FolderTimeout) }

// Outcome is the result of a job. Jobs return it instead of writing to their task,
// because a job that hangs is abandoned and may finish later.
type Outcome struct {
	result any
	detail string
	warned bool // see addWarning
	// removed lists the backups that the job has removed, even if it then failed.
	removed []string
}

// Job adapts a method of [Manager] to jobs.Job.Do. It decodes the arguments strictly.
func Job[A any](run func(context.Context, *jobs.Task, A) (Outcome, error)) func(context.Context, *jobs.Task) (string, error) {
	return func(ctx context.Context, t *jobs.Task) (string, error) {
		var args A
		if len(t.Args) > 0 {
			d := json.NewDecoder(bytes.NewReader(t.Args))
			d.DisallowUnknownFields()
			if err := d.Decode(&args); err != nil {
				return "", fmt.Errorf("%w: %w", errkind.ErrBadRequest, err)
			}
		}
		o, err := run(ctx, t, args)
		t.Result = o.result
		return o.detail + backup.RemovalNote(o.removed), withRemoved(err, o.removed)
	}
}
