package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

var errFileInRegularBackup = fmt.Errorf("%w: to back up to a file, use the job %s", errkind.ErrBadRequest, admin.JobBackupFile)

// CheckArgs rejects arguments of JobBackup that do not suit the bucket's configuration.
func (m *Manager) CheckArgs(a admin.BackupArgs) error {
	if m.bucketWorker == nil && a.TakeOver {
		return fmt.Errorf("%w: this relay writes to no bucket, so there is nothing to take over: check MBX_BACKUP_URL and MBX_BACKUP_READ_ONLY", errkind.ErrBadRequest)
	}
	if m.bucketWorker != nil && a.Plain {
		return m.bucketWorker.checkUpload(false)
	}
	return nil
}

// Backup takes a regular backup, and uploads it if there is a bucket. The upload does not
// hold the backup folder, so old backups can still be removed for mail while a bucket is slow.
func (m *Manager) Backup(ctx context.Context, t *jobs.Task, a admin.BackupArgs) (o Outcome, err error) {
	if t.ReadOnly {
		return m.backupWhileReadOnly(ctx, t, a)
	}
	defer func() {
		manifest, _ := o.result.(backup.Manifest) // zero after a failure
		m.last.Store(&LastBackup{Warned: o.warned, TakenAt: manifest.At, plain: a.Plain})
	}()
	p := m.periodOf(ctx, t)
	if p.newHosts, err = m.beginForNewHosts(ctx, t, p); err != nil {
		return Outcome{}, err
	}
	t.Extra = p.newHosts
	olderInBucket := false
	take := func(ctx context.Context) (Outcome, error) { return m.backupToFolder(ctx, t, a, p, olderInBucket) }
	if m.bucketWorker == nil {
		return m.folderWorker.runExclusive(ctx, take)
	}
	if err := m.bucketWorker.prepareUpload(ctx, t, a); err != nil {
		return Outcome{}, err
	}
	space := m.Reclaimer(t.AskedBy)
	defer func() { o.removed = slices.Concat(space.Dropped(), o.removed) }()
	manifest, retry := m.bucketWorker.unsentBackup(ctx, t)
	if p.afterRestore && !retry {
		if olderInBucket, err = space.FreeForBackup(ctx, m.Source); err != nil {
			return Outcome{}, err
		}
	}
	local := Outcome{detail: filepath.Base(manifest.File)}
	if !retry {
		if local, err = m.folderWorker.runExclusive(ctx, take); err != nil {
			return local, err
		}
		manifest = local.result.(backup.Manifest)
	}
	m.uploading.Store(true)
	defer m.uploading.Store(false)
	o, err = m.folderWorker.runOnFile(ctx, func(ctx context.Context) (Outcome, error) {
		return m.bucketWorker.uploadBackup(ctx, t, manifest, p, local)
	})
	if manifest.NewHosts { // a retry would exceed the limit of one an hour
		m.bucketWorker.requestAudit()
	} else {
		m.bucketWorker.noteUpload(manifest, err)
	}
	if err == nil {
		if p.afterRestore { // instead of pruning, which leaves the same space
			space.FreeForWork(ctx, m.Folder.StoreDir, manifest.Sizes())
		}
		return o, nil
	}
	if t.AskedBy != jobs.BySchedule && m.Serving.Load() { // the scheduler retries only its own runs
		err = errors.Join(err, m.bucketWorker.requestBackup(context.WithoutCancel(ctx), "an upload failed"))
	}
	o.removed = local.removed
	return o, fmt.Errorf("the backup is in %s, but not off-site: %w", manifest.File, err)
}

