package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// shortfallProblem describes a retention shortfall and the next step, or returns "".
// The backup's result, the list of backups, Status and the alert all use it.
func (f *folder) shortfallProblem(s backup.Shortfall) string {
	return f.explainShortfall(s, (*backup.Folder).ReplacedNote)
}

// explainShortfall is shortfallProblem with a choice of the note about replaced stores.
func (f *folder) explainShortfall(s backup.Shortfall, note func(*backup.Folder) string) string {
	text := f.describeShortfall(s)
	space := f.lastView().space
	concernsOtherDevice := s.Missing == 0 && space != nil && !space.Folder.HasStore
	if text == "" || concernsOtherDevice {
		return text
	}
	return text + note(f.currentFolder())
}

func (f *folder) describeShortfall(s backup.Shortfall) string {
	switch {
	case s.Missing > 0:
		return fmt.Sprintf("drilling or restoring the newest backup needs %d MiB more disk space: free some space, or enlarge the volume", (s.Missing+1<<20-1)>>20)
	case s.Fit < s.Keep && f.Bucket == nil: // a bucket keeps them all
		keepFewer := fmt.Sprintf("set MBX_BACKUP_KEEP=%d", s.Fit)
		if f.Policy().KeepDaily > 0 {
			keepFewer = "lower MBX_BACKUP_KEEP or MBX_BACKUP_KEEP_DAILY"
		}
		return fmt.Sprintf("there is disk space for only %d of %s: enlarge the volume, set MBX_BACKUP_DIR to a larger disk, or %s", s.Fit, display.Plural(s.Keep, "backup"), keepFewer)
	}
	return ""
}

// measureShortfall computes the shortfall of the backups in list, and stores it for Status.
// It keeps the earlier one while a check has scratch files.
func (f *folder) measureShortfall(list []backup.Entry) backup.Shortfall {
	if f.Folder.ScratchClaimed() {
		return f.lastView().shortfall
	}
	dir := f.currentFolder()
	dir.Keep = f.Policy().MostKept // Shortfall does not know the schedule
	s := dir.Shortfall(list)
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
	} else if !f.inUse.Load() && !f.Folder.ScratchClaimed() {
		f.updateView(func(v *folderView) { v.space = &space })
	}
}

// readLastRestore returns when the store was last restored, or zero. A failure must not prevent a backup.
func (e *env) readLastRestore(ctx context.Context) time.Time {
	at, err := store.View(ctx, e.Store, func(r store.Reader) (time.Time, error) {
		restores, err := r.Log("restore", 0, 1)
		if len(restores) == 0 {
			return time.Time{}, err
		}
		return restores[0].At.UTC(), err
	})
	if err != nil {
		e.Log.Warn("cannot read when the store was last restored; the backup's manifest omits it", "err", err)
	}
	return at
}

// withRemoved adds the backups that were removed before a failure to err, which may be nil.
func withRemoved(err error, removed []string) error {
	if err == nil || len(removed) == 0 {
		return err
	}
	return fmt.Errorf("%w%s", err, backup.RemovalNote(removed))
}

func (f *folder) pruneBackups(ctx context.Context, dryRun bool, actor, reason string) ([]backup.Decision, error) {
	if err := f.checkReady(ctx); err != nil {
		return nil, err
	}
	return f.runInFolder(ctx, func(ctx context.Context) ([]backup.Decision, error) {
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

// CheckNeverPruned finds the scheduled backups that no newer ones will replace, because the relay
// has no schedule. It uses the last listings of the folder and the bucket.
func (m *Manager) CheckNeverPruned(storeCreated time.Time) health.Condition {
	if m.Policy().Backup.Spec != "" || !m.Serving.Load() { // a command may not know the relay's schedule
		return health.BackupsNeverPruned.If(false)
	}
	found := describeScheduled(m.folderWorker.lastView().list, m.Folder.Dir)
	if b := m.bucketWorker; b != nil && !b.Bucket.Client().AppendOnly() {
		found = append(found, describeScheduled(b.lastListedOf(storeCreated), b.Bucket.URL())...)
	}
	if len(found) == 0 {
		return health.BackupsNeverPruned.If(false)
	}
	return health.BackupsNeverPruned.Because("", strings.Join(found, " and "))
}

// lastListedOf returns a store's backups in the last listing.
func (b *bucket) lastListedOf(storeCreated time.Time) (list []backup.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.list {
		if !e.Foreign && e.StoreCreated.Equal(storeCreated) {
			list = append(list, e.Entry)
		}
	}
	return list
}

// describeScheduled returns a phrase about the scheduled backups in list, or nil if it has none.
func describeScheduled(list []backup.Entry, location string) []string {
	var count, size int64
	for _, e := range list {
		if e.Ours && e.Receipt.N > 0 && !e.Receipt.Unscheduled {
			count++
			size += e.Receipt.Bytes
		}
	}
	if count == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s (%s) in %s", display.Plural(count, "backup"), display.Size(size), location)}
}
