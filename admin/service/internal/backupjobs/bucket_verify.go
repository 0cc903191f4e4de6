package backupjobs

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// findOffsite returns a backup in the relay's own folder by its URL or name, or the
// newest verified one for "". The relay does not use its credentials for other URLs.
func (m *Manager) findOffsite(ctx context.Context, source string) (offsite.Backup, error) {
	if m.Bucket == nil {
		return offsite.Backup{}, fmt.Errorf("%w: this relay has no bucket: set MBX_BACKUP_URL", errkind.ErrBadRequest)
	}
	if offsite.IsURL(source) {
		at, err := offsite.ParseURL(source)
		if err != nil {
			return offsite.Backup{}, fmt.Errorf("%w: %w", errkind.ErrBadRequest, err)
		}
		folder, name, err := m.Bucket.Client().Resolve(ctx, at, m.Folder.Key)
		if err != nil {
			return offsite.Backup{}, fmt.Errorf("look up %s: %w", at, err)
		}
		source = name
		if folder.URL() != m.Bucket.URL() {
			return offsite.Backup{}, fmt.Errorf("%w: %s is not in this relay's folder, %s", errkind.ErrBadRequest, at, m.Bucket.URL())
		}
	}
	return m.Bucket.Find(ctx, source)
}

func (m *Manager) verifyOffsite(ctx context.Context, source string, opts backup.VerifyOptions) (backup.Report, error) {
	b, err := m.findOffsite(ctx, source)
	if err != nil {
		return backup.Report{}, err
	}
	opts.Scratch = m.Folder.Scratch(2 * b.Receipt.Bytes)
	advisor := m.advisor()
	advisor.FreeForCopies(ctx, opts.Scratch, 2, b.Receipt)
	report, err := m.Bucket.Verify(ctx, b, opts)
	m.markOffsite(ctx, b, report, err)
	report.MarkCleared = report.Good && m.Bucket.Cleared(ctx, b)
	return report, advisor.Explain(err)
}

// drillOffsite drills the backup at source, or the newest verified one for "".
func (m *Manager) drillOffsite(ctx context.Context, source string, o drill.Options, space *backup.Reclaimer) (drill.Receipt, error) {
	b, err := m.findOffsite(ctx, source)
	if err != nil {
		return drill.Receipt{}, err
	}
	if b.Foreign {
		return drill.Receipt{}, fmt.Errorf("%w: another relay with this key wrote %s: drill it on that relay", errkind.ErrBadRequest, b.Path)
	}
	for _, e := range m.folderWorker.scanNow(ctx, m.FolderTimeout).list {
		if e.Verified && e.Receipt.SHA256 == b.Receipt.SHA256 {
			o.File = e.Path
		}
	}
	o.Scratch = m.Folder.Scratch(2 * b.Receipt.Bytes)
	switch {
	case b.Receipt.Encrypted && len(o.Identities) == 0: // it only hashes the object
	case o.File != "": // which takes the place of the download if space is short
		defer m.Use(o.File)()
		space.FreeForFile(ctx, o.Scratch, o.File)
	default:
		space.FreeForCopies(ctx, o.Scratch, 2, b.Receipt)
	}
	o.Record = func(r backup.Report, err error) error {
		if r.File == o.File { // the drill used the local copy of this backup
			return m.Folder.Record(r, err)
		}
		m.markOffsite(ctx, b, r, err)
		return nil
	}
	r, err := drill.RunOffsite(ctx, m.Bucket, b, o)
	if err == nil && r.Passed && m.copiesMail() {
		err = m.bucketWorker.drillMail(ctx, &r, b, o)
	}
	return r, err
}

// markOffsite records the result of a verification in the bucket.
func (m *Manager) markOffsite(ctx context.Context, b offsite.Backup, r backup.Report, verifyErr error) {
	err := m.bucketWorker.acquire(ctx)
	if err == nil {
		defer m.bucketWorker.release()
		err = m.Bucket.Mark(ctx, m.Key, b, r, verifyErr)
	}
	if err == nil {
		_, err = m.bucketWorker.listBackups(ctx, 0)
	}
	if err != nil && ctx.Err() == nil {
		m.Log.Warn("cannot record the result of the verification; the list of backups will not show it", "backup", b.Path, "err", err)
	}
	m.bucketWorker.requestAudit()
}
