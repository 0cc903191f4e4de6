package backupjobs

import (
	"context"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	// retryTime is how long the operator has to make space for a refused restore, and repeat it.
	retryTime = 15 * time.Minute
	// longestHold limits the hold within any holdPeriod, so that repeated attempts cannot stop the backups.
	longestHold = 30 * time.Minute
	holdPeriod  = time.Hour
	// holdPause is ample for the scheduler to start a backup, so a hold after it begins a new period.
	holdPause = time.Minute
	// contestedCopies counts a backup, and the download and the new store of a restore.
	contestedCopies = 3
)

// spaceHold keeps the scheduler's backups from taking the disk space that a restore or a drill is
// about to use. Without it, a retry of the backup after a restore would take the space that the
// operator has just made for the undo. The zero value holds nothing.
type spaceHold struct {
	mu      sync.Mutex
	holders int
	until   time.Time // the hold lasts until then even without holders
	began   time.Time // of the current holdPeriod
	size    int64     // of a copy of the store
}

func (h *spaceHold) acquire(now time.Time, size int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hadPause := h.holders == 0 && now.Sub(h.until) >= holdPause
	if age := now.Sub(h.began); hadPause || age < 0 || age >= holdPeriod {
		h.began = now
	}
	h.holders, h.size = h.holders+1, size
}

func (h *spaceHold) release(until time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holders--
	if until.After(h.until) {
		h.until = until
	}
}

// heldSize returns the size of a copy of the store while the hold lasts, and otherwise 0.
func (h *spaceHold) heldSize(now time.Time) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	age := now.Sub(h.began)
	released := h.holders == 0 && !now.Before(h.until)
	if released || age < 0 || age >= longestHold {
		return 0
	}
	return h.size
}

// HoldSpace keeps the scheduler from starting a backup while the store's disk is too small for that
// beside a restore or a drill. It then waits for any backup that is being written. The caller must
// not hold the backup folder. It passes true to release if the operator is likely to try again.
func (m *Manager) HoldSpace(ctx context.Context) (release func(willRetry bool)) {
	if m.Store.IsShared() {
		return func(bool) {}
	}
	usage, err := m.Source.Size(ctx)
	if err != nil { // a damaged store takes no backup
		m.Log.Debug("cannot measure the store; backups do not wait for this restore or drill", "err", err)
		return func(bool) {}
	}
	m.spaceHold.acquire(m.Now(), usage.Data+usage.Log)
	m.awaitBackup(ctx, m.isWritingBackup)
	var once sync.Once
	return func(willRetry bool) {
		until := m.Now()
		if willRetry {
			until = until.Add(retryTime)
		}
		once.Do(func() { m.spaceHold.release(until) })
	}
}

// awaitBackup returns once the space is not held, or isBusy returns false.
func (m *Manager) awaitBackup(ctx context.Context, isBusy func(context.Context) bool) {
	for m.IsSpaceHeld() && isBusy(ctx) {
		if backoff.Sleep(ctx, shortestPause) != nil {
			return
		}
	}
}

// IsSpaceHeld reports whether the scheduler must wait because of [Manager.HoldSpace].
func (m *Manager) IsSpaceHeld() bool {
	size := m.spaceHold.heldSize(m.Now())
	return size > 0 && m.isTight(size)
}

// CompetesForSpace reports whether a backup is being written on a disk that is too small for a restore as well.
func (m *Manager) CompetesForSpace() bool {
	ctx, cancel := context.WithTimeout(context.Background(), m.FolderTimeout)
	defer cancel()
	usage, err := m.Source.Size(ctx)
	return err == nil && m.isTight(usage.Data+usage.Log) && m.isWritingBackup(ctx)
}

// isTight reports whether backups of size bytes compete with a restore for the store's disk.
func (m *Manager) isTight(size int64) bool {
	if space := m.folderWorker.lastView().space; space != nil && !space.Folder.HasStore {
		return false
	}
	free, disk, err := safefile.Space(m.Folder.StoreDir)
	return err == nil && free < backup.DrillSpace(contestedCopies*size, disk)+backup.MailSpace(disk)
}

func (m *Manager) isBackupRunning(ctx context.Context) bool {
	j, err := m.BackupState(ctx)
	return err == nil && j.Running != nil
}

// isWritingBackup is false during an upload to the bucket, which takes no space and may be slow.
func (m *Manager) isWritingBackup(ctx context.Context) bool {
	return !m.uploading.Load() && m.isBackupRunning(ctx)
}
