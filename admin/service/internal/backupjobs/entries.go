package backupjobs

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Kinds of store.Entry through which replicas share what status reports. They never expire.
const (
	entryBackup  = "newest-backup"  // a backupRecord
	entryListing = "bucket-listing" // a bucketListing, by the bucket's URL
	entrySync    = "bucket-sync"    // a bucketSync, by the bucket's URL
)

func (e *env) writeEntry(ctx context.Context, kind, key string, value any) error {
	return e.Leader.Update(ctx, func(tx store.Tx) error { return putEntry(tx, kind, key, value) })
}

func putEntry(tx store.Tx, kind, key string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	now, err := tx.Now()
	if err != nil {
		return err
	}
	return tx.PutEntry(store.Entry{Kind: kind, Key: key, Value: b, Expires: now})
}

// backupRecord is the last regular backup of a shared store. The file is in the folder of
// the process that took it.
type backupRecord struct {
	Receipt backup.Manifest `json:"receipt"`
	By      string          `json:"by"`
}

const backupKey = "backup"

func (m *Manager) publishBackup(ctx context.Context, manifest backup.Manifest) error {
	if m.Leader == nil {
		return nil
	}
	return m.writeEntry(ctx, entryBackup, backupKey, backupRecord{manifest, m.Leader.ID})
}

// NewestBackup returns the newest verified backup that is known to exist, given this
// process's folder and what each other live replica last reported of its own, by replica ID.
func (m *Manager) NewestBackup(r store.Reader, folder []backup.Entry, peers map[string]*backup.Manifest) (*backup.Entry, error) {
	newest := NewestVerified(folder)
	if m.Leader == nil {
		return newest, nil
	}
	last, err := store.EntryJSON[backupRecord](r, entryBackup, backupKey)
	others := slices.Collect(maps.Values(peers))
	if _, live := peers[last.By]; live { // it may not have reported the backup yet, and will report its loss
		others = append(others, &last.Receipt)
	}
	for _, other := range others {
		if other == nil {
			continue
		}
		if newest != nil && !other.At.After(newest.Receipt.At) {
			continue
		}
		if !slices.ContainsFunc(folder, func(e backup.Entry) bool { return e.Receipt.SHA256 == other.SHA256 && e.Receipt.At.Equal(other.At) }) { // otherwise it has failed a check
			newest = &backup.Entry{Receipt: *other, Path: other.File, Age: m.now().Sub(other.At), Verified: true, Ours: true}
		}
	}
	return newest, err
}
