package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// downloadFolder, in the store's folder, holds a backup while it is restored.
const downloadFolder = "download.partial"

// restorer restores a file or a backup in a bucket, together with the newest
// revocations and the configuration file.
type restorer struct {
	s        config.Settings
	o        restore.Options
	stages   *restore.Restorer
	dryRun   bool
	target   lockedStore
	ownStore bool // this process made the current store, so no other relay serves it

	isLatest  bool         // the source is what restore.Latest resolved to
	attempted string       // the path or URL of the copy that was tried last
	object    bucketObject // the copy in a bucket that was tried last

	hadStore bool
	folders  []*offsite.Folder // bucket folders that may have revocation records
	own      *offsite.Folder   // the configured one; kept for its cache
	newest   *offsite.Record   // record of the backup's store; has the latest configuration
	noBackup bool              // only records are restored
	lineage  []byte            // the replaced store's offsite.StateName, or nil
	warnings restoreWarnings

	// mailFolders are those whose records were read. Without its holds and purges, a folder's mail must wait.
	mailFolders []*offsite.Folder
	mailThrough time.Time // see offsite.MailReader.Through

	configActive bool   // a restored configuration file now applies
	configNote   string // says where a configuration file was written

	// recordsTimeout limits a read of the revocation records if a store is being replaced, because
	// the relay is down meanwhile. 0 means no limit.
	recordsTimeout time.Duration
	lastRecords    map[string]bucketRecords // by the folder's URL

	// These let a PlannedRestore restore exactly what it has previewed.
	keepDownload bool
	copyOf       string // if set, the name to show for stagedPath, which is a temporary copy
	stagedPath   string
	foreign      bool // folders[0] is read as another relay
	chosen       chosenBackup
}

// chosenBackup is the file that a source resolved to.
type chosenBackup struct {
	path, source string
	warnings     restoreWarnings // from the search for it
}

func newRestorer(s config.Settings, key wire.PrivateKey, identities []age.Identity, actor string, log *slog.Logger) *restorer {
	r := &restorer{s: s, stages: new(restore.Restorer), lastRecords: map[string]bucketRecords{}}
	r.o = restore.Options{StoreDir: s.StoreDir, Key: key.Public(), PrivateKey: key, Actor: actor,
		Version: cmdutil.Version, Log: log, Evidence: restoreEvent, EvidenceIfOn: !s.Evidence.On}
	r.o.Reclaimer = NewReclaimer(s, key.Public(), log)
	r.o.MailAlways, r.o.Identities = s.DatabaseURL != "", identities
	return r
}

// restoreSource restores source, an absolute path or an s3:// URL.
func (r *restorer) restoreSource(ctx context.Context, source string) (_ restore.Receipt, err error) {
	if r.hadStore, err = r.target.hasStore(); err != nil {
		return restore.Receipt{}, err
	}
	r.readLineage(ctx)
	if r.isLatest {
		return r.restoreLatest(ctx, source)
	}
	return r.restoreNamed(ctx, source)
}

// restoreCopy restores the file or object at source, or the newest backup of a folder in a bucket.
func (r *restorer) restoreCopy(ctx context.Context, source string) (restore.Receipt, error) {
	if r.copyOf != "" && source == r.stagedPath {
		return r.restoreFile(ctx, source, r.copyOf)
	}
	if !offsite.IsURL(source) {
		return r.restoreFile(ctx, source, source)
	}
	folder, name, err := ResolveBackupURL(ctx, r.s, source, r.o.Key)
	if err != nil {
		return restore.Receipt{}, err
	}
	folder.ReadAs(r.lineage)
	r.folders, r.foreign = []*offsite.Folder{folder}, false
	if name == "" {
		return r.restoreNewest(ctx, folder)
	}
	b, err := folder.Find(ctx, name)
	if err != nil {
		return restore.Receipt{}, err
	}
	if b.Foreign { // another relay with this key wrote it, so merge that relay's revocations
		folder.ReadAsWriterOf(b)
		r.foreign = true
	}
	return r.restoreObject(ctx, folder, b)
}

// readLineage makes a restore in place use the replaced store's own backups and revocations
// in the bucket, and not those of a copy that ran while it was stopped.
func (r *restorer) readLineage(ctx context.Context) {
	if !r.hadStore {
		return
	}
	var err error
	r.lineage, err = r.target.readState(ctx, offsite.StateName)
	if sqlite.Unwritable(err) { // warn now, as the restore may not hit this error
		r.warnings.addLosses("the replaced store could not be read at first, so any bucket was read as after a lost volume: " + display.OneLine(err))
	} else if err != nil && !errors.Is(err, store.ErrNotFound) { // the restore reports what is wrong with the store
		r.o.Log.Warn("cannot read which relay this store is; reading the bucket as after a lost volume", "err", err)
	}
}

