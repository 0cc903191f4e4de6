package backupjobs

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
)

// Kinds of store.Entry through which replicas share what status reports. They never expire.
const (
	entryBackup  = "newest-backup"  // a backupRecord
	entryListing = "bucket-listing" // a bucketListing, by the bucket's URL
	entrySync    = "bucket-sync"    // a bucketSync, by the bucket's URL
)

// readEntry returns the zero value if the entry is missing or malformed.
func readEntry[T any](r store.Reader, kind, key string) (value T, err error) {
	shared, err := capability.Require[store.SharedReader](r)
	if err != nil {
		return value, err
	}
	e, err := shared.Entry(kind, key)
	if errors.Is(err, store.ErrNotFound) || err == nil && json.Unmarshal(e.Value, &value) != nil {
		return *new(T), nil
	}
	return value, err
}

func (e *env) writeEntry(ctx context.Context, kind, key string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return e.Leader.Update(ctx, func(_ store.Tx, tx store.SharedTx) error {
		now, err := tx.Now()
		if err != nil {
			return err
		}
		return tx.PutEntry(store.Entry{Kind: kind, Key: key, Value: b, Expires: now})
	})
}

// backupRecord is the last regular backup of a shared store. The file is in the folder of
// the process that took it.
type backupRecord struct {
	Receipt backup.Receipt `json:"receipt"`
	By      string         `json:"by"`
}

const backupKey = "backup"

func (m *Manager) publishBackup(ctx context.Context, r backup.Receipt) error {
	if m.Leader == nil {
		return nil
	}
	return m.writeEntry(ctx, entryBackup, backupKey, backupRecord{r, m.Leader.ID})
}

// NewestBackup returns the newest verified backup of any replica, given this one's folder.
// own reports whether that folder should contain it.
func (m *Manager) NewestBackup(r store.Reader, folder []backup.Entry) (e *backup.Entry, own bool, err error) {
	e = NewestVerified(folder)
	if m.Leader == nil {
		return e, true, nil
	}
	last, err := readEntry[backupRecord](r, entryBackup, backupKey)
	if err != nil || last.By == "" {
		return e, false, err
	}
	if last.By == m.Leader.ID {
		return e, m.Bucket == nil, nil
	}
	for _, local := range folder {
		if local.Receipt.SHA256 == last.Receipt.SHA256 && local.Receipt.At.Equal(last.Receipt.At) { // it may have failed a check since
			return e, false, nil
		}
	}
	if e == nil || last.Receipt.At.After(e.Receipt.At) {
		e = &backup.Entry{Receipt: last.Receipt, Path: last.Receipt.File, Age: m.storeTime().Sub(last.Receipt.At), Verified: true, Ours: true}
	}
	return e, false, nil
}
