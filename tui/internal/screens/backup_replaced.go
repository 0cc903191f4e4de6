package screens

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// replacedKinds has the status of each kind of replaced store, and what can be done with it.
var replacedKinds = map[string]struct{ status, note string }{
	backup.ReplacedByRestore: {"replaced", "a restore replaced this store; restoring it undoes that"},
	backup.ReplacedDamaged:   {"old, damaged", "this replaced store is damaged or has no manifest, so it cannot be restored here"},
	backup.ReplacedByUpgrade: {"pre-upgrade", "this copy is for going back to the previous release, and this relay would only upgrade it again: see docs/deploy/upgrade.md"},
}

func (r backupRow) isBackup() bool { return r.replacedKind == "" }
func (r backupRow) canUndo() bool  { return r.replacedKind == backup.ReplacedByRestore }

// withReplacedStores inserts the replaced stores among the backups, by age. A failure becomes a
// row, so that it cannot hide the backups.
func withReplacedStores(ctx context.Context, svc admin.API, rows []backupRow) []backupRow {
	list, err := svc.ReplacedStores(ctx)
	if err != nil {
		return append(rows, backupRow{Copies: []backup.Entry{{Path: "rollback", Ours: true, Problem: err.Error()}}})
	}
	hasEncrypted := slices.ContainsFunc(rows, func(r backupRow) bool { return r.Manifest().Encrypted })
	for _, s := range list {
		entry := backup.Entry{Path: s.Path, Receipt: backup.Manifest{At: s.At, Bytes: s.Bytes}}
		at := slices.IndexFunc(rows, func(r backupRow) bool { return !r.Manifest().At.IsZero() && r.Manifest().At.Before(s.At) })
		if at < 0 {
			at = len(rows)
		}
		rows = slices.Insert(rows, at, backupRow{Copies: []backup.Entry{entry}, replacedKind: s.Kind, mailNote: s.MailNote(), relayEncrypts: hasEncrypted})
	}
	return rows
}

func replacedCells(e kit.Env, r backupRow) widget.Row {
	m := r.Manifest()
	return widget.Row{Faint: !r.canUndo(), Cells: []string{e.Age(m.At), r.status(), "rollback", "-", display.Size(m.Bytes), "-", "-", filepath.Base(r.Path()), ""}}
}

func replacedLines(e kit.Env, r backupRow) []string {
	m := r.Manifest()
	last := fact("to remove", "agentmbx relay backups prune --replaced "+filepath.Base(r.Path()))
	if r.mailNote != "" {
		last = fact("keep it", r.mailNote)
	}
	lines := e.DrawFacts(factsOf(
		fact("note", replacedKinds[r.replacedKind].note),
		fact("file", r.Path()),
		fact("replaced", e.Describer().Time(m.At)),
		fact("size", display.Size(m.Bytes)),
		last,
	))
	if !r.canUndo() {
		return lines
	}
	return slices.Concat(lines, []string{""}, restoreSteps(e, r.copyForCommand(e)))
}

// undoAction restores a store that a restore has replaced.
func undoAction() kit.Action[backupRow] {
	return kit.Action[backupRow]{Key: widget.Bind("undo restore", "R"), Applies: backupRow.canUndo, Dialog: firstRestoreDialog}
}

// needsIdentity reports whether restoring r reads anything encrypted. A replaced store is not
// encrypted, but the revocations in the bucket may be.
func (r backupRow) needsIdentity(e kit.Env) bool {
	if r.isBackup() {
		return r.preferred(describe.PlaceLocal).Receipt.Encrypted
	}
	return r.relayEncrypts && e.Status.Offsite != nil
}
