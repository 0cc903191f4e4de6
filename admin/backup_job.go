package admin

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// BackupArgs are the arguments of [JobBackup] and [JobBackupFile]. File is an absolute
// path for JobBackupFile, and empty for JobBackup. Redact omits alerts and alert
// deliveries from the backup.
type BackupArgs struct {
	File   string `json:"file,omitempty"`
	Plain  bool   `json:"plain,omitempty"` // do not encrypt, even if the settings or the store require it
	Redact bool   `json:"redact,omitempty"`
	// TakeOver makes this relay the one that a recovery restores, if two have used the
	// bucket. It applies only to JobBackup.
	TakeOver bool `json:"take_over,omitempty"`
}

func (l *Local) backupFile(ctx context.Context, t *jobs.Task) (string, error) {
	var a BackupArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	if !filepath.IsAbs(a.File) {
		return "", fmt.Errorf("%w: file must be an absolute path", ErrBadRequest)
	}
	folder, err := l.folderFor(ctx, a.Plain)
	if err != nil {
		return "", err
	}
	if l.folderReady(ctx) != nil { // perhaps the reason for this backup
		folder = folder.InStore()
	} else if err := l.enter(ctx); err != nil {
		return "", err
	} else {
		defer l.leave()
	}
	r, detail, err := l.create(ctx, folder, a, t)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s: %s", r.File, detail), nil
}

// troubled separates a good backup's detail from the errors of the steps after it.
const troubled = "; WARNING: "

// What the relay log says of a backup and of a drill: its receipt, and who asked.
type (
	backupLine struct {
		backup.Receipt
		AskedBy string `json:"asked_by"`
	}
	drillLine struct {
		drill.Receipt
		AskedBy string `json:"asked_by"`
	}
)

// create takes a backup and logs its receipt. From then on nothing that fails makes
// it a failed one: it would be taken again and again.
func (l *Local) create(ctx context.Context, folder *backup.Folder, a BackupArgs, t *jobs.Task) (r backup.Receipt, detail string, err error) {
	folder.Redact = a.Redact
	l.quarantineDamaged(ctx)
	if r, err = folder.Create(ctx, l.o.Store, a.File, l.paced(t.Progress)); err != nil {
		l.checkAfterBadCopy(ctx, err)
		return r, "", err
	}
	if err := t.Check(ctx); err != nil {
		return r, "", fmt.Errorf("the backup is in %s, but was not recorded: %w", r.File, err)
	}
	t.Result = r
	detail = fmt.Sprintf("%d items, %d hosts, %d bytes", r.Items, r.Enrolments, r.Bytes)
	if err := l.log(ctx, "backup", backupLine{r, t.AskedBy}); err != nil {
		detail += troubled + "not recorded in the relay log: " + err.Error()
	}
	return r, detail, nil
}

// backup takes a backup of the folder's own and then removes what is not to be
// kept any more. A confirmed run accepts a folder that has replaced the known one.
func (l *Local) backup(ctx context.Context, t *jobs.Task) (string, error) {
	var a BackupArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	if a.File != "" {
		return "", fmt.Errorf("%w: to back up to a file, use the job %s", ErrBadRequest, JobBackupFile)
	}
	folder, err := l.folderFor(ctx, a.Plain)
	if err != nil {
		return "", err
	}
	if t.Confirm && errors.Is(folder.Check(), backup.ErrFolderGone) {
		if err := folder.Forget(); err != nil {
			return "", fmt.Errorf("accept the new backup folder: %w", err)
		}
		folder.Log.Warn("a new backup folder was accepted; backups in the previous one are no longer listed", "dir", folder.Dir, "asked_by", t.AskedBy)
	}
	r, detail, err := l.create(ctx, folder, a, t)
	if err != nil {
		return "", err
	}
	l.rememberFolder()
	detail = fmt.Sprintf("%s: %s", filepath.Base(r.File), detail)
	if err := l.recordBackup(ctx, r); err != nil {
		detail += troubled + "other replicas cannot list this backup: " + err.Error()
	}
	done, err := l.backupFolder().PruneAfter(ctx, r)
	if err = errors.Join(err, l.logPrune(ctx, done, Action{Actor: t.AskedBy, Reason: "after a backup"})); err != nil {
		detail += troubled + "older backups could not be removed: " + err.Error()
	}
	if list, err := folder.List(ctx); err == nil {
		r.Warning = l.shortfallProblem(l.measure(list))
	}
	t.Result = r
	if r.Warning != "" {
		detail += "; " + r.Warning
	}
	return detail, nil
}

// checkBackupArgs rejects arguments that do not suit the bucket's configuration.
func (l *Local) checkBackupArgs(a BackupArgs) error {
	if l.o.Offsite == nil && a.TakeOver {
		return fmt.Errorf("%w: this relay writes to no bucket, so there is nothing to take over: check MBX_BACKUP_URL and MBX_BACKUP_READ_ONLY", ErrBadRequest)
	}
	if l.o.Offsite != nil && a.Plain {
		return l.checkUpload(false)
	}
	return nil
}
