package backupjobs

import (
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// findOffsite returns a backup by its URL or name, or the newest verified one for "". A URL may be
// in the relay's own folder or a former key's. The relay does not use its credentials for any other.
func (m *Manager) findOffsite(ctx context.Context, source string) (folder *offsite.Folder, b offsite.Backup, err error) {
	if m.Bucket == nil {
		return nil, b, fmt.Errorf("%w: this relay has no bucket: set MBX_BACKUP_URL", errkind.ErrBadRequest)
	}
	folder = m.Bucket
	if offsite.IsURL(source) {
		at, err := offsite.ParseURL(source)
		if err != nil {
			return nil, b, fmt.Errorf("%w: %w", errkind.ErrBadRequest, err)
		}
		named, name, err := m.Bucket.Client().Resolve(ctx, at, m.Folder.Key)
		if err != nil {
			return nil, b, fmt.Errorf("look up %s: %w", at, err)
		}
		own := append(m.formerFolders(m.FormerKeys(ctx)), m.Bucket)
		i := slices.IndexFunc(own, func(f *offsite.Folder) bool { return f.URL() == named.URL() })
		if i < 0 {
			return nil, b, fmt.Errorf("%w: %s is not in this relay's folder, %s", errkind.ErrBadRequest, at, m.Bucket.URL())
		}
		folder, source = own[i], name
	}
	b, err = folder.Find(ctx, source)
	return folder, b, err
}

func (m *Manager) verifyOffsite(ctx context.Context, source string, opts backup.VerifyOptions) (backup.Report, error) {
	folder, b, err := m.findOffsite(ctx, source)
	if err != nil {
		return backup.Report{}, err
	}
	sizes := b.Receipt.Sizes().WithDownload()
	opts.Scratch = m.Folder.Scratch(sizes.Plain)
	advisor := m.advisor()
	advisor.FreeForWork(ctx, opts.Scratch, sizes)
	report, err := folder.Verify(ctx, b, opts)
	m.markOffsite(ctx, b, report, err)
	report.MarkCleared = report.Good && folder.Cleared(ctx, b)
	return report, advisor.Explain(err)
}

// drillOffsite drills the backup at source, or the newest verified one for "".
func (m *Manager) drillOffsite(ctx context.Context, source string, o drill.Options, space *backup.Reclaimer) (drill.Receipt, error) {
	folder, b, err := m.findOffsite(ctx, source)
	if err != nil {
		return drill.Receipt{}, err
	}
	if b.Foreign {
		return drill.Receipt{}, fmt.Errorf("%w: another relay with this key wrote %s: drill it on that relay", errkind.ErrBadRequest, b.Path)
	}
	for _, e := range backup.AdoptFormer(m.folderWorker.scanNow(ctx, m.FolderTimeout).list, o.FormerKeys) {
		if e.Verified && e.Receipt.SHA256 == b.Receipt.SHA256 {
			o.File = e.Path
		}
	}
	sizes := b.Receipt.Sizes().WithDownload()
	o.Scratch = m.Folder.Scratch(sizes.Plain)
	switch {
	case b.Receipt.Encrypted && len(o.Identities) == 0: // it only hashes the object
	case o.File != "": // which takes the place of the download if space is short
		defer m.Use(o.File)()
		space.FreeForFile(ctx, o.Scratch, o.File, o.Identities)
	default:
		space.FreeForWork(ctx, o.Scratch, sizes)
	}
	o.Record = func(r backup.Report, err error) error {
		if r.File == o.File { // the drill used the local copy of this backup
			return m.Folder.Record(r, err)
		}
		m.markOffsite(ctx, b, r, err)
		return nil
	}
	r, err := drill.RunOffsite(ctx, folder, b, o)
	if err == nil && r.Passed && folder == m.Bucket && m.copiesMail() {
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
