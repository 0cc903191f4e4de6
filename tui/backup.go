package tui

import (
	"cmp"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newBackup shows a backup's manifest and the command that restores it.
func newBackup(p pane, e backup.Entry) screen {
	copier := copyAction(backupID)
	if restorable(e) {
		copier = copyAction(p.restoreCommand)
		copier.key.SetHelp("y", "copy the command")
	}
	return newDetailScreen(p, detailSpec[backup.Entry]{
		title: filepath.Base(e.Path), initial: &e, lines: backupLines,
		actions: []rowAction[backup.Entry]{copier, {key: keys.Verify, dialog: func(p pane, _ []backup.Entry) dialog { return verifyDialog(p, e) }}},
	})
}

// restorable reports whether e is a verified backup of this relay.
func restorable(e backup.Entry) bool { return e.Verified && e.Ours }

// restoreCommand returns the command that restores e. For a remote relay, only the
// manifest knows the store's folder.
func (e env) restoreCommand(entry backup.Entry) string {
	if e.storeDir == "" && entry.Receipt.Restore != "" {
		return entry.Receipt.Restore
	}
	return backup.RestoreCommand(entry.Path, cmp.Or(e.storeDir, "DIR"), entry.Receipt.Encrypted)
}

func backupLines(m detailScreen[backup.Entry], w, _ int) []string {
	e, r := m.value, m.value.Receipt
	list := []detailRow{
		{label: "file", text: e.Path},
		{label: "status", text: backupStatusText(e), alarm: !e.Verified},
		{label: "taken", text: formatTimeAndAge(m.now, r.At)},
		{label: "contents", text: countOf(r.Items, "item") + " (" + formatSize(r.ItemBytes) + "), " + countOf(r.Enrolments, "live host")},
		{label: "size", text: formatSize(r.Bytes)},
		{label: "sha256", text: r.SHA256},
		{label: "relay key", text: r.Fingerprint + "  (required for a restore)"},
		{label: "epoch", text: r.Epoch},
		{label: "created by", text: "agentmbx " + r.Version},
	}
	if r.Encrypted {
		list = append(list, detailRow{label: "encrypted", text: "with age: a restore needs its age identity (--identity)"})
	}
	lines := append(drawDetailRows(m.theme, list, w), "")
	if !restorable(e) {
		return append(lines, m.theme.Alarm(widget.Truncate("Do not restore this file. Use a verified backup.", w)))
	}
	lines = append(lines, m.theme.Heading(widget.Truncate("To restore, stop the relay and run this as the relay's user:", w)))
	for _, l := range widget.Wrap(m.restoreCommand(e), max(1, w-4), 20) {
		lines = append(lines, "    "+m.theme.Strong(l))
	}
	if m.storeDir == "" {
		lines = append(lines, widget.Truncate("Run it on the relay's machine.", w))
	}
	for _, l := range widget.Wrap("Add --dry-run to preview it. Then start the relay. Senders resend mail that is newer than the backup, and revocations are preserved.", w, 4) {
		lines = append(lines, m.theme.Faint(l))
	}
	return lines
}

func backupStatusText(e backup.Entry) string {
	switch {
	case !e.Ours:
		return "belongs to another relay, so it is never counted or pruned"
	case e.Verified:
		return "verified when it was created"
	case e.Problem != "":
		return "INVALID: " + e.Problem
	}
	return "NOT VERIFIED"
}
