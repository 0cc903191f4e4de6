package admin

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// RestoreAction selects the backup to restore, by one of Name, File and Upload.
type RestoreAction struct {
	Action
	Name string `json:"name,omitempty"` // see FindBackup; or a rollback copy
	// File is any absolute path or s3:// URL. If it is a temporary copy, CopyOf names the
	// original. The admin API accepts them only on its socket.
	File   string `json:"file,omitempty"`
	CopyOf string `json:"copy_of,omitempty"`
	Upload string `json:"upload,omitempty"` // the ID of a complete [Upload]
	// Identity is the content of an age identity file. It is neither stored nor logged.
	Identity string `json:"identity,omitempty"`
	Force    bool   `json:"force,omitempty"`   // replace a damaged store
	DryRun   bool   `json:"dry_run,omitempty"` // the plan cannot be confirmed, and keeps no files
}

// RestoreDecision names the plan to confirm or cancel.
type RestoreDecision struct {
	Action
	ID string `json:"id"`
}

// Values of RestoreState.Phase.
const (
	RestorePlanning   = "planning"
	RestorePlanned    = "planned"
	RestoreRestarting = "restarting"
	RestoreDone       = "done"
	RestoreFailed     = "failed" // the store was not changed
)

// RestoreState is the progress or the outcome of a restore.
type RestoreState struct {
	ID    string `json:"id"` // also the restored store's epoch
	Phase string `json:"phase"`
	// Stage, Done and Total are the progress of planning, and of the work before the restart.
	Stage string `json:"stage,omitempty"`
	Done  int64  `json:"done,omitempty"`
	Total int64  `json:"total,omitempty"`
	// Receipt is the plan and, once the restore is done, its result.
	Receipt *backup.RestoreReceipt `json:"receipt,omitempty"`
	// Error and Code say why it failed; see ErrorOfKind.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`
}

// ErrRestoreReplicas is the refusal to restore a shared store by restarting one replica.
var ErrRestoreReplicas error = &kindError{ErrRefused, "a replica cannot restore the database that it shares: " + display.Advice(
	"stop every replica, then on a replica's machine run agentmbx relay restore FILE with MBX_RELAY_DATABASE_URL and without --restart, or start the replicas with MBX_RELAY_RESTORE_FROM",
	"set MBX_RELAY_RESTORE_FROM to the backup's s3:// URL, and follow docs/operate/replicas.md#on-railway")}

// ErrRevokedByRestore is the refusal of a token that a restore has revoked, because neither an
// intact store nor the bucket showed that it was still valid.
var ErrRevokedByRestore error = &kindError{ErrRefused, "this admin token is revoked since the restore: create another on the relay's machine with agentmbx relay admin tokens create NAME"}

// restoreLogEntry is the relay log entry of a request to restore, or of its failure.
type restoreLogEntry struct {
	logHeader
	ID     string `json:"id"`
	Source string `json:"source"`
	SHA256 string `json:"sha256"`
	Force  bool   `json:"force,omitempty"`
	Error  string `json:"error,omitempty"`
}

func (l *Local) checkRestorable(a Action) error {
	switch {
	case l.store.IsShared():
		return ErrRestoreReplicas
	case l.o.Restores == nil:
		return relay.ErrDetached
	}
	return a.validate(reasonOptional)
}

// PlanRestore implements [API].
func (l *Local) PlanRestore(_ context.Context, a RestoreAction) (RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return RestoreState{}, err
	}
	if a.Upload != "" && a.Name == "" && a.File == "" {
		return l.planUploadedRestore(a)
	}
	if a.Upload != "" || (a.Name == "") == (a.File == "") {
		return RestoreState{}, fmt.Errorf("%w: give either the name or the file of a backup, or an upload", ErrBadRequest)
	}
	if a.File != "" && !filepath.IsAbs(a.File) && !offsite.IsURL(a.File) {
		return RestoreState{}, fmt.Errorf("%w: the file must be an absolute path or an s3:// URL", ErrBadRequest)
	}
	return l.o.Restores.begin(a, l.log, func(ctx context.Context, id string, progress func(string, int64, int64)) (_ RestorePlan, err error) {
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
	found, err := FindBackup(list, name)
	if filepath.Base(found.Path) == filepath.Base(name) {
		return found.Path, err
	}
	// Only the restore can tell this relay's earlier key from another relay's.
	for _, e := range list {
		named := e.Path == name || filepath.Base(e.Path) == name
		hasOtherKey := !e.Receipt.Key().IsZero() && e.Receipt.Key() != l.o.Backups.Key
		if named && hasOtherKey {
			return e.Path, nil
		}
	}
	return found.Path, err
}

// ConfirmRestore implements [API].
func (l *Local) ConfirmRestore(ctx context.Context, a RestoreDecision) (RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return RestoreState{}, err
	}
	err := l.o.Restores.confirm(ctx, a, func(r *restoreRequest) {
		if r.state.Phase == RestoreFailed {
			l.log.Error("the requested restore failed; keeping the old store", "actor", a.Actor, "err", r.state.Error)
			l.logRestore(context.WithoutCancel(ctx), "restore-failed", r)
			return
		}
		l.log.Info("preparing to restore a backup", "actor", a.Actor, "file", r.state.Receipt.Source)
		l.logRestore(ctx, "restore-request", r)
	})
	if err != nil {
		return RestoreState{}, err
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
	if l.o.Restores != nil {
		l.o.Restores.resume(func(r *restoreRequest) { l.logRestore(ctx, "restore-failed", r) })
	}
}

// CancelRestore implements [API].
func (l *Local) CancelRestore(ctx context.Context, a RestoreDecision) (RestoreState, error) {
	if err := l.checkRestorable(a.Action); err != nil {
		return RestoreState{}, err
	}
	l.o.Restores.cancel(a.ID, "the restore was cancelled")
	return l.RestoreState(ctx, a.ID)
}

// RestoreState implements [API].
func (l *Local) RestoreState(ctx context.Context, id string) (RestoreState, error) {
	if l.o.Restores != nil {
		if state, ok := l.o.Restores.stateOf(id); ok {
			return state, nil
		}
	}
	receipts, err := store.View(ctx, l.store, func(r store.Reader) ([]backup.RestoreReceipt, error) {
		return readLogEntries[backup.RestoreReceipt](r, "restore")
	})
	if err != nil && !sqlite.Damaged(err) { // a damaged store is still the old one
		return RestoreState{}, err
	}
	for _, r := range receipts {
		if r.To == id {
			return RestoreState{ID: id, Phase: RestoreDone, Receipt: &r}, nil
		}
	}
	return RestoreState{}, fmt.Errorf("%w: this relay knows no restore %.100q", ErrNotFound, id)
}
