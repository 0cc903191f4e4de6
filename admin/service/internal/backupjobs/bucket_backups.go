package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	listingAge     = 3 * time.Second // caches the listing for the TUI's frequent polls
	listingTimeout = 5 * time.Second
)

// scaleTimeout allows for the thousands of objects that an append-only bucket may have.
func (b *bucket) scaleTimeout(d time.Duration) time.Duration {
	if b.Bucket.Client().AppendOnly() {
		return 6 * d
	}
	return d
}

// prepareUpload checks that the next backup may be uploaded, and joins the bucket. It
// precedes the backup, so that the store in the backup names the writer that uploads it.
func (b *bucket) prepareUpload(ctx context.Context, t *jobs.Task, a admin.BackupArgs) error {
	if err := b.checkUpload(len(b.Folder.Recipients) > 0 && !a.Plain); err != nil {
		return err
	}
	if t.AskedBy == jobs.BySchedule {
		if err := b.checkNotReplaced(ctx); err != nil {
			return err
		}
	}
	if !a.TakeOver {
		ctx, cancel := context.WithTimeout(ctx, b.scaleTimeout(listingTimeout))
		defer cancel()
		_ = b.Bucket.Join(ctx) // the upload will report any failure
		return nil
	}
	if err := b.Bucket.TakeOver(ctx); err != nil {
		return fmt.Errorf("take over the bucket: %w", err)
	}
	b.Log.Warn("this relay took over the bucket; a recovery now restores it", "asked_by", t.AskedBy)
	return nil
}

// checkNotReplaced refuses to let a store that started empty by accident become the
// newest in the bucket. Only the operator's own backup does that.
func (b *bucket) checkNotReplaced(ctx context.Context) error {
	_, _ = b.listRecent(ctx) // the upload will report any failure
	v, err := b.readView(ctx)
	if err == nil && v.earlierStore {
		return fmt.Errorf("%w: %s", errkind.ErrRefused, health.BucketEarlierStore.If(true).Text())
	}
	return err
}

// unsentBackup returns the backup that a scheduled retry should upload. Taking another
// for every retry would push the older ones out of the folder during an outage.
func (b *bucket) unsentBackup(ctx context.Context, t *jobs.Task) (backup.Manifest, bool) {
	b.mu.Lock()
	manifest := b.unsent
	b.mu.Unlock()
	if manifest == nil || t.AskedBy != jobs.BySchedule {
		return backup.Manifest{}, false
	}
	next := jobs.NextAfter(b.Policy().Backup.Spec, manifest.At)
	retry := next.IsZero() || next.After(b.now())
	if retry && b.Leader != nil { // another replica may have uploaded a newer one
		j, err := b.BackupState(ctx)
		if err != nil {
			return *manifest, false
		}
		retry = j.LastOK == nil || j.LastOK.StartedAt.Before(manifest.At)
	}
	return *manifest, retry
}

// noteUpload remembers a backup whose upload failed, for a retry, unless its file is gone.
func (b *bucket) noteUpload(manifest backup.Manifest, err error) {
	manifest.Removed, manifest.Pruned = nil, nil // this run has reported them
	b.mu.Lock()
	b.unsent = &manifest
	if err == nil || errors.Is(err, os.ErrNotExist) {
		b.unsent = nil
	}
	b.mu.Unlock()
	b.requestAudit()
}

// uploadBackup sends a backup to the bucket and prunes the older ones there. On success it
// returns o, the outcome of taking the backup, with that of the upload added.
func (b *bucket) uploadBackup(ctx context.Context, t *jobs.Task, manifest backup.Manifest, p period, o Outcome) (Outcome, error) {
	file, err := safefile.Open(manifest.File)
	if err != nil {
		return Outcome{}, err
	}
	defer file.Close()
	created, err := b.storeCreated(ctx)
	if err != nil {
		return Outcome{}, err
	}
	if err := b.acquire(ctx); err != nil {
		return Outcome{}, err
	}
	defer b.release()
	if err := t.Check(ctx); err != nil {
		return Outcome{}, err
	}
	local := offsite.Local{File: file, Manifest: manifest, StoreDir: b.Folder.StoreDir, StoreCreated: created}
	local.Manifest.Unscheduled = !p.due // the folder's scheduled backup may have failed to upload
	sent, err := b.Bucket.Upload(ctx, b.Key, local, b.throttleProgress(t.Progress))
	if err != nil {
		return Outcome{}, err
	}
	manifest.Offsite = sent.Path
	o.detail += "; uploaded and checked" // a stored format, by which a status recognises the clause
	o.addWarning(ctx, "the upload was not recorded in the relay log", b.appendLog(ctx, "backup-upload", backupLogEntry{sent.Receipt, t.AskedBy}))
	var done []backup.Decision
	var notes []string
	if b.Bucket.Client().AppendOnly() {
		o.detail += "; the bucket is append-only"
	} else if err = t.Check(ctx); err == nil && !manifest.AfterRestore {
		done, notes, err = b.applyRetention(ctx, offsite.Retention{StoreCreated: created, Checked: sent.Name, NewHosts: manifest.NewHosts})
	}
	pruned := backup.RemovedPaths(done)
	manifest.Pruned = slices.Concat(manifest.Pruned, pruned)
	o.result, o.removed = manifest, slices.Concat(o.removed, pruned)
	o.detail += b.logNotes(notes)
	o.addWarning(ctx, "older off-site backups could not be removed", errors.Join(err, b.logPrune(ctx, done, t.AskedBy, "after an upload")))
	_, _ = b.listBackups(ctx, 0) // the audit that follows reports a failure
	return o, nil
}

