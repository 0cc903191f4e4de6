package backupjobs

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	// maxMailRate is an upper estimate, in bytes a second, of how fast mail fills a disk.
	maxMailRate   = 100 << 20
	shortestPause = time.Second / 10
	// checkStopTimeout is how long mail is refused before backups are removed in spite of a check.
	// A check stops by itself much sooner, unless it hangs or its process is suspended.
	checkStopTimeout = 30 * time.Second
)

// spaceGuard removes old backups from the store's device before mail would be refused.
type spaceGuard struct {
	*folder
	leastUsed   int64     // the smallest that the store has been since the start
	acceptingAt time.Time // when the store last had space for mail
	pendingAt   time.Time // when the backup after a restore was last seen to be pending, by the system's clock
}

// guardSpace runs a spaceGuard until ctx ends.
func (f *folder) guardSpace(ctx context.Context) {
	g := spaceGuard{folder: f, acceptingAt: f.Now()}
	for {
		if backoff.Sleep(ctx, g.checkSpace(ctx)) != nil {
			return
		}
	}
}

// checkSpace returns the time until the next call, which shrinks with the free space.
func (g *spaceGuard) checkSpace(ctx context.Context) time.Duration {
	const longestPause = 5 * time.Second
	size, err := g.Source.Size(ctx)
	if err != nil { // the store has its own conditions
		return longestPause
	}
	used, free := size.Data+size.Log-size.Reusable, size.Free+size.Reusable
	if g.leastUsed == 0 || used < g.leastUsed {
		g.leastUsed = used
	}
	aboveFull := free - store.LeastFree(size.Disk)
	if !size.Low && aboveFull >= 0 {
		g.acceptingAt = g.Now()
	}
	// A restore takes space too. Until the next backup, it is enough that as much mail fits as has arrived.
	mailFits := !size.Low && aboveFull >= used-g.leastUsed
	if !g.Relay.HasNeededSpace() { // the operator can still free space, even if the restore has filled the disk
		mailFits = true
	}
	switch spare := free - backup.MailSpace(size.Disk); {
	case spare >= 0:
		return min(longestPause, shortestPause+time.Duration(spare/(maxMailRate/1000))*time.Millisecond)
	case g.awaitsCheck():
		return shortestPause
	case mailFits && g.awaitsBackup(ctx):
		return shortestPause
	case g.freeForMail(ctx, size.Reusable):
		return 0
	}
	return time.Second
}

// awaitsBackup is awaitsBackupAfterRestore, but reads the store only once a second while that is true.
func (g *spaceGuard) awaitsBackup(ctx context.Context) bool {
	if time.Since(g.pendingAt) < time.Second {
		return true
	}
	pending := g.awaitsBackupAfterRestore(ctx)
	if pending {
		g.pendingAt = time.Now()
	}
	return pending
}

// awaitsCheck reports whether a check is running that will free its space when mail needs it.
func (g *spaceGuard) awaitsCheck() bool {
	return g.Now().Sub(g.acceptingAt) < checkStopTimeout && g.Folder.ScratchClaimed()
}

// freeForMail reports whether it removed a backup. It leaves the space to a running
// backup or check, whose temporary files are about to go.
func (g *spaceGuard) freeForMail(ctx context.Context, reusable int64) bool {
	if v := g.scanNow(ctx, g.FolderTimeout); v.err != nil || len(v.list) == 0 {
		return false
	}
	removed, _ := g.folder.runInFolder(ctx, func(ctx context.Context) (bool, error) {
		if g.awaitsCheck() || !g.tryAcquire() {
			return false, nil
		}
		defer g.release()
		return g.evictForMail(ctx, reusable), nil
	})
	if removed {
		g.scanNow(ctx, jobTimeouts*g.FolderTimeout) // so that status shows the change
	}
	return removed
}

// evictForMail reports whether it removed a backup. The caller holds f.lock.
func (f *folder) evictForMail(ctx context.Context, reusable int64) bool {
	done, err := f.currentFolder().FreeForMail(ctx, reusable)
	err = errors.Join(err, f.logPrune(ctx, done, jobs.BySchedule, "to keep disk space for mail"))
	if ctx.Err() == nil {
		fault.Task(f.Log, "remove old backups to free disk space", err)
	}
	return len(done) > 0
}

// RetryWithSpace calls move, which holds or releases mail. If the disk is too full for that, it
// removes old backups and calls it again. Such an action may need more space at once than the
// guard keeps after a restore, and no sender retries it.
func (m *Manager) RetryWithSpace(ctx context.Context, dryRun bool, move func() error) error {
	err := move()
	refusal, ok := errors.AsType[*relay.Error](err)
	full := ok && errors.Is(refusal.Fault(), store.ErrFull)
	if !full || dryRun || m.Store.IsShared() || !m.Serving.Load() {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, jobTimeouts*m.FolderTimeout)
	defer cancel()
	_, freeErr := m.folderWorker.runExclusive(ctx, func(ctx context.Context) (Outcome, error) {
		size, err := m.Source.Size(ctx)
		if err == nil && !m.Folder.ScratchClaimed() {
			m.folderWorker.evictForMail(ctx, size.Reusable)
		}
		return Outcome{}, err
	})
	if freeErr != nil {
		m.Log.Warn("cannot remove old backups to free disk space for mail", "err", freeErr)
	}
	return move()
}
