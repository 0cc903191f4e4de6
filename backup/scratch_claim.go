package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// A check is a verification, a drill or the plan of a restore. Its scratch files must not cost a
// backup, so it holds a shared lock on the store's folder, and no backup is removed for space
// meanwhile. Other processes see that lock, it needs no disk space, and a crash releases it.

const (
	scratchPoll = 20 * time.Millisecond
	// scratchWait is how long a backup that lacks space waits for the checks to end.
	scratchWait = time.Minute
	// fullDiskAllowance lets a check without scratch files finish on a disk that is already full.
	fullDiskAllowance = 1 << 20
)

var (
	errStoppedForMail = fmt.Errorf("the backup %w: %w: the check was stopped to leave space for mail; free up space and try again", ErrUnchecked, ErrNoSpace)
	errScratchInUse   = fmt.Errorf("%w while an upload, a verification, a drill or the plan of a restore is in progress; try again when it has ended", ErrNoSpace)
)

// ClaimScratch keeps backups from being removed for the space of a check's scratch files. If a
// relay is serving the SQLite store in f.StoreDir, the returned context ends when mail needs that
// space. Call release once the files are gone. It returns the error to report for the check's own.
func (f *Folder) ClaimScratch(ctx context.Context, serving bool) (_ context.Context, release func(error) error) {
	unlock, err := lockFolder(f.StoreDir)
	if err != nil { // a backup can be checked on a machine without a store
		f.logger().Debug("cannot lock the store's folder for a check", "err", err)
		unlock = func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	if serving {
		mailNeedsSpace := f.watchMailSpace()
		watcher.Go(func() {
			for backoff.Sleep(ctx, scratchPoll) == nil {
				if mailNeedsSpace() {
					cancel(errStoppedForMail)
				}
			}
		})
	}
	return ctx, func(err error) error {
		cancel(nil)
		watcher.Wait()
		unlock()
		if err != nil && !Damaged(err) && errors.Is(context.Cause(ctx), errStoppedForMail) {
			err = errStoppedForMail
		}
		return f.explainSpace(err)
	}
}

// lockFolder takes a shared lock on dir. Unlike flock, with which replicas lock the same folder,
// an open file description lock can be tested without taking it.
func lockFolder(dir string) (unlock func(), err error) {
	file, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(file.Fd(), setLockCommand, &unix.Flock_t{Type: unix.F_RDLCK}); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return sync.OnceFunc(func() {
		// Closing is enough, unless a child process that is just starting shares the descriptor.
		_ = unix.FcntlFlock(file.Fd(), setLockCommand, &unix.Flock_t{Type: unix.F_UNLCK})
		_ = file.Close()
	}), nil
}

func isFolderLocked(dir string) (bool, error) {
	file, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false, err
	}
	defer file.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	err = unix.FcntlFlock(file.Fd(), getLockCommand, &lock)
	return lock.Type == unix.F_RDLCK, err
}

// ScratchClaimed reports whether any process holds a claim from [Folder.ClaimScratch].
func (f *Folder) ScratchClaimed() bool {
	locked, err := isFolderLocked(f.StoreDir)
	return err == nil && locked // after an error, no check can have locked it either
}

// watchMailSpace returns a function that reports whether mail is about to be refused. It expects
// as much further mail as has arrived since this call, so a check beside a quiet relay may use
// all the space down to the level at which mail is refused.
func (f *Folder) watchMailSpace() func() bool {
	freeAtStart, disk, startErr := f.freeSpace(f.StoreDir)
	sizeAtStart, reserved := f.storeBytes(), space.Reserved(disk)
	return func() bool {
		free, _, err := f.freeSpace(f.StoreDir)
		switch {
		case startErr != nil || err != nil: // a full disk fails the check instead
			return false
		case freeAtStart < reserved:
			return free < freeAtStart-fullDiskAllowance
		}
		growth := max(f.storeBytes()-sizeAtStart, 0)
		return free < min(reserved+growth, MailSpace(disk))
	}
}

// storeBytes returns the size of the database and its WAL, either of which may be absent.
func (f *Folder) storeBytes() (size int64) {
	for _, suffix := range []string{"", "-wal"} {
		if st, err := os.Stat(filepath.Join(f.StoreDir, sqlite.FileName+suffix)); err == nil {
			size += st.Size()
		}
	}
	return size
}

// measureWithoutScratch returns the bytes that measure finds missing. While a check is running,
// it waits until none are missing or the check has ended.
func (f *Folder) measureWithoutScratch(ctx context.Context, measure func() (missing int64, err error)) (int64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, scratchWait, errScratchInUse)
	defer cancel()
	for {
		claimed := f.ScratchClaimed()
		if missing, err := measure(); missing <= 0 || !claimed {
			return missing, err
		}
		if backoff.Sleep(ctx, time.Second/4) != nil {
			return 0, context.Cause(ctx)
		}
	}
}

// removeAbandonedScratch removes the scratch files in dir of checks that were killed.
func (f *Folder) removeAbandonedScratch(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if locked, err := isFolderLocked(f.StoreDir); locked || err != nil { // a check that begins later has no files in entries
		return err
	}
	drillFolder := regexp.MustCompile(`^` + regexp.QuoteMeta(DrillPrefix(f.Key)) + `\d+$`)
	for _, e := range entries {
		if drillFolder.MatchString(e.Name()) || f.isDecryptedCopy(e.Name()) {
			err = errors.Join(err, f.sweepEntry(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
