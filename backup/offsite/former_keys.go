package offsite

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FormerEntries is [Entries] for the folder of a former key.
func FormerEntries(list []Backup, now time.Time) []backup.Entry {
	entries := Entries(list, now)
	for i := range entries {
		entries[i].FormerKey = true
	}
	return entries
}

// FormerKeys returns the fingerprints of the keys that key has replaced, according to its revocation
// records. f is any folder with the same prefix. It requires no store and no age identity.
func (f *Folder) FormerKeys(ctx context.Context, key wire.PrivateKey) (former []string, err error) {
	prefix, _ := f.at.split()
	// Every intact record has all the former keys, so a warning about a damaged one does not matter.
	records, _, err := f.client.Folder(prefix, key.Public()).CurrentAccess(ctx, time.Time{}, PutOptions{Key: key})
	for _, r := range records {
		former = append(former, r.FormerKeys...)
	}
	return former, err
}

// FindSuccessor returns the fingerprint of a key that has probably replaced key, which is f's, or "".
// The records of that key may be unreadable with old identities, but their names show their store.
// A successor has written one for this folder's store since this folder's newest, and is no former key.
func (f *Folder) FindSuccessor(ctx context.Context, key wire.PrivateKey) (fingerprint string, err error) {
	own, err := f.newestRecordOf(ctx, 0)
	if err != nil || own.n == 0 {
		return "", err
	}
	prefix, _ := f.at.split()
	others, err := f.client.Folders(ctx, prefix)
	if errors.Is(err, ErrRejected) { // the credentials cover only this folder, so no other key can have used them
		return "", nil
	} else if err != nil {
		return "", err
	}
	readFormer := sync.OnceValues(func() ([]string, error) { return f.FormerKeys(ctx, key) })
	newest := own.modified
	for _, other := range others {
		if other.fingerprint == f.fingerprint {
			continue
		}
		r, err := other.newestRecordOf(ctx, own.store)
		if err != nil && !errors.Is(err, ErrRejected) {
			return "", err
		}
		if r.n == 0 || r.modified.Before(newest) {
			continue
		}
		former, err := readFormer()
		if err != nil {
			return "", err
		}
		if !slices.Contains(former, other.fingerprint) {
			fingerprint, newest = other.fingerprint, r.modified
		}
	}
	return fingerprint, nil
}

// newestRecordOf returns the newest record of a store, or for 0 of any. It is zero if there is none.
func (f *Folder) newestRecordOf(ctx context.Context, store int64) (newest recordRef, err error) {
	list, err := f.client.listObjects(ctx, f.at.join(recordFolder))
	for _, o := range list {
		r := parseRecordName(o.name)
		isOfStore := store == 0 || r.store == store
		if isOfStore && r.n > newest.n {
			newest = r
			newest.modified = o.modified
		}
	}
	return newest, err
}
