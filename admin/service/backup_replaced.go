package service

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// replacedLogEntry has the fields of every "backup-prune" entry, and sets Replaced.
type replacedLogEntry struct {
	logHeader
	Removed  []string `json:"removed"`
	Kept     int      `json:"kept"`
	Replaced bool     `json:"replaced"`
}

// ReplacedStores implements [APIReader].
func (l *Local) ReplacedStores(context.Context) ([]backup.ReplacedStore, error) {
	return backup.ListReplaced(l.o.Backups.StoreDir)
}

// PruneReplaced implements [APIWriter]. It logs afterwards, because the disk may be full until then.
func (l *Local) PruneReplaced(ctx context.Context, a admin.PruneReplacedAction) (done []backup.Decision, err error) {
	if err := a.Validate(reasonOptional); err != nil {
		return nil, err
	}
	if l.o.Store.IsShared() && !a.DryRun { // another process's restore blocks every write until it ends
		if err := l.o.Store.Update(ctx, func(store.Tx) error { return nil }); err != nil {
			return nil, err
		}
	}
	if !l.serving.Load() { // no start of this release may have done it yet
		l.markLeftOutMail(ctx)
	}
	err = l.parts.Restores.withPendingSource(func(source string) (err error) {
		done, err = l.removeReplaced(ctx, a, source)
		return err
	})
	removed := backup.RemovedPaths(done)
	if a.DryRun || len(removed) == 0 {
		return done, err
	}
	const op = "backup-prune"
	l.log.Info("removed replaced stores", "actor", a.Actor, "files", removed)
	entry := replacedLogEntry{newLogHeader(op, l.now(), a.Action), removed, len(done) - len(removed), true}
	err = errors.Join(err, l.appendLog(context.WithoutCancel(ctx), op, entry))
	l.backups.FolderStatus(ctx, true) // so that Status shows the free space
	if err != nil {
		return done, fmt.Errorf("removed %s, but then: %w", display.Plural(len(removed), "replaced store"), err)
	}
	return done, nil
}

// removeReplaced returns its decisions up to the first failure. It keeps the store at pendingSource.
func (l *Local) removeReplaced(ctx context.Context, a admin.PruneReplacedAction, pendingSource string) (done []backup.Decision, err error) {
	list, err := l.ReplacedStores(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		d := backup.Decision{Path: s.Path}
		switch {
		case !slices.Contains(a.Names, filepath.Base(s.Path)):
			d.Why = "not selected"
		case s.IsAt(pendingSource):
			d.Why = "a restore of it awaits confirmation"
		default:
			d.Remove, d.Why = true, fmt.Sprintf("%s, %s, %s", s.Kind, display.Time(s.At), display.Size(s.Bytes))
			if s.LeftOutMail > 0 {
				d.Why += "; " + s.MailNote()
			}
		}
		if d.Remove && !a.DryRun {
			if err := s.Remove(); err != nil {
				return done, err
			}
		}
		done = append(done, d)
	}
	return done, nil
}

// withPendingSource calls fn with the backup of the plan that awaits confirmation, or "". No
// restore begins meanwhile. It refuses while one is being checked or carried out. s may be nil.
func (s *Restores) withPendingSource(fn func(source string) error) error {
	if s == nil {
		return fn("")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirmed != nil {
		return fmt.Errorf("%w: the relay is restarting for a restore: try again when it has finished", errkind.ErrRefused)
	}
	if err := s.checkIdle(); err != nil {
		return err
	}
	for _, r := range s.recent {
		if r.plan != nil {
			return fn(r.state.Receipt.Source)
		}
	}
	return fn("")
}

// markLeftOutMail protects the replaced stores that have mail which an older release left out.
func (l *Local) markLeftOutMail(ctx context.Context) {
	receipts, err := store.View(ctx, l.o.Store, func(r store.Reader) ([]restore.Receipt, error) {
		return readLogEntries[restore.Receipt](r, "restore")
	})
	if err == nil && len(receipts) > 0 {
		err = restore.MarkLeftOutMail(l.o.Backups.StoreDir, receipts)
	}
	if err != nil {
		l.log.Warn("cannot mark the replaced stores that have left-out mail; the next start tries again", "err", err)
	}
}
