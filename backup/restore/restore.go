package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// Run replaces the store with the backup at source, under a new epoch. source is an absolute path,
// or the s3:// URL of a backup or a folder. Queued mail, revocations and other access changes since
// the backup are merged in from the current store and the bucket. The replacement is one atomic rename.
//
// [backup.ErrBad], [backup.ErrEncrypted] and [fs.ErrNotExist] report a problem with the backup.
// [backup.ErrRefused] and [store.ErrOtherKey] protect the current store. An error after the
// rename is [ErrRestored], and the receipt is then valid.
func Run(ctx context.Context, source string, o Options) (Receipt, error) {
	return newRestorer(o).restoreSource(ctx, source)
}

// File is like [Run], but restores only the file at path, as a drill does. It uses neither the bucket
// nor another copy, and writes no failure mark, configuration file or evidence event.
func File(ctx context.Context, path string, o Options) (Receipt, error) {
	return newFileRestorer(path, o).runJob(ctx, nil)
}

// ErrRestored means that the store was replaced, but a later step failed.
var ErrRestored = errors.New("the backup was restored")

// restorer chooses the copy of a backup to restore, runs a job for each one that it tries, and
// reads the bucket for them.
type restorer struct {
	Options
	fileOnly bool // see File

	requested string // the caller's source, which is a temporary copy if CopyOf is set
	chosen    chosenBackup
	attempted string       // the path or URL of the copy that was tried last
	object    bucketObject // the copy in a bucket that was tried last

	hadStore bool
	folders  []*offsite.Folder // bucket folders that may have revocation records
	own      *offsite.Folder   // the configured one; kept for its cache
	newest   *offsite.Record   // record of the backup's store; has the latest configuration
	noBackup bool              // only records are restored
	lineage  []byte            // the replaced store's state.OffsiteWriter, or nil
	warnings warningList

	// mailFolders are those whose records were read. Without its holds and purges, a folder's mail must wait.
	mailFolders []*offsite.Folder
	mailThrough time.Time // see offsite.MailReader.Through

	configActive bool   // a restored configuration file now applies
	configNote   string // says where a configuration file was written

	// recordsTimeout limits a read of the revocation records if a store is being replaced, because
	// the relay is down meanwhile. 0 means no limit.
	recordsTimeout time.Duration
	lastRecords    map[string]bucketRecords // by the folder's URL

	// These let a Plan restore exactly what it has previewed.
	planFolder   string      // keeps the download
	planWarnings warningList // those from the search for the chosen backup
	foreign      bool        // folders[0] is read as another relay

	accept func(r Receipt, restored store.Reader) error // lets a Plan refuse the new store; may be nil
}

// chosenBackup is the file that a source resolved to.
type chosenBackup struct {
	path   string
	source string         // names it in the receipt, errors and logs
	stream *backup.Stream // if set, it is read instead of path
}

func newRestorer(o Options) *restorer {
	o.setDefaults()
	o.Reclaimer.DryRun = o.DryRun && !o.IsPlan
	r := &restorer{Options: o, lastRecords: map[string]bucketRecords{}}
	if o.AtStart {
		r.recordsTimeout = o.firstRecordsTimeout()
	}
	return r
}

func newFileRestorer(path string, o Options) *restorer {
	r := newRestorer(o)
	r.fileOnly, r.chosen = true, chosenBackup{path: path, source: cmp.Or(o.CopyOf, path)}
	return r
}

// restoreSource restores source, an absolute path or an s3:// URL.
func (r *restorer) restoreSource(ctx context.Context, source string) (_ Receipt, err error) {
	r.requested = source
	if r.hadStore, err = r.HasStore(); err != nil {
		return Receipt{}, err
	}
	r.readLineage(ctx)
	if r.IsLatest {
		return r.restoreLatest(ctx, source)
	}
	return r.restoreNamed(ctx, source)
}

// restoreCopy restores the file or object at source, or the newest backup of a folder in a bucket.
func (r *restorer) restoreCopy(ctx context.Context, source string) (Receipt, error) {
	if r.CopyOf != "" && source == r.requested {
		return r.restoreFile(ctx, source, r.CopyOf)
	}
	if !offsite.IsURL(source) {
		return r.restoreFile(ctx, source, source)
	}
	folder, name, err := r.ResolveURL(ctx, source, r.Key)
	if err != nil {
		return Receipt{}, err
	}
	folder.ReadAs(r.lineage)
	r.folders, r.foreign = []*offsite.Folder{folder}, false
	if name == "" {
		return r.restoreNewest(ctx, folder)
	}
	b, err := folder.Find(ctx, name)
	if err != nil {
		return Receipt{}, err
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
	r.lineage, err = r.readState(ctx, state.OffsiteWriter)
	if sqlite.Unwritable(err) { // warn now, as the restore may not hit this error
		r.warnings.addLosses("the replaced store could not be read at first, so any bucket was read as after a lost volume: " + display.OneLine(err))
	} else if err != nil && !errors.Is(err, store.ErrNotFound) { // the restore reports what is wrong with the store
		r.Log.Warn("cannot read which relay this store is; reading the bucket as after a lost volume", "err", err)
	}
}

func (r *restorer) restoreFile(ctx context.Context, path, source string) (Receipt, error) {
	return r.restoreChosen(ctx, chosenBackup{path: path, source: source})
}

func (r *restorer) restoreChosen(ctx context.Context, b chosenBackup) (_ Receipt, err error) {
	defer func() {
		lacksKey := errors.Is(err, backup.ErrNoKey) || errors.Is(err, store.ErrOtherKey)
		if lacksKey && !r.hadStore {
			err = fmt.Errorf("%w; %s", err, cmp.Or(r.KeyLostHint, KeyLostHint(b.source)))
		}
	}()
	r.attempted, r.chosen, r.planWarnings = b.source, b, slices.Clone(r.warnings)
	if r.Database != nil && r.Database.Exists() {
		if err := r.Database.ExportStore(ctx, r.Key, r.Progress); err != nil {
			return Receipt{}, err
		}
	}
	if r.DryRun {
		return r.runJob(ctx, r)
	}
	return r.withLateWarnings(r.runJob(ctx, r))
}

// KeyLostHint explains how to recover from source without its relay key.
func KeyLostHint(source string) string {
	return "if that key is lost, run agentmbx relay restore " + input.ShellQuote(source) + " --key-lost, then agentmbx relay rekey"
}
