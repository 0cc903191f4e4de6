package service

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// restoreLogEntry is the relay log entry of a request to restore, or of its failure.
type restoreLogEntry struct {
	logHeader
	ID     string `json:"id"`
	Source string `json:"source"`
	SHA256 string `json:"sha256"`
	Force  bool   `json:"force,omitempty"`
	Error  string `json:"error,omitempty"`
}

func (l *Local) checkRestorable(a admin.Action) error {
	switch {
	case l.o.Store.IsShared():
		return admin.ErrRestoreReplicas
	case l.parts.Restores == nil:
		return relay.ErrDetached
	}
	return a.Validate(reasonOptional)
}

// PlanRestore implements [admin.API].
func (l *Local) PlanRestore(_ context.Context, a admin.RestoreAction) (admin.RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return admin.RestoreState{}, err
	}
	if a.Upload != "" && a.Name == "" && a.File == "" {
		return l.planUploadedRestore(a)
	}
	if a.Upload != "" || (a.Name == "") == (a.File == "") {
		return admin.RestoreState{}, fmt.Errorf("%w: give either the name or the file of a backup, or an upload", errkind.ErrBadRequest)
	}
	if a.File != "" && !filepath.IsAbs(a.File) && !offsite.IsURL(a.File) {
		return admin.RestoreState{}, fmt.Errorf("%w: the file must be an absolute path or an s3:// URL", errkind.ErrBadRequest)
	}
	return l.parts.Restores.begin(a, l.log, func(ctx context.Context, id string, progress func(string, int64, int64)) (_ RestorePlan, err error) {
		if a.Name != "" {
			if a.File, err = l.findRestorable(ctx, a.Name); err != nil {
				return nil, err
			}
		}
		return l.planWithClaim(ctx, id, a, progress)
	})
}

// findRestorable returns the path or URL of a listed backup or of a rollback copy. It only
// compares name, so that a remote caller learns nothing about other files.
func (l *Local) findRestorable(ctx context.Context, name string) (string, error) {
	rollbacks, err := backup.ListRollbacks(l.o.Backups.StoreDir)
	if err != nil {
		return "", err
	}
	for _, m := range rollbacks {
		if name == m.File || name == filepath.Base(m.File) {
			return m.File, nil
		}
	}
	list, err := l.Backups(ctx)
	if err != nil {
		return "", err
	}
	found, err := restore.Find(list, name)
	if filepath.Base(found.Path) == filepath.Base(name) || errors.Is(err, errkind.ErrBadRequest) {
		return found.Path, err
	}
	// If the store is damaged, only the restore can tell this relay's earlier key from another relay's.
	for _, e := range list {
		named := e.Path == name || filepath.Base(e.Path) == name
		hasOtherKey := !e.Receipt.Key().IsZero() && e.Receipt.Key() != l.o.Backups.Key
		if named && hasOtherKey {
			return e.Path, nil
		}
	}
	return found.Path, err
}

// ConfirmRestore implements [admin.API].
func (l *Local) ConfirmRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return admin.RestoreState{}, err
	}
	err := l.parts.Restores.confirm(ctx, a, func(r *restoreRequest) {
		if r.state.Phase == admin.RestoreFailed {
			l.log.Error("the requested restore failed; keeping the old store", "actor", a.Actor, "err", r.state.Error)
			l.logRestore(context.WithoutCancel(ctx), "restore-failed", r)
			return
		}
		l.log.Info("preparing to restore a backup", "actor", a.Actor, "file", r.state.Receipt.Source)
		l.logRestore(ctx, "restore-request", r)
	})
	if err != nil {
		return admin.RestoreState{}, err
	}
	return l.RestoreState(ctx, a.ID)
}

// logRestore does not fail, because a restore is needed most when the store is damaged.
func (l *Local) logRestore(ctx context.Context, op string, r *restoreRequest) {
	plan := r.state.Receipt
	entry := restoreLogEntry{newLogHeader(op, l.now(), r.action), r.state.ID, plan.Source, plan.SHA256, r.force, r.state.Error}
	if err := l.appendLog(ctx, op, entry); err != nil {
		l.log.Error("cannot record the restore in the relay log", "op", op, "err", err)
	}
}

// resumeRestores accepts plans again after a restart, and records a restore that has failed.
func (l *Local) resumeRestores(ctx context.Context) {
	if l.parts.Restores != nil {
		l.parts.Restores.resume(func(r *restoreRequest) { l.logRestore(ctx, "restore-failed", r) })
	}
}

// CancelRestore implements [admin.API].
func (l *Local) CancelRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return admin.RestoreState{}, err
	}
	l.parts.Restores.cancel(a.ID, "the restore was cancelled")
	return l.RestoreState(ctx, a.ID)
}

// RestoreState implements [admin.API].
func (l *Local) RestoreState(ctx context.Context, id string) (admin.RestoreState, error) {
	if l.parts.Restores != nil {
		if state, ok := l.parts.Restores.stateOf(id); ok {
			return state, nil
		}
	}
	receipts, err := store.View(ctx, l.o.Store, func(r store.Reader) ([]restore.Receipt, error) {
		return readLogEntries[restore.Receipt](r, "restore")
	})
	if err != nil && !sqlite.Damaged(err) { // a damaged store is still the old one
		return admin.RestoreState{}, err
	}
	for _, r := range receipts {
		if r.To == id {
			return admin.RestoreState{ID: id, Phase: admin.RestoreDone, Receipt: &r}, nil
		}
	}
	return admin.RestoreState{}, fmt.Errorf("%w: this relay knows no restore %.100q", errkind.ErrNotFound, id)
}
