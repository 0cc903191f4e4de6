package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// FolderStatus is the state of the backup folder.
type FolderStatus struct {
	Backups    []backup.Entry // the last known ones while the folder does not respond
	Listed     bool           // whether the last scan has read the folder
	Space      *Space         // nil until a scan has measured it
	Conditions []health.Condition
}

// FolderStatus returns the state of the backup folder. If scan is set, it scans the folder
// first, for at most about FolderTimeout.
func (m *Manager) FolderStatus(ctx context.Context, scan bool) FolderStatus {
	v := m.folderWorker.lastView()
	if scan {
		v = m.folderWorker.scanNow(ctx, m.FolderTimeout)
	}
	return FolderStatus{v.list, v.listed, v.space, health.OnlyActive(append(failedBackups(v.list), m.folderWorker.checkCondition(v)))}
}

// NewestVerified returns the first verified backup in list, or nil.
func NewestVerified(list []backup.Entry) *backup.Entry {
	for _, e := range list {
		if e.Verified {
			return &e
		}
	}
	return nil
}

// List returns the backups in the folder, then those in the bucket, and then those of former
// keys; see service.Local.Backups.
func (m *Manager) List(ctx context.Context) ([]backup.Entry, error) {
	former := m.FormerKeys(ctx)
	list, err := m.listLocations(ctx, former)
	return backup.AdoptFormer(list, former), err
}

func (m *Manager) listLocations(ctx context.Context, former []string) ([]backup.Entry, error) {
	v := m.folderWorker.scanNow(ctx, listTimeouts*m.FolderTimeout)
	switch {
	case v.err != nil && m.bucketWorker == nil:
		return nil, v.err
	case v.err != nil:
		v.list = []backup.Entry{{Path: m.Folder.Dir, Ours: true, Problem: v.err.Error()}}
	case m.bucketWorker == nil:
		return v.list, nil
	}
	list, err := m.bucketWorker.listCurrent(ctx)
	if err != nil {
		m.bucketWorker.requestAudit()
		return append(v.list, backup.Entry{Path: m.Bucket.URL(), Ours: true, Problem: err.Error()}), nil
	}
	return slices.Concat(v.list, offsite.Entries(list, m.now()), m.listFormer(ctx, former)), nil
}

// EachLocation calls visit with the backups in each location, newest first. For the bucket,
// it sets Entry.Ours only on backups of the current store, because retention never removes
// an earlier store's backups.
func (m *Manager) EachLocation(ctx context.Context, visit func([]backup.Entry, error)) {
	local := m.folderWorker.scanNow(ctx, listTimeouts*m.FolderTimeout)
	visit(local.list, local.err)
	visit(m.Folder.UpgradeCopies())
	if m.bucketWorker != nil {
		visit(m.bucketWorker.listEntries(ctx))
		for _, e := range m.listFormer(ctx, m.FormerKeys(ctx)) {
			e.Ours = false // retention never removes it
			if e.Receipt.File == "" {
				visit(nil, errors.New(e.Problem))
			} else {
				visit([]backup.Entry{e}, nil)
			}
		}
	}
}

func (b *bucket) listEntries(ctx context.Context) (entries []backup.Entry, err error) {
	created, err := b.storeCreated(ctx)
	if err != nil {
		return nil, err
	}
	list, err := b.listRecent(ctx)
	for _, e := range list {
		e.Ours = e.Ours && e.StoreCreated.Equal(created) && !b.Bucket.Client().AppendOnly()
		entries = append(entries, e.Entry)
	}
	return entries, err
}

// Prune removes the backups that retention does not keep, in the folder and in the bucket.
func (m *Manager) Prune(ctx context.Context, dryRun bool, actor, reason string) ([]backup.Decision, error) {
	done, err := m.folderWorker.pruneBackups(ctx, dryRun, actor, reason)
	done = backup.ExplainFormer(done, m.FormerKeys(ctx))
	if err == nil && m.bucketWorker != nil {
		var more []backup.Decision
		more, err = m.bucketWorker.pruneBackups(ctx, dryRun, actor, reason)
		done = append(done, more...)
	}
	if dryRun {
		return done, err
	}
	return done, withRemoved(err, backup.RemovedPaths(done))
}

// Download writes the backup at a path or URL from [Manager.List] to w, from offset on.
func (m *Manager) Download(ctx context.Context, path string, offset int64, w io.Writer) error {
	if offsite.IsURL(path) {
		folder, b, err := m.findOffsite(ctx, path)
		if err != nil {
			return err
		}
		if offset > 0 {
			return folder.DownloadRest(ctx, b, offset, w)
		}
		return folder.Download(ctx, b, w, nil)
	}
	file, err := safefile.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return err
	}
	_, err = io.Copy(w, file)
	return err
}

// StoredBucketStatus returns the state of the bucket at url as the replicas last stored it.
func StoredBucketStatus(r store.Reader, url string, now time.Time) (admin.OffsiteStatus, error) {
	listing, errListing := store.EntryJSON[bucketListing](r, entryListing, url)
	sync, errSync := store.EntryJSON[bucketSync](r, entrySync, url)
	change, err := relay.PendingAccessChange(r)
	return newBucketStatus(url, listing, sync, change, now), cmp.Or(errListing, errSync, err)
}

func newBucketStatus(url string, listing bucketListing, sync bucketSync, change relay.AccessChange, now time.Time) admin.OffsiteStatus {
	s := admin.OffsiteStatus{URL: url, CheckedAt: listing.At, Backups: listing.Contents.Backups, Backup: listing.Contents.Newest, RevocationsAt: sync.RecordAt, Error: sync.Error}
	if change.Count > 0 {
		s.Lag = max(now.Sub(change.Since), time.Millisecond).Seconds()
	}
	if s.Backup != nil {
		s.Backup.Age = now.Sub(s.Backup.Receipt.At)
	}
	return s
}
