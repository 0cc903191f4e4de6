package backupjobs

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// smallStoreBytes is the size below which a backup is too brief to slow the hosts.
	smallStoreBytes = 32 << 20
	// reconnectTime is ample for each host's share of the work in a new epoch, on two cores.
	reconnectTime = 100 * time.Millisecond
	// maxRestoreDelay must end well before an overdue backup or drill alerts.
	maxRestoreDelay = 15 * time.Minute
)

func isSmallStore(size store.Size) bool { return size.Data-size.Reusable < smallStoreBytes }

// DelayAfterRestore returns how long the backup that a restore has requested should leave the
// processor to the reconnecting hosts. It is zero if no such backup is pending, if the store is
// small, or if a lost volume could not be recovered from the bucket meanwhile.
func (m *Manager) DelayAfterRestore(ctx context.Context) (time.Duration, error) {
	j, err := m.BackupState(ctx)
	if err != nil || j.Wanted != whyRestored {
		return 0, err
	}
	size, err := m.Source.Size(ctx)
	if err != nil || isSmallStore(size) {
		return 0, err
	}
	if m.bucketWorker != nil {
		if ok, err := m.bucketWorker.hasGoodBackup(ctx); err != nil || !ok {
			return 0, err
		}
	}
	totals, err := store.View(ctx, m.Store, store.Reader.Totals)
	return min(time.Duration(totals.Enrolments)*reconnectTime, maxRestoreDelay), err
}

// hasGoodBackup reports whether this store's newest backup in the bucket is verified.
func (b *bucket) hasGoodBackup(ctx context.Context) (bool, error) {
	created, err := b.storeCreated(ctx)
	if err != nil {
		return false, err
	}
	list, err := b.listRecent(ctx)
	if err != nil {
		return false, err
	}
	contents := summariseBackups(list, created)
	return contents.Newest != nil && !contents.Damaged && contents.Unreadable == "", nil
}
