package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// The backup folder may be on a share that hangs, and a blocked system call cannot be
// cancelled. So the folder is only read in a goroutine that its caller can stop waiting
// for, and only one such scan runs at a time.

// Multiples of Options.FolderTimeout.
const (
	listTimeouts = 3  // a list of backups waits this long for a first response
	jobTimeouts  = 10 // so does a job before it begins; it is also the limit for a whole scan
	hungTimeouts = 60 // a running job is given up
)

// folderView is the result of a scan of the backup folder.
type folderView struct {
	list       []backup.Entry // the last known one while the folder does not respond
	listed     bool           // the last scan has read the folder
	shortfall  backup.Shortfall
	err        error // why the folder cannot be read
	unwritable error // why it failed its write test
}

// folderScan is a scan in progress.
type folderScan struct {
	began     time.Time
	responded chan struct{} // closed after the folder's first response
	done      chan struct{}
}

type folderMonitor struct {
	mu     sync.Mutex
	scan   *folderScan // nil while none runs
	begin  *folderScan // the one that Begin started
	view   folderView
	logged string // the last problem written to the log
}

func (m *folderMonitor) latest() folderView {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.view
	v.list = slices.Clone(v.list)
	return v
}

func (m *folderMonitor) update(change func(v *folderView)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.view)
}

