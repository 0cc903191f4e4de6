package offsite

import (
	"context"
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
