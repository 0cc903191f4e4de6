package admin

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
)

// findOffsite returns a backup in the relay's own folder by its URL or name, or the
// newest verified one for "". The relay does not use its credentials for other URLs.
func (l *Local) findOffsite(ctx context.Context, source string) (offsite.Backup, error) {
	if l.o.Offsite == nil {
		return offsite.Backup{}, fmt.Errorf("%w: this relay has no bucket: set MBX_BACKUP_URL", ErrBadRequest)
	}
	own := l.o.Offsite.Folder
	if offsite.IsURL(source) {
		at, err := offsite.ParseURL(source)
		if err != nil {
			return offsite.Backup{}, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
		folder, name, err := own.Client().Resolve(ctx, at, l.o.Backups.Key)
		source = name
		if err != nil || folder.URL() != own.URL() {
			return offsite.Backup{}, fmt.Errorf("%w: %s is not in this relay's folder, %s", ErrBadRequest, at, own.URL())
		}
	}
	return own.Find(ctx, source)
}

func (l *Local) verifyOffsite(ctx context.Context, source string, w backup.Want) (backup.Report, error) {
	b, err := l.findOffsite(ctx, source)
	if err != nil {
		return backup.Report{}, err
	}
	w.Scratch = l.o.Backups.Scratch(2 * b.Receipt.Bytes)
	report, err := l.o.Offsite.Folder.Verify(ctx, b, w)
	l.markOffsite(ctx, b, report, err)
	report.MarkCleared = report.Good && l.o.Offsite.Folder.Cleared(ctx, b)
	return report, err
}

// drillOffsite drills the backup at source, or the newest verified one for "".
func (l *Local) drillOffsite(ctx context.Context, source string, o drill.Options) (drill.Receipt, error) {
	b, err := l.findOffsite(ctx, source)
	if err != nil {
		return drill.Receipt{}, err
	}
	if b.Foreign {
		return drill.Receipt{}, fmt.Errorf("%w: another relay with this key wrote %s: drill it on that relay", ErrBadRequest, b.Path)
	}
	for _, e := range l.viewFolder(ctx, l.o.FolderTimeout).list {
		if e.Verified && e.Receipt.SHA256 == b.Receipt.SHA256 {
			o.File = e.Path
		}
	}
	o.Scratch = l.o.Backups.Scratch(2 * b.Receipt.Bytes)
	o.Record = func(r backup.Report, err error) error {
		if r.File == o.File { // the local twin
			return l.o.Backups.Record(r, err)
		}
		l.markOffsite(ctx, b, r, err)
		return nil
	}
	return l.o.Offsite.Folder.Drill(ctx, b, o)
}

// markOffsite records the result of a verification in the bucket.
func (l *Local) markOffsite(ctx context.Context, b offsite.Backup, r backup.Report, verifyErr error) {
	release, err := l.offsite.acquire(ctx)
	if err == nil {
		defer release()
		err = l.o.Offsite.Folder.Mark(ctx, l.o.Key, b, r, verifyErr)
	}
	if err == nil {
		_, err = l.listOffsite(ctx, 0)
	}
	if err != nil && ctx.Err() == nil {
		l.o.Backups.Log.Warn("cannot record the result of the verification; the list of backups will not show it", "backup", b.Path, "err", err)
	}
	l.offsite.requestAudit()
}