// applyRetention prunes the bucket. A degraded recovery may have passed over another relay with
// this key, whose backups and revocations then exist only in the bucket. Other relays' objects are
// therefore kept while the recovery counts as degraded.
func (b *bucket) applyRetention(ctx context.Context, r offsite.Retention) (done []backup.Decision, notes []string, err error) {
	f := b.currentFolder()
	r.Keep, r.KeepAll, r.KeepDaily, r.Zone = f.Keep, f.KeepAll, f.KeepDaily, f.Zone
	if r.SpareOthers, err = store.View(ctx, b.Store, b.RecoveryDegraded); err != nil {
		return nil, nil, err
	}
	return b.Bucket.Prune(ctx, r)
}

// logNotes logs what a prune left in the bucket, and returns it as the end of a run's detail.
func (b *bucket) logNotes(notes []string) (detail string) {
	for _, note := range notes {
		b.Log.Warn("pruning did not free all space", "reason", note)
		detail += "; " + note
	}
	return detail
}

func (b *bucket) acquire(ctx context.Context) error {
	if err := b.writing.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait for an upload: %w", err)
	}
	return nil
}

func (b *bucket) release() { b.writing.Release(1) }

func (b *bucket) storeCreated(ctx context.Context) (time.Time, error) {
	in, err := store.View(ctx, b.Store, store.Reader.Info)
	return in.CreatedAt, err
}

func (b *bucket) pruneBackups(ctx context.Context, dryRun bool, actor, reason string) ([]backup.Decision, error) {
	created, err := b.storeCreated(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.acquire(ctx); err != nil {
		return nil, err
	}
	defer b.release()
	if !dryRun {
		errAllowed := b.checkUpload(true)
		errRunning := b.checkNoUpload(ctx)
		if err := cmp.Or(errAllowed, errRunning); err != nil {
			return nil, err
		}
	}
	done, notes, err := b.applyRetention(ctx, offsite.Retention{StoreCreated: created, DryRun: dryRun})
	if dryRun {
		return done, err
	}
	b.logNotes(notes)
	_, _ = b.listBackups(ctx, 0) // it only refreshes status
	return done, errors.Join(err, b.logPrune(ctx, done, actor, reason))
}

// listRecent is listBackups for a caller that accepts a recent listing and cannot wait long.
func (b *bucket) listRecent(ctx context.Context) ([]offsite.Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, b.scaleTimeout(listingTimeout))
	defer cancel()
	return b.listBackups(ctx, listingAge)
}

// listCurrent is like listRecent, but lists the bucket again if the recent listing lacks the
// backup that another replica took last.
func (b *bucket) listCurrent(ctx context.Context) ([]offsite.Backup, error) {
	list, err := b.listRecent(ctx)
	if err != nil || b.Leader == nil || !b.lacksPeerBackup(ctx, list) {
		return list, err
	}
	ctx, cancel := context.WithTimeout(ctx, b.scaleTimeout(listingTimeout))
	defer cancel()
	return b.listBackups(ctx, 0)
}

// lacksPeerBackup returns false while the database is down, when no replica takes a backup.
func (b *bucket) lacksPeerBackup(ctx context.Context, list []offsite.Backup) bool {
	ctx, cancel := context.WithTimeout(ctx, listingAge)
	defer cancel()
	last, err := store.View(ctx, b.Store, func(r store.Reader) (backupRecord, error) {
		return store.EntryJSON[backupRecord](r, entryBackup, backupKey)
	})
	if err != nil || last.By == "" || last.By == b.Leader.ID {
		return false
	}
	return !slices.ContainsFunc(list, func(e offsite.Backup) bool { return e.Receipt.SHA256 == last.Receipt.SHA256 })
}
