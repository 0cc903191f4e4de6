package backupjobs

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// filesInUse counts the checks and plans that need each local backup, by its file name. The zero
// value is ready to use.
type filesInUse struct {
	mu    sync.Mutex
	users map[string]int
}

func (u *filesInUse) add(name string, users int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.users == nil {
		u.users = map[string]int{}
	}
	if u.users[name] += users; u.users[name] == 0 {
		delete(u.users, name)
	}
}

func (u *filesInUse) has(name string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.users[name] > 0
}

// Use keeps the local backup at path from being dropped or removed by name, until done is called.
func (m *Manager) Use(path string) (done func()) {
	name := filepath.Base(path)
	m.filesInUse.add(name, 1)
	return sync.OnceFunc(func() { m.filesInUse.add(name, -1) })
}

// SetRestoring keeps any later advice about disk space from suggesting the removal of file.
func (m *Manager) SetRestoring(file string) { m.restoring.Store(&file) }

// ReplacedNote is backup.Folder.ReplacedNote for the relay's folder.
func (m *Manager) ReplacedNote() string { return m.currentFolder().ReplacedNote() }

// advisor returns a reclaimer that drops nothing, and only measures for its advice.
func (m *Manager) advisor() *backup.Reclaimer {
	return &backup.Reclaimer{Folder: m.currentFolder(), InUse: m.filesInUse.has}
}

// Reclaimer returns a reclaimer that takes turns with the backups, and logs what it drops as actor's
// work. Its caller must not hold the backup folder if there is a bucket.
func (m *Manager) Reclaimer(actor string) *backup.Reclaimer {
	r := m.advisor()
	if m.Bucket == nil {
		return r
	}
	r.InBucket = m.Bucket.VerifiedCopies
	r.Exclusive = func(ctx context.Context, change func() ([]backup.Decision, error)) error {
		_, err := m.folderWorker.runExclusive(ctx, func(ctx context.Context) (Outcome, error) {
			done, err := change()
			m.logRemoval(ctx, done, actor, "to make space; the bucket has the same backup")
			return Outcome{}, err
		})
		return err
	}
	return r
}

// RemoveNamed removes local backups; see backup.Folder.RemoveNamed.
func (m *Manager) RemoveNamed(ctx context.Context, names []string, dryRun bool, actor, reason string) ([]backup.Decision, error) {
	f := m.folderWorker
	if err := f.checkReady(ctx); err != nil {
		return nil, err
	}
	done, err := f.runInFolder(ctx, func(ctx context.Context) ([]backup.Decision, error) {
		if err := f.acquire(ctx); err != nil {
			return nil, err
		}
		defer f.release()
		for _, name := range names {
			if m.filesInUse.has(name) {
				return nil, fmt.Errorf("%w: a restore or a check is using %s, so nothing was removed", errkind.ErrRefused, name)
			}
		}
		return f.currentFolder().RemoveNamed(ctx, names, dryRun)
	})
	if dryRun || len(done) == 0 {
		return done, err
	}
	m.logRemoval(ctx, done, actor, reason)
	f.scanNow(ctx, jobTimeouts*f.FolderTimeout) // so that status shows the change
	return done, withRemoved(err, backup.RemovedPaths(done))
}

// logRemoval does not fail, because a restore needs space most when the store is damaged.
func (m *Manager) logRemoval(ctx context.Context, done []backup.Decision, actor, reason string) {
	if err := m.logPrune(context.WithoutCancel(ctx), done, actor, reason); err != nil {
		m.Log.Error("cannot record the removal of backups in the relay log", "files", backup.RemovedPaths(done), "err", err)
	}
}
