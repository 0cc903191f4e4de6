package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// PlanOptions configures [PlanRestore].
type PlanOptions struct {
	admin.RestoreAction // with File set

	Settings config.Settings
	Store    *sqlite.Store // which this process serves
	Key      wire.PrivateKey
	Epoch    string // for the restored store
	// CanServe returns why this relay would refuse the restored store.
	CanServe func(store.Reader) error
	// Reclaimer takes turns with the relay's backups.
	Reclaimer *backup.Reclaimer
	Progress  func(stage string, done, total int64)
	Log       *slog.Logger
}

// PlannedRestore is a restore that was previewed beside the serving relay, for its next start.
type PlannedRestore struct {
	Preview restore.Receipt

	o        PlanOptions
	restorer *restorer
	folder   string                   // has the download, if any
	prepared *restore.PreparedRestore // nil until Prepare
}

// PlanRestore fetches a backup and previews its restore. The caller must discard the result.
func PlanRestore(ctx context.Context, o PlanOptions) (_ *PlannedRestore, err error) {
	s := o.Settings
	if o.Identity != "" {
		s.AgeIdentity, s.AgeIdentityFile = o.Identity, ""
	}
	identities, identityErr := s.Identities("")
	r := newRestorer(s, o.Key, identities, o.Actor, o.Log)
	p := &PlannedRestore{o: o, restorer: r}
	// It is named like a drill's, so the start after a crash removes it.
	if p.folder, err = safefile.MkdirTemp(s.StoreDir, backup.DrillPrefix(r.o.Key)+"restore-"); err != nil {
		return nil, err
	}
	r.target = servingFolder{lockedFolder{s: s}, o.Store, p.folder}
	r.dryRun, r.keepDownload, r.copyOf = true, true, o.CopyOf
	r.stagedPath, r.isLatest = o.File, MeansLatest(o.Name, o.File)
	r.recordsTimeout = firstRecordsTimeout(s)
	r.o.Force, r.o.Epoch, r.o.Progress = o.Force, o.Epoch, o.Progress
	if o.Reclaimer != nil {
		r.o.Reclaimer = o.Reclaimer
	}
	r.o.Reclaimer.DryRun = o.DryRun
	r.o.Accept, r.o.MailAlways = p.accept, o.Identity != ""
	if p.Preview, err = r.restoreSource(ctx, o.File); err == nil {
		return p, nil
	}
	if errors.Is(err, backup.ErrEncrypted) {
		err = cmp.Or(identityErr, err)
	}
	return nil, errors.Join(explainRestoreError(err, "--identity FILE"), p.Discard())
}

// Discard removes the plan's files.
func (p *PlannedRestore) Discard() (err error) {
	if p.prepared != nil {
		err = p.prepared.Discard()
	}
	return errors.Join(err, os.RemoveAll(p.folder))
}

// Check returns why the relay, which still serves, should not restart for the plan.
func (p *PlannedRestore) Check(ctx context.Context) error {
	if _, err := safefile.Within(folderTimeout, func() (os.FileInfo, error) { return os.Lstat(p.restorer.chosen.path) }); err != nil {
		return classify.Restore(fmt.Errorf("the backup can no longer be read, and may have been pruned: %w", err))
	}
	in, err := store.View(ctx, p.o.Store, store.Reader.Info)
	if err != nil && !sqlite.Damaged(err) {
		return err
	}
	return p.checkEpoch(in.Epoch)
}

// checkEpoch refuses to replace another store than the plan's. A damaged one may have no epoch.
func (p *PlannedRestore) checkEpoch(epoch string) error {
	if epoch == "" || p.Preview.From == "" || epoch == p.Preview.From {
		return nil
	}
	return errkind.Refused(errors.New("the store's epoch has changed since the plan was made: repeat the restore"))
}

// accept refuses a merged store that the relay could not serve, or that replaces the wrong one.
func (p *PlannedRestore) accept(r restore.Receipt, restored store.Reader) error {
	return cmp.Or(p.checkEpoch(r.From), p.o.CanServe(restored))
}

// Prepare does all the work that can precede the stop, once actor has confirmed the plan. It finds
// any change of the backup, and any damage of the store, since the plan was made.
func (p *PlannedRestore) Prepare(ctx context.Context, actor string) error {
	o, err := p.restorer.chosenOptions(ctx)
	if err != nil {
		return err
	}
	o.Actor = actor
	if p.prepared, err = p.restorer.stages.Prepare(ctx, o); err != nil {
		return explainRestoreError(err, "--identity FILE")
	}
	if p.prepared.SHA256 != p.Preview.SHA256 {
		return errkind.Refused(fmt.Errorf("%s has changed since the plan was made", o.Source))
	}
	return nil
}

// Finish follows Prepare once the store is closed, and merges every change up to then. After an
// error the store is unchanged, unless the error matches restore.ErrRestored.
func (p *PlannedRestore) Finish(ctx context.Context) (restore.Receipt, error) {
	r := p.restorer
	lock, err := sqlite.AcquireLock(ctx, r.s.StoreDir, lockWait, nil)
	if err != nil {
		return restore.Receipt{}, classify.Store(err)
	}
	r.target, r.recordsTimeout = lockedFolder{r.s, lock}, recordsRereadTimeout
	r.warnings = slices.Clone(r.chosen.warnings)
	r.readLineage(ctx)
	if len(r.folders) > 0 && !r.foreign {
		r.folders[0].ReadAs(r.lineage)
	}
	receipt, err := r.withLateWarnings(p.prepared.Finish(ctx, lock))
	if err := lock.Release(); err != nil { // not the restore's outcome
		p.o.Log.Error("cannot release the store's lock", "err", err)
	}
	return receipt, explainRestoreError(err, "--identity FILE")
}

// servingFolder is the store that this process serves. It must be closed before it is replaced.
type servingFolder struct {
	lockedFolder
	store *sqlite.Store
	work  string
}

func (f servingFolder) hasStore() (bool, error) { return true, nil }
func (f servingFolder) workFolder() string      { return f.work }

func (f servingFolder) readState(ctx context.Context, name string) ([]byte, error) {
	return store.View(ctx, f.store, func(r store.Reader) ([]byte, error) { return r.State(name) })
}

func (f servingFolder) prepareRestore(_ context.Context, o *restore.Options) error {
	o.Serving = f.store
	return nil
}
