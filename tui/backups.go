package tui

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// backupsScreen lists backups and their verification state, and starts backups and drills.
// For a real restore it only shows the command, because the relay must be stopped first.
type backupsScreen struct {
	pane
	rows         []backup.Entry
	loaded       bool
	table        widget.Table
	lastDrill    *drill.Receipt // the latest drill in the relay log, or nil
	tracker      runTracker
	newBackup    string // hash of a backup that was taken here, until it is listed and selected
	requestedRun int64  // the last run that was started here
	filter       filter
}

// backupsData is what the screen loads.
type backupsData struct {
	rows    []backup.Entry
	drill   *drill.Receipt // the latest in the log, or nil
	running *jobs.Run      // an unfinished run of one of backupJobs, or nil
}

func newBackups(p pane) screen {
	return backupsScreen{pane: p, table: widget.Table{Theme: p.theme, MinFlexWidth: backupNameWidth, Columns: []widget.Column{
		{Title: "TAKEN", Width: 11, AlignRight: true},
		{Title: "STATUS", Width: 8},
		{Title: "SIZE", Width: 9, AlignRight: true},
		{Title: "ITEMS", Width: 9, AlignRight: true, Drop: 1},
		{Title: "HOSTS", Width: 8, AlignRight: true, Drop: 2},
		{Title: "EPOCH", Width: 36, Drop: 4},
		{Title: "FILE", KeepEnd: true},
	}}}
}

const backupNameWidth = len("relay-20260304T031700Z-000070.db")

// backupJobs lists the jobs whose progress this screen displays.
var backupJobs = []string{admin.JobBackup, admin.JobBackupFile, admin.JobVerify, admin.JobDrill, admin.JobDrillFile}

func (m backupsScreen) load() tea.Cmd {
	return request(func(ctx context.Context) (v backupsData, err error) {
		if v.rows, err = m.svc.Backups(ctx); err != nil {
			return v, err
		}
		last, err := m.svc.Log(ctx, admin.LogFilter{Op: "drill", Limit: 1})
		if err != nil {
			return v, err
		}
		if len(last) > 0 {
			v.drill = parseDrill(last[0].Receipt)
		}
		states, err := m.svc.Jobs(ctx)
		for _, s := range states {
			if s.Running != nil && slices.Contains(backupJobs, s.Name) {
				v.running = s.Running
			}
		}
		return v, err
	}, asResponse)
}

// parseDrill decodes a drill's report. It returns nil if b is not one.
func parseDrill(b []byte) *drill.Receipt {
	var r drill.Receipt
	if json.Unmarshal(b, &r) != nil || len(r.Checks) == 0 {
		return nil
	}
	return &r
}

func (m backupsScreen) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.applyCommonMsg(msg)
	switch msg := msg.(type) {
	case response[backupsData]:
		if msg.err == nil {
			return m.applyLoad(msg.value)
		}
	case tea.WindowSizeMsg:
		msg.Height-- // reserve the progress line, as childPane does
		m.pane, cmd = m.updateChild(msg)
		return m, cmd
	case runMsg:
		return m.applyRunUpdate(msg)
	case tea.KeyMsg:
		if m.child == nil {
			return m.handleKey(msg)
		}
	}
	m.pane, cmd = m.updateChild(msg)
	return m, cmd
}

// childPane returns the pane for a child screen. The last line is reserved for job progress.
func (m backupsScreen) childPane() pane {
	p := m.pane
	p.h, p.child = p.h-1, nil
	return p
}

func (m backupsScreen) applyLoad(v backupsData) (screen, tea.Cmd) {
	m.rows, m.lastDrill, m.loaded = v.rows, v.drill, true
	if e, ok := findByID(m.rows, m.newBackup, func(e backup.Entry) string { return e.Receipt.SHA256 }); ok && m.newBackup != "" {
		m.table.Selected, m.newBackup = e.Path, ""
		if !m.filter.open {
			m.filter = filter{}
		}
	}
	m = m.rebuildTable()
	if v.running != nil && !m.tracker.isRunning() {
		m.tracker = runTracker{run: *v.running}
		return m, m.pollRun(v.running.ID)
	}
	return m, nil
}

// rebuildTable rebuilds the table from the backups that match the filter.
func (m backupsScreen) rebuildTable() backupsScreen {
	rows := make([]widget.Row, len(m.rows))
	for i, e := range m.rows {
		rows[i] = m.tableRow(e)
	}
	m.table = m.table.WithRows(matchingRows(rows, m.filter.appliedText()))
	return m
}

