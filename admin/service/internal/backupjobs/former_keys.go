package backupjobs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// formerKeys caches what the relay knows of its keys from before rekeys. A rekey or a restore makes
// a new Manager, but a merge of the bucket's record may add a key. It is safe for concurrent use.
type formerKeys struct {
	mu           sync.Mutex
	fingerprints []string
	folders      map[string]*offsite.Folder // each caches its manifests
	entries      []backup.Entry             // the last listing of the folders
	listedAt     time.Time
}

// readRekeys returns the relay log's entries of rekeys.
func (m *Manager) readRekeys(ctx context.Context) ([]string, error) {
	return store.View(ctx, m.Store, func(r store.Reader) (receipts []string, err error) {
		entries, err := r.Log("rekey", 0, store.LogKeep)
		for _, e := range entries {
			receipts = append(receipts, string(e.Receipt))
		}
		return receipts, err
	})
}

// FormerKeys returns the fingerprints of the relay's former keys. Backups are needed most when the
// store is damaged or down, so it then returns the last known ones.
func (m *Manager) FormerKeys(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, m.FolderTimeout)
	defer cancel()
	receipts, err := m.readRekeys(ctx)
	m.former.mu.Lock()
	defer m.former.mu.Unlock()
	if err == nil {
		m.former.fingerprints = revocation.FormerKeysIn(receipts, m.Folder.Key)
		return m.former.fingerprints
	}
	m.Log.Debug("cannot read the relay's former keys; using the last known ones", "err", err) // the store has its own conditions
	if m.former.fingerprints == nil && m.bucketWorker != nil {
		return m.bucketWorker.listFormerKeys()
	}
	return m.former.fingerprints
}

// formerFolders returns the bucket's folders of the given former keys.
func (m *Manager) formerFolders(fingerprints []string) []*offsite.Folder {
	m.former.mu.Lock()
	defer m.former.mu.Unlock()
	if m.former.folders == nil {
		m.former.folders = map[string]*offsite.Folder{}
	}
	folders := m.Bucket.FormerFolders(fingerprints)
	for i, f := range folders {
		if known, ok := m.former.folders[f.Fingerprint()]; ok {
			folders[i] = known
		}
		m.former.folders[f.Fingerprint()] = folders[i]
	}
	return folders
}

// listFormer lists the bucket's backups of the given former keys. A folder that cannot be listed
// appears as an entry with a Problem, unless the credentials do not cover it.
func (m *Manager) listFormer(ctx context.Context, fingerprints []string) (entries []backup.Entry) {
	m.former.mu.Lock()
	last, age := m.former.entries, m.now().Sub(m.former.listedAt)
	m.former.mu.Unlock()
	if 0 <= age && age < listingAge {
		return slices.Clone(last)
	}
	for _, f := range m.formerFolders(fingerprints) {
		listing, cancel := context.WithTimeout(ctx, m.bucketWorker.scaleTimeout(listingTimeout))
		list, err := f.ListAll(listing)
		cancel()
		if err != nil && !errors.Is(err, offsite.ErrRejected) {
			entries = append(entries, backup.Entry{Path: f.URL(), Ours: true, FormerKey: true, Problem: err.Error()})
		}
		entries = append(entries, offsite.FormerEntries(list, m.now())...)
	}
	if ctx.Err() == nil {
		m.former.setListing(slices.Clone(entries), m.now())
	}
	return entries
}

func (k *formerKeys) setListing(entries []backup.Entry, at time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.entries, k.listedAt = entries, at
}