// localBackups returns the relay's backups in the backup folder, newest first. It includes
// those with a failure mark or the wrong size: a restore checks the file itself, and reports it.
func (r *restorer) localBackups(ctx context.Context) []backup.Entry {
	folder := &backup.Folder{Dir: r.s.BackupDir, StoreDir: r.s.StoreDir, Key: r.o.Key}
	list, err := safefile.Within(lostStoreTimeout, func() ([]backup.Entry, error) { return folder.List(ctx) })
	if err != nil {
		r.o.Log.Warn("cannot list the backup folder; ignoring local backups", "err", err)
	}
	return slices.DeleteFunc(list, func(e backup.Entry) bool {
		if e.Verified || !e.FailedAt.IsZero() {
			return false
		}
		unusable := !e.Ours || !e.Receipt.Verified || !isFileEntry(e.Path)
		mayBeOurs := e.Ours || e.Receipt.Key().IsZero()
		if unusable && mayBeOurs {
			r.o.Log.Warn("ignoring a local backup", "backup", e.Path, "problem", e.Problem)
		}
		return unusable
	})
}

func (r *restorer) restoreFile(ctx context.Context, path, source string) (_ restore.Receipt, err error) {
	defer func() {
		lacksKey := errors.Is(err, backup.ErrNoKey) || errors.Is(err, sqlite.ErrOtherKey)
		if lacksKey && !r.hadStore {
			err = fmt.Errorf("%w; %s", err, keyLostHint(r.s, source, "FINGERPRINT"))
		}
	}()
	r.attempted = source
	r.chosen = chosenBackup{path, source, slices.Clone(r.warnings)}
	o, err := r.chosenOptions(ctx)
	if err != nil {
		return restore.Receipt{}, err
	}
	if r.dryRun {
		return r.stages.Preview(ctx, o)
	}
	return r.withLateWarnings(r.stages.Restore(ctx, o))
}

// chosenOptions returns the options that restore r.chosen into r.target.
func (r *restorer) chosenOptions(ctx context.Context) (restore.Options, error) {
	o := r.o
	o.File, o.Source, o.Access = r.chosen.path, r.chosen.source, r.readRevocations
	o.Mail, o.Cutoff = r.readMail, r.cutoff
	o.Warnings = func() []string { return r.warnings.texts() }
	o.Losses = func() []string { return r.warnings.losses() }
	o.Record = func(report backup.Report, verifyErr error) { r.recordCheck(ctx, report, verifyErr) }
	o.Config = func(file []byte) (err error) {
		r.configNote, err = r.writeConfig(file)
		return err
	}
	err := r.target.prepareRestore(ctx, &o)
	o.HadLock = o.HadLock || r.ownStore
	return o, err
}

// withLateWarnings adds to a restore's result what was not known at the merge.
func (r *restorer) withLateWarnings(receipt restore.Receipt, err error) (restore.Receipt, error) {
	if r.configNote != "" {
		receipt.Warnings = append(receipt.Warnings, r.configNote)
	}
	if err == nil && receipt.Rollback != "" {
		if warning := r.target.rollbackWarning(receipt.Rollback, r.reclaimable); warning != "" {
			receipt.Warnings = append(receipt.Warnings, warning)
		}
	}
	return receipt, err
}

// reclaimable estimates the space that the backup after this restore will gain: that of a temporary
// copy of the source and, with a bucket, that of the older local backups.
func (r *restorer) reclaimable() (size int64) {
	if info, err := os.Lstat(r.chosen.path); err == nil && r.chosen.path != r.chosen.source {
		size = info.Size()
	}
	if r.s.BackupURL == "" {
		return size
	}
	for i, e := range r.localBackups(context.Background()) {
		if i > 0 {
			size += e.Receipt.Bytes
		}
	}
	return size
}

// writeConfig puts back the configuration file of a lost volume. Wherever that could
// change a working setup or only one replica, it writes the file under a name that is not read.
func (r *restorer) writeConfig(file []byte) (note string, err error) {
	removed := r.newest != nil && len(r.newest.Config) == 0 // removed since the backup, perhaps on purpose
	if r.newest != nil && !removed {
		file = r.newest.Config
	}
	if len(file) == 0 || string(file) == r.s.File {
		return "", nil
	}
	path := filepath.Join(r.s.StoreDir, backup.ConfigFile)
	r.configActive = r.target.ownsConfigFile() && !r.hadStore && r.s.File == "" && !removed && config.FitsStore(file)
	note = "the configuration file was restored to " + path
	if !r.configActive {
		path += ".restored"
		note = "the saved configuration file differs from the one in use: see " + path
	}
	tmp, err := safefile.CreateTemp(r.s.StoreDir, ".config-*.partial")
	if err != nil {
		return "", err
	}
	return note, safefile.WriteVia(tmp, path, file, true)
}
