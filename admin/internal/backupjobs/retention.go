package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/errkind"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/fault"
	"github.com/agentmbx/agentmbx/relay/store"
)

// shortfallProblem describes a retention shortfall and the next step, or returns "".
// The backup's result, the list of backups, Status and the alert all use it.
func (f *folder) shortfallProblem(s backup.Shortfall) string {
	switch {
	case s.Missing > 0:
		return fmt.Sprintf("drilling or restoring the newest backup needs %d MiB more disk space: free some space, or enlarge the volume", (s.Missing+1<<20-1)>>20)
	case s.Fit < s.Keep && f.Bucket == nil: // a bucket keeps them all
		return fmt.Sprintf("there is disk space for only %d of %d backups: enlarge the volume, set MBX_BACKUP_DIR to a larger disk, or set MBX_BACKUP_KEEP=%d", s.Fit, s.Keep, s.Fit)
	}
	return ""
}

// measureShortfall computes the shortfall of the backups in list, and stores it for Status.
func (f *folder) measureShortfall(list []backup.Entry) backup.Shortfall {
	s := f.currentFolder().Shortfall(list)
	f.updateView(func(v *folderView) { v.shortfall = s })
	return s
}

// Space describes the devices of the store and the backup folder at a time without temporary files.
type Space struct {
	Store  store.Size // zero for a database server
	Folder backup.Device
}

// measureSpace stores the Space for Status. It keeps the earlier one if it fails, or if a job has begun.
func (f *folder) measureSpace(list []backup.Entry) {
	var space Space
	var err error
	if space.Folder, err = f.Folder.Device(list); err == nil && !f.Store.IsShared() {
		space.Store, err = f.Source.Size(context.Background())
	}
	if err != nil { // the folder and the store have their own conditions
		f.Log.Debug("cannot measure the disk space for the forecast", "err", err)
	} else if !f.inUse.Load() {
		f.updateView(func(v *folderView) { v.space = &space })
	}
}

// logEviction records the result of removing old backups to free disk space.
func (f *folder) logEviction(ctx context.Context, done []backup.Decision, err error, actor, reason string) {
	err = errors.Join(err, f.logPrune(ctx, done, actor, reason))
	if ctx.Err() == nil {
		fault.Task(f.Log, "remove old backups to free disk space", err)
	}
}

// withRemoved adds the backups that were removed before a failure to err, which may be nil.
func withRemoved(err error, removed []string) error {
	if err == nil || len(removed) == 0 {
		return err
	}
	return fmt.Errorf("%w%s", err, backup.RemovalNote(removed))
}

// maxMailRate is an upper estimate, in bytes a second, of how fast mail fills a disk.
const maxMailRate = 100 << 20

// guardSpace removes old backups from the store's device before mail would be refused.
// It checks more often as free space shrinks, and returns when ctx ends.
func (f *folder) guardSpace(ctx context.Context) {
	for {
		pause := 5 * time.Second
		size, err := f.Source.Size(ctx)
		if spare := size.Free + size.Reusable - backup.MailSpace(size.Disk); err == nil && spare >= 0 {
			pause = min(pause, time.Second/10+time.Duration(spare/(maxMailRate/1000))*time.Millisecond)
		} else if err == nil {
			if f.freeForMail(ctx, size.Reusable) {
				continue
			}
			pause = time.Second
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// freeForMail reports whether it removed a backup. It leaves the space to a running
// backup or drill, whose temporary files are about to go.
func (f *folder) freeForMail(ctx context.Context, reusable int64) bool {
	if v := f.scanNow(ctx, f.FolderTimeout); v.err != nil || len(v.list) < 2 {
		return false
	}
	removed, _ := runInFolder(ctx, f, func(ctx context.Context) (bool, error) {
		if !f.tryAcquire() {
			return false, nil
		}
		defer f.release()
		done, err := f.currentFolder().FreeForMail(ctx, reusable)
		f.logEviction(ctx, done, err, jobs.BySchedule, "to keep disk space for mail")
		return len(done) > 0, nil
	})
	if removed {
		f.scanNow(ctx, jobTimeouts*f.FolderTimeout) // so that status shows the change
	}
	return removed
}

func (f *folder) pruneBackups(ctx context.Context, dryRun bool, actor, reason string) ([]backup.Decision, error) {
	if err := f.checkReady(ctx); err != nil {
		return nil, err
	}
	return runInFolder(ctx, f, func(ctx context.Context) ([]backup.Decision, error) {
		if dryRun {
			return f.currentFolder().Plan(ctx)
		}
		if !f.tryAcquire() {
			return nil, fmt.Errorf("%w: a backup or a drill is running: try again when it has finished", errkind.ErrRefused)
		}
		defer f.release()
		done, err := f.currentFolder().Prune(ctx)
		return done, errors.Join(err, f.logPrune(ctx, done, actor, reason))
	})
}
