package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// The backup folder may be on a share that hangs, and a blocked system call cannot be
// cancelled. So the folder is only read in a goroutine that its caller can stop waiting
// for, and only one such scan runs at a time.

// Multiples of Options.FolderTimeout.
const (
	listTimeouts = 3  // how long a listing waits for the folder's first response
	jobTimeouts  = 10 // how long a job waits to begin, and the limit for a whole scan
	hungTimeouts = 60 // when a running job is abandoned
)

// folderView is the result of a scan of the backup folder.
type folderView struct {
	list       []backup.Entry // the last known one while the folder does not respond
	listed     bool           // the last scan has read the folder
	shortfall  backup.Shortfall
	space      *Space // as last measured; nil if it never was
	err        error  // why the folder cannot be read
	unwritable error  // why it failed its write test
}

// folderScan is a scan in progress.
type folderScan struct {
	began     time.Time
	responded chan struct{} // closed after the folder's first response
	done      chan struct{}
}

// folder monitors the backup folder and serialises the work in it.
type folder struct {
	*env
	lock  *semaphore.Weighted // held while backups are added or removed
	inUse atomic.Bool         // lock is held; testing the lock itself could make a tryAcquire fail

	mu      sync.Mutex
	scan    *folderScan // nil while none runs
	cleanup *folderScan // the scan that beginCleanup started
	view    folderView
}

func (f *folder) acquire(ctx context.Context) error {
	if err := f.lock.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait for another backup or drill: %w", err)
	}
	f.inUse.Store(true)
	return nil
}

func (f *folder) tryAcquire() bool {
	if !f.lock.TryAcquire(1) {
		return false
	}
	f.inUse.Store(true)
	return true
}

func (f *folder) release() {
	f.inUse.Store(false)
	f.lock.Release(1)
}

func (f *folder) lastView() folderView {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := f.view
	v.list = slices.Clone(v.list)
	return v
}

func (f *folder) updateView(change func(v *folderView)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.view)
}

// startScan starts a scan, which calls first once the folder has responded. If a scan is
// already running, it returns that scan and false.
func (f *folder) startScan(first func()) (s *folderScan, started bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.scan != nil {
		return f.scan, false
	}
	s = &folderScan{time.Now(), make(chan struct{}), make(chan struct{})}
	f.scan = s
	go func() {
		err := f.Folder.Check()
		close(s.responded)
		first()
		var list []backup.Entry
		if err == nil {
			list, err = f.Folder.List(context.Background())
		}
		if !f.inUse.Load() { // a running job's temporary files would skew the result
			f.measureShortfall(list)
			if err == nil {
				f.measureSpace(list)
			}
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.view.list, f.view.listed, f.view.err, f.scan = list, err == nil, err, nil
		close(s.done)
	}()
	return s, true
}

// scanNow scans the folder. It returns within about timeout, or at once if the folder
// has not responded for that long. A folder that is only slow yields the previous list,
// unless timeout is longer than Status waits.
func (f *folder) scanNow(ctx context.Context, timeout time.Duration) folderView {
	limit := max(timeout, jobTimeouts*f.FolderTimeout)
	s, started := f.startScan(f.retestWrite)
	if !started && s.wait(ctx, s.done, timeout) { // it may predate a change that the caller made
		s, _ = f.startScan(f.retestWrite)
	}
	responded := s.wait(ctx, s.responded, timeout)
	if responded && timeout > f.FolderTimeout {
		timeout = limit
	}
	done := s.wait(ctx, s.done, timeout)
	overdue := !responded || time.Since(s.began) >= limit
	if !done && overdue && ctx.Err() == nil {
		f.mu.Lock()
		if f.scan == s {
			f.view.err = fmt.Errorf("the backup folder %s %w: check its disk or share; backups resume automatically", f.Folder.Dir, safefile.ErrNotResponding)
		}
		f.mu.Unlock()
	}
	v := f.lastView()
	if err := ctx.Err(); err != nil {
		v.err = err
	}
	if i := slices.IndexFunc(v.list, func(e backup.Entry) bool { return e.Verified }); i >= 0 {
		v.list[i].Receipt.Warning = f.shortfallProblem(v.shortfall)
	}
	return v
}

// wait reports whether c is closed by the time the scan is timeout old.
func (s *folderScan) wait(ctx context.Context, c <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout - time.Since(s.began))
	defer timer.Stop()
	select {
	case <-c:
	case <-timer.C:
	case <-ctx.Done():
	}
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// beginCleanup removes temporary files and tests the folder, in the background if it is slow.
func (f *folder) beginCleanup() {
	f.removePartials(f.Folder.InStore())
	if !f.tryAcquire() {
		return
	}
	s, started := f.startScan(func() {
		defer f.release()
		f.cleanUp()
	})
	if !started {
		f.release()
		return
	}
	f.mu.Lock()
	f.cleanup = s
	f.mu.Unlock()
	f.awaitCleanup(f.FolderTimeout / 5)
}

func (f *folder) awaitCleanup(timeout time.Duration) {
	f.mu.Lock()
	s := f.cleanup
	f.mu.Unlock()
	if s != nil {
		s.wait(context.Background(), s.done, timeout)
	}
}

// cleanUp is the work of beginCleanup. Its failures are only logged.
func (f *folder) cleanUp() {
	ctx := context.Background()
	f.removePartials(f.Folder)
	f.testWrite()
	list, _ := f.Folder.List(ctx) // the scan reports the error
	if slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Ours && e.Receipt.N > 0 }) {
		f.markAsKnown()
	}
	if err := f.migrateFailures(ctx, list); err != nil {
		f.Log.Warn("cannot migrate earlier verification results; failed backups may be listed as verified", "err", err)
	}
}