// startScan starts a scan that runs first after the folder's first response. If one is
// running already, it returns that one and false.
func (l *Local) startScan(first func()) (s *folderScan, started bool) {
	m := &l.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.scan != nil {
		return m.scan, false
	}
	s = &folderScan{time.Now(), make(chan struct{}), make(chan struct{})}
	m.scan = s
	go func() {
		err := l.o.Backups.Check()
		close(s.responded)
		first()
		var list []backup.Entry
		if err == nil {
			list, err = l.o.Backups.List(context.Background())
		}
		if len(l.folder) == 0 { // else a job's temporary files would count
			l.measure(list)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.view.list, m.view.listed, m.view.err, m.scan = list, err == nil, err, nil
		close(s.done)
	}()
	return s, true
}

// viewFolder scans the folder. It returns within about timeout, or at once if the folder
// has not responded for that long. A folder that is only slow yields the previous list,
// unless timeout is longer than Status waits.
func (l *Local) viewFolder(ctx context.Context, timeout time.Duration) folderView {
	limit := max(timeout, jobTimeouts*l.o.FolderTimeout)
	s, started := l.startScan(l.retest)
	if !started && s.wait(ctx, s.done, timeout) { // it may predate a change that the caller made
		s, _ = l.startScan(l.retest)
	}
	responded := s.wait(ctx, s.responded, timeout)
	if responded && timeout > l.o.FolderTimeout {
		timeout = limit
	}
	if done := s.wait(ctx, s.done, timeout); !done && ctx.Err() == nil && (!responded || time.Since(s.began) >= limit) {
		l.monitor.mu.Lock()
		if l.monitor.scan == s {
			l.monitor.view.err = fmt.Errorf("the backup folder %s %w: check its disk or share; backups resume automatically", l.o.Backups.Dir, safefile.ErrNotResponding)
		}
		l.monitor.mu.Unlock()
	}
	v := l.monitor.latest()
	v.err = cmp.Or(ctx.Err(), v.err)
	if i := slices.IndexFunc(v.list, func(e backup.Entry) bool { return e.Verified }); i >= 0 {
		v.list[i].Receipt.Warning = l.shortfallProblem(v.shortfall)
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

// Begin removes the files left by interrupted backups and drills, and tests the backup
// folder. The caller must hold the store's lock. If the folder is slow or hangs, the
// work continues in the background.
func (l *Local) Begin() {
	l.sweepFolder(l.o.Backups.InStore())
	if !l.tryEnter() {
		return
	}
	s, started := l.startScan(func() {
		defer l.leave()
		l.tidyFolder()
	})
	if !started {
		l.leave()
		return
	}
	l.monitor.mu.Lock()
	l.monitor.begin = s
	l.monitor.mu.Unlock()
	l.awaitBegin(context.Background(), l.o.FolderTimeout/5)
}

func (l *Local) awaitBegin(ctx context.Context, timeout time.Duration) {
	l.monitor.mu.Lock()
	s := l.monitor.begin
	l.monitor.mu.Unlock()
	if s != nil {
		s.wait(ctx, s.done, timeout)
	}
}

// tidyFolder is the work of Begin. Its failures are only logged.
func (l *Local) tidyFolder() {
	f, ctx := l.o.Backups, context.Background()
	l.sweepFolder(f)
	l.testFolder()
	list, _ := f.List(ctx) // the scan reports the error
	if slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Ours && e.Receipt.N > 0 }) {
		l.rememberFolder()
	}
	if err := l.moveVerdicts(ctx, list); err != nil {
		f.Log.Warn("cannot migrate earlier verification results; failed backups may be listed as verified", "err", err)
	}
}

func (l *Local) sweepFolder(f *backup.Folder) {
	if err := f.SweepPartials(); err != nil {
		f.Log.Warn("cannot remove the temporary files of an earlier backup or drill; they still use disk space", "err", err)
	}
}

// testFolder runs the write test. The caller holds l.folder.
func (l *Local) testFolder() {
	f := l.o.Backups
	shared, err := f.Probe()
	if shared {
		f.Log.Warn("the backup folder's file system lets other users read backups: restrict its mount options", "dir", f.Dir)
	}
	l.monitor.update(func(v *folderView) { v.unwritable = err })
}

// retest repeats a failed write test, so that the problem clears once it is fixed.
func (l *Local) retest() {
	if l.monitor.latest().unwritable != nil && l.tryEnter() {
		defer l.leave()
		l.testFolder()
	}
}

// rememberFolder records that the folder holds backups. The caller holds l.folder.
func (l *Local) rememberFolder() {
	if err := l.o.Backups.Remember(); err != nil {
		l.o.Backups.Log.Warn("cannot mark the backup folder; an unmounted disk will not be detected", "err", err)
	}
}

// folderReady returns an error unless the folder can be read and has passed its write test.
func (l *Local) folderReady(ctx context.Context) error {
	v := l.viewFolder(ctx, jobTimeouts*l.o.FolderTimeout)
	return cmp.Or(v.err, v.unwritable)
}

// folderProblems lists what Status reports about the folder.
func (l *Local) folderProblems(v folderView) []string {
	if err := cmp.Or(v.err, v.unwritable); err != nil {
		return append([]string{err.Error()}, failedProblems(v.list)...)
	}
	problems := failedProblems(v.list)
	if p := l.shortfallProblem(v.shortfall); p != "" {
		problems = append(problems, p)
	}
	return problems
}

// watchFolder logs and alerts when the folder becomes unusable or short of space.
func (l *Local) watchFolder(ctx context.Context) error {
	v := l.viewFolder(ctx, jobTimeouts*l.o.FolderTimeout)
	if ctx.Err() != nil {
		return nil
	}
	troubles := []trouble{{kind: alertBackupFolder}}
	problem := ""
	if err := cmp.Or(v.err, v.unwritable); err != nil {
		why := "cannot be used" // alerts contain no paths
		for _, known := range []error{safefile.ErrNotResponding, backup.ErrFolderGone} {
			if errors.Is(err, known) {
				why = known.Error()
			}
		}
		problem, troubles[0].text = err.Error(), "the backup folder "+why+", so backups will fail; see: agentmbx relay status"
	} else {
		troubles = append(troubles, trouble{kind: alertBackupSpace, text: l.shortfallProblem(v.shortfall)})
	}
	l.logFolder(problem)
	if !l.leads(ctx) { // each replica has its own folder, and would clear the others' alerts
		return nil
	}
	return l.alertOn(ctx, troubles)
}

// logFolder logs when the folder's problem changes; "" means none.
func (l *Local) logFolder(problem string) {
	l.monitor.mu.Lock()
	before := l.monitor.logged
	l.monitor.logged = problem
	l.monitor.mu.Unlock()
	if problem == before {
		return
	}
	if problem == "" {
		l.o.Backups.Log.Info("the backup folder is usable again", "dir", l.o.Backups.Dir)
	} else {
		l.o.Backups.Log.Error("the backup folder cannot be used; mail is not affected", "err", problem)
	}
}

// keepWatching scans a replica's folder until ctx ends. The disk job does that only on the leader.
func (l *Local) keepWatching(ctx context.Context) {
	for backoff.Sleep(ctx, time.Minute) == nil {
		_ = l.watchFolder(ctx) // without a term it writes nothing
	}
}

// startWatching reports the state of the folder when the relay starts.
func (l *Local) startWatching(ctx context.Context) {
	if v := l.viewFolder(ctx, l.o.FolderTimeout); v.err != nil && ctx.Err() == nil {
		l.logFolder(v.err.Error())
	}
	if err := l.o.Backups.ForgetOthers(); err != nil { // the setting has changed
		l.o.Backups.Log.Warn("cannot remove the record of a previous backup folder; will retry at the next start", "err", err)
	}
	_ = l.watchFolder(ctx) // the disk job repeats it, and reports errors
}
