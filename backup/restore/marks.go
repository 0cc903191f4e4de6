package restore

import (
	"context"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// bucketObject is a backup in a bucket, with the folder that listed it.
type bucketObject struct {
	offsite.Backup
	folder *offsite.Folder
}

// recordCheck sets or clears the failure mark of the chosen backup, as "relay verify" does.
func (r *restorer) recordCheck(ctx context.Context, report backup.Report, verifyErr error) {
	switch source := r.chosen.source; {
	case source == r.chosen.path:
		folder := &backup.Folder{Dir: r.BackupDir, StoreDir: r.StoreDir}
		_, err := safefile.Within(folderTimeout, func() (struct{}, error) { return struct{}{}, folder.Record(report, verifyErr) })
		r.warnIfUnrecorded(source, err)
	case source == r.object.Path && report.SHA256 == r.object.Receipt.SHA256: // otherwise this disk changed a good download
		r.markObject(ctx, report, verifyErr)
	}
}

// fetchObject downloads r.object into dir, and marks it if it is damaged.
func (r *restorer) fetchObject(ctx context.Context, dir string) (string, error) {
	path, err := r.object.folder.Fetch(ctx, r.object.Backup, dir, r.Progress)
	r.markFailedDownload(ctx, err)
	return path, err
}

func (r *restorer) markFailedDownload(ctx context.Context, err error) {
	if backup.Damaged(err) {
		failed := backup.Check{Name: "download", Text: "the object is missing or differs from its manifest"}
		r.markObject(ctx, backup.Report{Checks: []backup.Check{failed}}, nil)
	}
}

func (r *restorer) markObject(ctx context.Context, report backup.Report, verifyErr error) {
	if r.S3.ReadOnly {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordsRereadTimeout)
	defer cancel()
	r.warnIfUnrecorded(r.object.Path, r.object.folder.Mark(ctx, r.PrivateKey, r.object.Backup, report, verifyErr))
}

// warnIfUnrecorded lets the restore go on, because a failing volume may refuse a mark.
func (r *restorer) warnIfUnrecorded(source string, err error) {
	if err != nil {
		r.Log.Warn("cannot record the result of the check; the list of backups will not show it", "backup", source, "err", err)
		r.warnings.addAdvice("the list of backups will not show the result of checking " + source + ": " + display.OneLine(err))
	}
}