// applyRunUpdate records a run's progress. When a drill or verification ends, it opens the
// results, unless the screen is busy.
func (m backupsScreen) applyRunUpdate(msg runMsg) (_ screen, cmd tea.Cmd) {
	wasRunning := m.tracker.isRunning() || msg.started
	m.tracker, cmd = m.tracker.applyUpdate(m.env, msg)
	ended := wasRunning && !m.tracker.isRunning()
	if msg.started {
		m.requestedRun = msg.run.ID
	}
	var manifest backup.Manifest
	if r := m.tracker.run; ended && r.ID == m.requestedRun && r.Job == admin.JobBackup && json.Unmarshal(r.Result, &manifest) == nil {
		m.newBackup = manifest.SHA256
	}
	if ended && !m.isBusy() {
		if list := m.checklistOf(m.tracker.run); list != nil {
			m.child = list
		}
	}
	return m, cmd
}

// isBusy reports whether the operator has a dialog, input or child screen open that must
// not be replaced. A backup's details may be replaced.
func (m backupsScreen) isBusy() bool {
	if b, ok := m.child.(detailScreen[backup.Entry]); ok {
		return b.dialog != nil
	}
	return m.isTyping() || m.child != nil
}

// checklistOf returns a screen with the results of a drill or verification, or nil if r has none.
func (m backupsScreen) checklistOf(r jobs.Run) screen {
	switch r.Job {
	case admin.JobDrill, admin.JobDrillFile:
		if d := parseDrill(r.Result); d != nil {
			return newDrillChecklist(m.childPane(), *d)
		}
	case admin.JobVerify:
		var v backup.Report
		if json.Unmarshal(r.Result, &v) == nil && len(v.Checks) > 0 {
			return newVerifyChecklist(m.childPane(), v)
		}
	}
	return nil
}

func (m backupsScreen) handleKey(msg tea.KeyMsg) (_ screen, cmd tea.Cmd) {
	if m.dialog != nil {
		m.pane, cmd, _ = m.updateDialog(msg)
		return m, cmd
	}
	if m.filter.open {
		m.filter, _ = m.filter.handleKey(msg)
		return m.rebuildTable(), nil
	}
	if t, handled := m.table.Move(msg, m.pageRows()-2); handled {
		m.table = t
		return m, nil
	}
	e, ok := findByID(m.rows, m.table.Selected, backupID)
	switch {
	case key.Matches(msg, keys.Filter):
		m.filter = m.filter.startEditing()
	case key.Matches(msg, keys.Backup):
		m.pane, cmd = m.openDialog(backupDialog(m.pane))
	case key.Matches(msg, keys.Receipt) && m.lastDrill != nil:
		m.child = newDrillChecklist(m.childPane(), *m.lastDrill)
	case key.Matches(msg, keys.Receipt):
		cmd = statusCmd("no drill has run yet", nil)
	case key.Matches(msg, keys.Drill):
		m.pane, cmd = m.openDialog(m.drillDialog(e, ok))
	case key.Matches(msg, keys.Verify) && ok:
		m.pane, cmd = m.openDialog(verifyDialog(m.pane, e))
	case key.Matches(msg, keys.Open, keys.Restore) && ok:
		m.child = newBackup(m.childPane(), e)
	case key.Matches(msg, keys.Copy) && ok:
		cmd = copyText(e.Path)
	}
	return m, cmd
}

func backupID(e backup.Entry) string { return e.Path }

// newestVerified returns the backup that a drill uses when no file is named.
func (m backupsScreen) newestVerified() (newest backup.Entry, ok bool) {
	for _, e := range m.rows {
		if !e.Verified {
			continue
		}
		isFirstInBucket := offsite.IsURL(e.Path) && !offsite.IsURL(newest.Path)
		if !ok || isFirstInBucket {
			newest, ok = e, true
		}
	}
	return newest, ok
}

func backupDialog(p pane) dialog {
	return dialog{
		title:     "Back up now?",
		lines:     []string{"A verified copy of the store is written to the backup folder. Older backups are then pruned by the retention policy."},
		onConfirm: func(dialog) tea.Cmd { return p.startJob(admin.JobBackup, "", false) },
	}
}

func verifyDialog(p pane, e backup.Entry) dialog {
	return dialog{
		title:     "Verify this backup?",
		lines:     []string{e.Path, "", "The whole file is read and checked. Nothing is changed."},
		onConfirm: func(dialog) tea.Cmd { return p.startJob(admin.JobVerify, e.Path, false) },
	}
}

