package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// startRedactedBackup keeps a backup without mail out of the backup folder and the bucket,
// where it would displace a full one and be chosen by a recovery.
func (l *Local) startRedactedBackup(ctx context.Context, q jobs.Request, a admin.BackupArgs) (run jobs.Run, err error) {
	if a.TakeOver || q.Confirm {
		return run, fmt.Errorf("%w: a redacted backup goes into neither the backup folder nor the bucket: omit --redact", errkind.ErrBadRequest)
	}
	q.Job, a.File = admin.JobBackupFile, l.o.Backups.StoreDir+"/"
	if q.Args, err = json.Marshal(a); err != nil {
		return run, err
	}
	return l.jobs.Start(ctx, q)
}

// Begin removes the files left by interrupted backups and drills, and tests the backup
// folder. The caller must hold the store's lock. If the folder is slow or hangs, the
// work continues in the background.
func (l *Local) Begin() { l.backups.Begin() }

// Backups implements [admin.API]. Of another replica's folder, it lists only the newest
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

func (l *Local) verifyBackup(ctx context.Context, t *jobs.Task, a admin.VerifyArgs) (o backupjobs.Outcome, err error) {
	if a.File, err = l.locateBackup(ctx, a.File); err != nil {
		return o, err
	}
	return l.backups.Verify(ctx, t, a)
}

func (l *Local) drillBackup(ctx context.Context, t *jobs.Task, a admin.DrillArgs) (o backupjobs.Outcome, err error) {
	if a.Upload != "" {
		return l.drillUpload(ctx, t, a)
	}
	path, err := l.locateBackup(ctx, a.File)
	switch {
	case err == nil:
		a.File = path
	case restore.IsLatest(a.File), !errors.Is(err, errkind.ErrNotFound): // DrillFile rejects any other relative path
		return o, err
	}
	return l.backups.DrillFile(ctx, t, a)
}

// locateBackup returns the path or URL for the name of a backup, and anything else unchanged.
// A file in the backup folder comes first, even if it has failed a check or has no manifest.
func (l *Local) locateBackup(ctx context.Context, name string) (string, error) {
	if filepath.Base(name) != name || !filepath.IsLocal(name) || name == "." {
		return name, nil
	}
	path := filepath.Join(l.o.Backups.Dir, name)
	info, err := safefile.Within(l.o.FolderTimeout, func() (fs.FileInfo, error) { return os.Lstat(path) })
	if err == nil && !info.IsDir() {
		return path, nil
	}
	list, err := l.Backups(ctx)
	if err != nil {
		return "", err
	}
	e, err := restore.Find(list, name)
	return e.Path, err
}

// planBackupJob describes a backup, drill or verification, and names the backup that
// LatestBackup means.
func (l *Local) planBackupJob(ctx context.Context, q jobs.Request) (effect string, err error) {
	var a admin.VerifyArgs
	readsFile := q.Job == admin.JobVerify || q.Job == admin.JobDrillFile
	if readsFile && json.Unmarshal(q.Args, &a) == nil && restore.IsLatest(a.File) {
		if a.File, err = l.locateBackup(ctx, a.File); err != nil {
			return "", err
		}
		q.Args, _ = json.Marshal(a) // strings always encode
	}
	return l.backups.PlanJob(ctx, q)
}

// PruneBackups implements [admin.API].
func (l *Local) PruneBackups(ctx context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	if err := a.Validate(reasonOptional); err != nil && !dryRun {
		return nil, err
	}
	l.peersForBackups(ctx) // for its warning
	return l.backups.Prune(ctx, dryRun, a.Actor, a.Reason)
}

// SetBackupPolicy replaces both schedules ("" for none), and the numbers of backups and of daily ones that
// the next prune keeps. On error it changes nothing. Calls must not overlap.
func (l *Local) SetBackupPolicy(backupSchedule, drillSchedule string, keep, keepDaily int) error {
	if err := l.jobs.SetSchedules(map[string]string{admin.JobBackup: backupSchedule, admin.JobDrill: drillSchedule}); err != nil {
		return err
	}
	l.backups.SetPolicy(backupSchedule, drillSchedule, keep, keepDaily)
	return nil
}

// SetConfigFile replaces the configuration file that is kept with encrypted backups.
func (l *Local) SetConfigFile(file []byte) { l.backups.SetConfigFile(file) }

// RemoveBackups implements [APIWriter].
func (l *Local) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return nil, err
	}
	if len(a.Names) == 0 {
		return nil, fmt.Errorf("%w: name the backups to remove", errkind.ErrBadRequest)
	}
	return l.backups.RemoveNamed(ctx, a.Names, a.DryRun, a.Actor, a.Reason)
}

// PruneOldKeys implements [APIWriter].
func (l *Local) PruneOldKeys(ctx context.Context, a admin.PruneOldKeysAction) (result admin.OldKeysResult, err error) {
	if err := a.Validate(reasonOptional); err != nil {
		return result, err
	}
	if err := l.checkBucketWritable(ctx); err != nil {
		return result, err
	}
	err = l.parts.Restores.withPendingSource(func(source string) (err error) {
		result, err = l.backups.PruneOldKeys(ctx, a, source)
		return err
	})
	for _, p := range l.peersForBackups(ctx) {
		result.Notes = append(result.Notes, "the replica "+p.Name+" has its own backup folder: run this command there too")
	}
	return result, err
}

// checkBucketWritable refuses if the store has off-site backups that these settings cannot delete.
func (l *Local) checkBucketWritable(ctx context.Context) error {
	if l.o.ReadOnlyBucket != "" {
		return fmt.Errorf("%w: MBX_BACKUP_READ_ONLY is set, so nothing was deleted, neither in %s nor in the backup folder", errkind.ErrRefused, l.o.ReadOnlyBucket)
	}
	use, err := store.View(ctx, l.o.Store, l.readBucketUse)
	if err == nil && use != "" && !l.hasBucket() {
		return fmt.Errorf("%w: this store has used a bucket, so nothing was deleted: set MBX_BACKUP_URL and the bucket's credentials", errkind.ErrRefused)
	}
	return err
}

// Reclaimer returns the means by which [Process.PlanRestore] drops local copies of backups for actor.
func (l *Local) Reclaimer(actor string) *backup.Reclaimer { return l.backups.Reclaimer(actor) }
