package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	listingAge     = 3 * time.Second // a TUI asks more often than this
	listingTimeout = 5 * time.Second
)

// backupAndUpload is the backup job. The upload does not hold the backup folder, so a
// slow bucket cannot keep old backups from giving way to mail.
func (l *Local) backupAndUpload(ctx context.Context, t *jobs.Task) (detail string, err error) {
	if l.o.Offsite == nil {
		return l.inFolder(l.backup)(ctx, t)
	}
	var a BackupArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	if err := l.checkUpload(len(l.o.Backups.Recipients) > 0 && !a.Plain); err != nil {
		return "", err
	}
	if t.AskedBy == jobs.BySchedule {
		if err := l.checkNotReplaced(ctx); err != nil {
			return "", err
		}
	}
	if err := l.joinBucket(ctx, a.TakeOver, t.AskedBy); err != nil {
		return "", err
	}
	r, retry := l.unsentBackup(t)
	if retry && l.shared { // another replica may have uploaded a newer one
		j, err := l.backupJob(ctx)
		retry = err == nil && (j.LastOK == nil || j.LastOK.StartedAt.Before(r.At))
	}
	detail = filepath.Base(r.File)
	if !retry {
		if detail, err = l.inFolder(l.backup)(ctx, t); err != nil {
			return "", err
		}
		r = t.Result.(backup.Receipt)
	}
	t.Result = nil
	uploaded, err := l.onFile(func(ctx context.Context, t *jobs.Task) (string, error) { return l.upload(ctx, r, t) })(ctx, t)
	l.offsite.mu.Lock()
	l.offsite.unsent = &r
	if err == nil || errors.Is(err, os.ErrNotExist) {
		l.offsite.unsent = nil
	}
	l.offsite.mu.Unlock()
	l.offsite.requestAudit()
	if err == nil {
		return detail + uploaded, nil
	}
	if t.AskedBy != jobs.BySchedule && l.serves.Load() { // the scheduler retries only its own runs
		err = errors.Join(err, l.wantBackup(context.WithoutCancel(ctx), "an upload failed"))
	}
	return "", fmt.Errorf("the backup is in %s, but not off-site: %w", r.File, err)
}

// joinBucket precedes a backup, so that the store in it names the writer that uploads it.
func (l *Local) joinBucket(ctx context.Context, takeOver bool, actor string) error {
	if !takeOver {
		ctx, cancel := context.WithTimeout(ctx, listingTimeout)
		defer cancel()
		_ = l.o.Offsite.Folder.Join(ctx) // the upload reports a failure
		return nil
	}
	if err := l.o.Offsite.Folder.TakeOver(ctx); err != nil {
		return fmt.Errorf("take over the bucket: %w", err)
	}
	l.o.Backups.Log.Warn("this relay took over the bucket; a recovery now restores it", "asked_by", actor)
	return nil
}

// checkNotReplaced refuses to let a store that started empty by accident become the
// newest in the bucket. Only the operator's own backup does that.
func (l *Local) checkNotReplaced(ctx context.Context) error {
	listing, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	_, _ = l.listOffsite(listing, listingAge) // the upload reports a failure
	v, err := l.viewOffsite(ctx)
	if err == nil && v.earlierStore {
		return fmt.Errorf("%w: %s", ErrRefused, earlierStoreText)
	}
	return err
}

// unsentBackup returns the backup that a scheduled retry should upload. Taking another
// for every retry would push the older ones out of the folder during an outage.
func (l *Local) unsentBackup(t *jobs.Task) (backup.Receipt, bool) {
	l.offsite.mu.Lock()
	defer l.offsite.mu.Unlock()
	r := l.offsite.unsent
	if r == nil || t.AskedBy != jobs.BySchedule {
		return backup.Receipt{}, false
	}
	next := jobs.NextAfter(l.policy.Load().backup.spec, r.At)
	return *r, next.IsZero() || next.After(l.now())
}

// upload sends a backup to the bucket and prunes the older ones there.
func (l *Local) upload(ctx context.Context, r backup.Receipt, t *jobs.Task) (detail string, err error) {
	file, err := os.Open(r.File)
	if err != nil {
		return "", err
	}
	defer file.Close()
	created, err := l.storeCreated(ctx)
	if err != nil {
		return "", err
	}
	release, err := l.offsite.acquire(ctx)
	if err != nil {
		return "", err
	}
	defer release()
	if err := t.Check(ctx); err != nil {
		return "", err
	}
	b, err := l.o.Offsite.Folder.Upload(ctx, l.o.Key, offsite.Local{File: file, Manifest: r, StoreDir: l.o.Backups.StoreDir, StoreCreated: created}, l.paced(t.Progress))
	if err != nil {
		return "", err
	}
	r.Offsite = b.Path
	t.Result, detail = r, "; uploaded and checked"
	if err := l.log(ctx, "backup-upload", backupLine{b.Receipt, t.AskedBy}); err != nil {
		detail += troubled + "the upload was not recorded in the relay log: " + err.Error()
	}
	var done []backup.Decision
	if err = t.Check(ctx); err == nil {
		done, err = l.o.Offsite.Folder.Prune(ctx, offsite.Retention{Keep: l.policy.Load().keep, StoreCreated: created, Checked: b.Name})
	}
	if err = errors.Join(err, l.logPrune(ctx, done, Action{Actor: t.AskedBy, Reason: "after an upload"})); err != nil {
		detail += troubled + "older off-site backups could not be removed: " + err.Error()
	}
	_, _ = l.listOffsite(ctx, 0) // the audit that follows reports a failure
	return detail, nil
}

func (s *offsiteState) acquire(ctx context.Context) (release func(), err error) {
	select {
	case s.writing <- struct{}{}:
		return func() { <-s.writing }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for an upload: %w", ctx.Err())
	}
}

func (l *Local) storeCreated(ctx context.Context) (time.Time, error) {
	var in store.Info
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) { in, err = r.Info(); return err })
	return in.CreatedAt, err
}

// pruneOffsite is PruneBackups for the bucket.
func (l *Local) pruneOffsite(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error) {
	created, err := l.storeCreated(ctx)
	if err != nil {
		return nil, err
	}
	release, err := l.offsite.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	if !dryRun {
		if err := cmp.Or(l.checkUpload(true), l.checkNoUpload(ctx)); err != nil {
			return nil, err
		}
	}
	done, err := l.o.Offsite.Folder.Prune(ctx, offsite.Retention{Keep: l.policy.Load().keep, StoreCreated: created, DryRun: dryRun})
	if dryRun {
		return done, err
	}
	_, _ = l.listOffsite(ctx, 0) // it only refreshes status
	return done, errors.Join(err, l.logPrune(ctx, done, a))
}

// offsiteEntries lists the bucket for Backups. If that fails, the only entry is the
// folder's URL with the error as its problem.
func (l *Local) offsiteEntries(ctx context.Context) (entries []backup.Entry) {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	list, err := l.listOffsite(ctx, listingAge)
	if err != nil {
		l.offsite.requestAudit()
		return []backup.Entry{{Path: l.o.Offsite.Folder.URL(), Ours: true, Problem: err.Error()}}
	}
	return offsite.Entries(list, l.now())
}
