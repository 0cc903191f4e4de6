package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
)

// shortfallProblem describes a retention shortfall and the next step, or returns "".
// The backup's result, the list of backups, Status and the alert all use it.
func (l *Local) shortfallProblem(s backup.Shortfall) string {
	switch {
	case s.Missing > 0:
		return fmt.Sprintf("drilling or restoring the newest backup needs %d MiB more disk space: free some space, or enlarge the volume", (s.Missing+1<<20-1)>>20)
	case s.Fit < s.Keep && l.o.Offsite == nil: // a bucket keeps them all
		return fmt.Sprintf("there is disk space for only %d of %d backups: enlarge the volume, set MBX_BACKUP_DIR to a larger disk, or set MBX_BACKUP_KEEP=%d", s.Fit, s.Keep, s.Fit)
	}
	return ""
}

// measure computes the shortfall of the backups in list, and stores it for Status.
func (l *Local) measure(list []backup.Entry) backup.Shortfall {
	s := l.backupFolder().Shortfall(list)
	l.monitor.update(func(v *folderView) { v.shortfall = s })
	return s
}

// evict removes old backups with free, and logs them. The caller holds l.folder.
func (l *Local) evict(ctx context.Context, actor, reason string, free func(context.Context) ([]backup.Decision, error)) (removed bool) {
	done, err := free(ctx)
	if err = errors.Join(err, l.logPrune(ctx, done, Action{Actor: actor, Reason: reason})); err != nil && ctx.Err() == nil {
		l.o.Backups.Log.Warn("cannot remove old backups to free disk space; the disk may fill up", "err", err)
	}
	return len(done) > 0
}

// fastestMail is an upper estimate, in bytes a second, of how fast mail fills a disk.
const fastestMail = 100 << 20

// guardSpace removes old backups from the store's device before mail would be refused.
// It checks more often as free space shrinks, and returns when ctx ends.
func (l *Local) guardSpace(ctx context.Context) {
	for {
		pause := 5 * time.Second
		z, err := l.o.Store.Size(ctx)
		if spare := z.Free + z.Reusable - backup.MailSpace(z.Disk); err == nil && spare >= 0 {
			pause = min(pause, time.Second/10+time.Duration(spare/(fastestMail/1000))*time.Millisecond)
		} else if err == nil {
			if l.freeForMail(ctx, z.Reusable) {
				continue
			}
			pause = time.Second
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// freeForMail reports whether it removed a backup. It leaves the space to a running
// backup or drill, whose temporary files are about to go.
func (l *Local) freeForMail(ctx context.Context, reusable int64) bool {
	if v := l.viewFolder(ctx, l.o.FolderTimeout); v.err != nil || len(v.list) < 2 {
		return false
	}
	removed, _ := abandonable(ctx, l, true, func(ctx context.Context) (bool, error) {
		if !l.tryEnter() {
			return false, nil
		}
		defer l.leave()
		return l.evict(ctx, jobs.BySchedule, "to keep disk space for mail", func(ctx context.Context) ([]backup.Decision, error) {
			return l.backupFolder().FreeForMail(ctx, reusable)
		}), nil
	})
	if removed {
		_ = l.watchFolder(ctx) // the disk job repeats it, and reports errors
	}
	return removed
}