func (f *folder) removePartials(dir *backup.Folder) {
	if err := dir.SweepPartials(); err != nil {
		f.Log.Warn("cannot remove the temporary files of an earlier backup or drill; they still use disk space", "err", err)
	}
}

// testWrite runs the write test. The caller holds f.lock.
func (f *folder) testWrite() {
	shared, err := f.Folder.Probe()
	if shared {
		f.Log.Warn("the backup folder's file system lets other users read backups: restrict its mount options", "dir", f.Folder.Dir)
	}
	f.updateView(func(v *folderView) { v.unwritable = err })
}

// retestWrite repeats a failed write test, so that the problem clears once it is fixed.
func (f *folder) retestWrite() {
	if f.lastView().unwritable != nil && f.tryAcquire() {
		defer f.release()
		f.testWrite()
	}
}

// markAsKnown records that the folder holds backups. The caller holds f.lock.
func (f *folder) markAsKnown() {
	if err := f.Folder.Remember(); err != nil {
		f.Log.Warn("cannot mark the backup folder; an unmounted disk will not be detected", "err", err)
	}
}

// checkReady returns an error unless the folder can be read and has passed its write test.
func (f *folder) checkReady(ctx context.Context) error {
	v := f.scanNow(ctx, jobTimeouts*f.FolderTimeout)
	return cmp.Or(v.err, v.unwritable)
}

// checkCondition returns what is wrong with the folder or its space. It may be absent.
func (f *folder) checkCondition(v folderView) health.Condition {
	err := cmp.Or(v.err, v.unwritable)
	if err == nil {
		return health.BackupSpace.When(f.shortfallProblem(v.shortfall))
	}
	why := "cannot be used"
	for _, known := range []error{safefile.ErrNotResponding, backup.ErrFolderGone} {
		if errors.Is(err, known) {
			why = known.Error()
		}
	}
	c := health.BackupFolder.When(err.Error())
	c.AlertText = "the backup folder " + why + ", so backups will fail; see: agentmbx relay status"
	return c
}

// checkAtStart scans the folder when the relay starts, and forgets any previous folder.
func (f *folder) checkAtStart(ctx context.Context) {
	f.scanNow(ctx, f.FolderTimeout)
	if err := f.Folder.ForgetOthers(); err != nil { // the setting has changed
		f.Log.Warn("cannot remove the record of a previous backup folder; will retry at the next start", "err", err)
	}
}