// drillDialog confirms a drill of the selected backup. For the newest verified backup it
// runs the scheduled drill job, which takes no file name and may find a newer backup.
func (m backupsScreen) drillDialog(e backup.Entry, ok bool) dialog {
	newest, hasNewest := m.newestVerified()
	job, file := admin.JobDrill, ""
	isNewest := hasNewest && e.Path == newest.Path
	if ok && !isNewest {
		job, file = admin.JobDrillFile, e.Path
	}
	return dialog{
		title:     "Run a drill (a trial restore)?",
		lines:     []string{cmp.Or(file, "the newest verified backup"), "", "The backup is restored into a temporary folder, served on loopback and checked. The live store is not changed."},
		onConfirm: func(dialog) tea.Cmd { return m.startJob(job, file, false) },
	}
}

func (m backupsScreen) goBack() (_ screen, closed bool) {
	m.pane, closed = m.closeChildOrDialog()
	if !closed {
		m.filter, closed = m.filter.goBack()
	}
	return m.rebuildTable(), closed
}

func (m backupsScreen) isTyping() bool { return m.pane.isTyping() || m.filter.open }

func (m backupsScreen) title() string { return m.titleWithChild("Backups & drills") }

func (m backupsScreen) keyBindings() []key.Binding {
	if modal := m.modalKeys(m.filter); modal != nil {
		return modal
	}
	b := []key.Binding{keys.Open, m.disableIfReadOnly(keys.Backup), m.disableIfReadOnly(keys.Verify), m.disableIfReadOnly(keys.Drill), keys.Restore, keys.Receipt, keys.Filter, keys.Copy}
	return append(b, widget.MovementKeys()...)
}

func (m backupsScreen) view(w, h int) string {
	foot := []string{m.tracker.view(m.theme, m.now, w)}
	if e, ok := findByID(m.rows, m.table.Selected, backupID); ok && m.child == nil && e.Problem != "" && !m.tracker.isRunning() { // the problem does not fit in the table row
		foot[0] = m.theme.Alarm(widget.Truncate("! "+e.Problem, w))
	}
	rest := max(0, h-len(foot))
	if m.child != nil {
		return widget.Block(append(strings.Split(m.child.view(w, rest), "\n"), foot...), w, h)
	}
	empty := m.filter.emptyText(m.loaded, "no backups yet")
	t := m.rebuildTable().table // update the ages
	lines := append([]string{widget.TruncateStyled(m.drillLine(w), w)}, nonEmpty(m.filter.view(m.theme, w))...)
	lines = append(lines, strings.Split(t.View(w, max(1, rest-len(lines)), empty), "\n")...)
	return m.overlayDialog(widget.Block(append(lines[:min(len(lines), rest)], foot...), w, h), w, h)
}

// drillLine summarises the last drill.
func (m backupsScreen) drillLine(w int) string {
	switch {
	case !m.loaded:
		return ""
	case m.lastDrill == nil:
		return m.theme.Warn(widget.Truncate("no drill yet: restores are untested", w))
	case m.lastDrill.Passed && m.lastDrill.Source == drill.FromOffsiteHash:
		return m.theme.Warn(widget.Truncate("last drill "+formatAgo(m.now, m.lastDrill.At)+" checked only the off-site hash: no age identity is set", w))
	case m.lastDrill.Passed:
		return m.theme.Good(widget.Truncate(fmt.Sprintf("last drill passed %s: %s, restored in %s", formatAgo(m.now, m.lastDrill.At), countOf(len(m.lastDrill.Checks), "check"), drill.FormatSeconds(m.lastDrill.RTO)), w))
	}
	return m.theme.Alarm(widget.Truncate("LAST DRILL "+formatAgo(m.now, m.lastDrill.At)+" "+m.lastDrill.Verdict(), w))
}

func (m backupsScreen) tableRow(e backup.Entry) widget.Row {
	r := e.Receipt
	return widget.Row{ID: e.Path, Alarm: !e.Verified && e.Ours, Faint: !e.Ours, Cells: []string{formatAgo(m.now, r.At), backupStatusWord(e), formatSize(r.Bytes), display.Count(r.Items), display.Count(r.Enrolments), r.Epoch, filepath.Base(e.Path)}}
}

func backupStatusWord(e backup.Entry) string {
	switch {
	case !e.Ours:
		return "foreign"
	case e.Verified && offsite.IsURL(e.Path):
		return "off-site"
	case e.Verified:
		return "verified"
	}
	return "INVALID"
}