// backupToFolder takes a backup in the backup folder, which the caller holds, and then
// prunes the older ones, unless it follows a restore.
// A confirmed run accepts a folder that has replaced the known one.
func (m *Manager) backupToFolder(ctx context.Context, t *jobs.Task, a admin.BackupArgs, p period, olderInBucket bool) (o Outcome, err error) {
	if a.File != "" {
		return o, errFileInRegularBackup
	}
	target, err := m.folderFor(ctx, a.Plain)
	if err != nil {
		return o, err
	}
	if t.Confirm && errors.Is(target.Check(), backup.ErrFolderGone) {
		if err := target.Forget(); err != nil {
			return o, fmt.Errorf("accept the new backup folder: %w", err)
		}
		m.Log.Warn("a new backup folder was accepted; backups in the previous one are no longer listed", "dir", target.Dir, "asked_by", t.AskedBy)
	}
	due, err := p.isDueIn(ctx, target)
	if err != nil {
		return o, err
	}
	target.Unscheduled, target.AfterRestore, target.OlderInBucket = !due, p.afterRestore, olderInBucket
	target.NewHosts = p.newHosts
	manifest, o, err := m.createBackup(ctx, t, a, target)
	if err != nil {
		return o, err
	}
	m.folderWorker.markAsKnown()
	o.detail = filepath.Base(manifest.File) + ": " + o.detail
	o.addWarning(ctx, "other replicas cannot list this backup", m.publishBackup(ctx, manifest))
	if !p.afterRestore {
		current := m.currentFolder() // the policy may have changed during the backup
		current.NewHosts = p.newHosts
		done, err := current.PruneAfter(ctx, manifest)
		manifest.Pruned = backup.RemovedPaths(done)
		o.removed = slices.Concat(o.removed, manifest.Pruned)
		o.addWarning(ctx, "older backups could not be removed", errors.Join(err, m.logPrune(ctx, done, t.AskedBy, "after a backup")))
	}
	if list, err := target.List(ctx); err == nil {
		shortfall := m.folderWorker.measureShortfall(list)
		if manifest.Warning = m.folderWorker.shortfallProblem(shortfall); manifest.Warning != "" {
			o.detail += "; " + m.folderWorker.explainShortfall(shortfall, (*backup.Folder).LastingReplacedNote)
		}
	}
	o.result = manifest
	return o, nil
}

// BackupFile takes a backup to a file that the operator has chosen.
func (m *Manager) BackupFile(ctx context.Context, t *jobs.Task, a admin.BackupArgs) (Outcome, error) {
	return m.folderWorker.runOnFile(ctx, func(ctx context.Context) (o Outcome, err error) {
		if !filepath.IsAbs(a.File) {
			return o, fmt.Errorf("%w: file must be an absolute path", errkind.ErrBadRequest)
		}
		target, err := m.folderFor(ctx, a.Plain)
		if err != nil {
			return o, err
		}
		if m.folderWorker.checkReady(ctx) != nil { // a broken folder may be why the operator chose a file
			target = target.InStore()
		} else if err := m.folderWorker.acquire(ctx); err != nil {
			return o, err
		} else {
			defer m.folderWorker.release()
		}
		target.Unscheduled = true
		manifest, o, err := m.createBackup(ctx, t, a, target)
		o.detail = manifest.File + ": " + o.detail
		return o, err
	})
}

// createBackup takes a backup and logs its manifest. Later failures are only warnings,
// because the scheduler would otherwise repeat a good backup again and again.
func (m *Manager) createBackup(ctx context.Context, t *jobs.Task, a admin.BackupArgs, target *backup.Folder) (manifest backup.Manifest, o Outcome, err error) {
	target.Redact = a.Redact
	m.quarantineDamaged(ctx)
	if manifest, err = target.Create(ctx, m.Source, a.File, m.throttleProgress(t.Progress)); err != nil {
		m.checkAfterBadCopy(ctx, err)
		return manifest, o, err
	}
	o.removed = manifest.Removed
	// A file that the operator has named needs no record, and nothing is pruned after it.
	err = t.Check(ctx)
	needsNoClaim := a.File != "" && errors.Is(err, store.ErrReadOnly)
	if err != nil && !needsNoClaim {
		return manifest, o, fmt.Errorf("the backup is in %s, but was not recorded: %w", manifest.File, err)
	}
	o.result, o.detail = manifest, fmt.Sprintf("%s, %s, %s", display.Plural(manifest.Items, "item"), display.Plural(manifest.Enrolments, "host"), display.Size(manifest.Bytes))
	o.addWarning(ctx, "not recorded in the relay log", m.appendLog(ctx, "backup", backupLogEntry{manifest, t.AskedBy}))
	return manifest, o, nil
}

// quarantineDamaged runs before the store is copied: one damaged item would make the
// copy fail verification. An error is only logged, since verification decides whether
// the copy is good.
func (m *Manager) quarantineDamaged(ctx context.Context) {
	if err := m.Relay.QuarantineDamaged(ctx); err != nil && ctx.Err() == nil {
		m.Log.Error("cannot check stored mail before copying the store; the copy may fail verification", "err", err)
	}
}

// checkAfterBadCopy checks the store itself if err says that a copy of it was damaged or failed
// verification. That finds damage in pages that no request has read yet.
func (m *Manager) checkAfterBadCopy(ctx context.Context, err error) {
	isBad := errors.Is(err, backup.ErrBad) || sqlite.Damaged(err)
	if st, ok := m.Source.(store.Store); ok && isBad && !m.Relay.Damaged() {
		_ = st.Check(ctx) // the store records and logs what it finds
	}
}
