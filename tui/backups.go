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
)

// backups lists the backups in the folder and how they were verified, takes new
// ones and rehearses restores. A restore itself is only told of: the relay is
// stopped for it.
type backups struct {
	pane
	rows   []backup.Entry
	loaded bool
	table  table
	drill  *drill.Receipt // of the last one in the log
	watch  watch
	filter filter
}

// backupsMsg is what a load brings.
type backupsMsg struct {
	rows    []backup.Entry
	drill   *drill.Receipt
	running *jobs.Run // one of these jobs, whoever started it
	err     error
}

func (m backupsMsg) failed() error { return m.err }

func newBackups(p pane) screen {
	return backups{pane: p, table: table{look: p.look, flex: backupName, columns: []column{
		{title: "TAKEN", width: 11, right: true},
		{title: "STATUS", width: 8},
		{title: "SIZE", width: 9, right: true},
		{title: "ITEMS", width: 9, right: true, drop: 1},
		{title: "HOSTS", width: 8, right: true, drop: 2},
		{title: "EPOCH", width: 36, drop: 4},
		{title: "FILE", tail: true},
	}}}
}

// backupName is how long the name of a backup is.
const backupName = len("relay-20260304T031700Z-000070.db")

// backupJobs are the jobs that this screen shows at work.
var backupJobs = []string{admin.JobBackup, admin.JobBackupFile, admin.JobVerify, admin.JobDrill, admin.JobDrillFile}

func (m backups) load() tea.Cmd {
	svc := m.svc
	return func() tea.Msg {
		ctx, stop := context.WithTimeout(context.Background(), callTimeout)
		defer stop()
		rows, err := svc.Backups(ctx)
		if err != nil {
			return backupsMsg{err: err}
		}
		last, err := svc.Log(ctx, admin.LogFilter{Op: "drill", Limit: 1})
		if err != nil {
			return backupsMsg{err: err}
		}
		states, err := svc.Jobs(ctx)
		msg := backupsMsg{rows: rows, err: err}
		if len(last) > 0 {
			msg.drill = readDrill(last[0].Receipt)
		}
		for _, s := range states {
			if s.Running != nil && slices.Contains(backupJobs, s.Name) {
				msg.running = s.Running
			}
		}
		return msg
	}
}

// readDrill reads a drill's receipt, nil where it is none.
func readDrill(b []byte) *drill.Receipt {
	var r drill.Receipt
	if json.Unmarshal(b, &r) != nil || len(r.Checks) == 0 {
		return nil
	}
	return &r
}

func (m backups) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	var cmd tea.Cmd
	switch msg := msg.(type) {
	case backupsMsg:
		return m.take(msg)
	case tea.WindowSizeMsg:
		msg.Height-- // as in inner
		m.pane, cmd = m.pass(msg)
		return m, cmd
	case runMsg:
		return m.ran(msg)
	case tea.KeyMsg:
		if m.open == nil {
			return m.key(msg)
		}
	}
	m.pane, cmd = m.pass(msg)
	return m, cmd
}

// inner is the pane of what opens: the last line is for the run that is followed.
func (m backups) inner() pane {
	p := m.pane
	p.h, p.open = p.h-1, nil
	return p
}

func (m backups) take(msg backupsMsg) (screen, tea.Cmd) {
	if msg.err != nil {
		return m, nil
	}
	m.rows, m.drill, m.loaded = msg.rows, msg.drill, true
	m = m.filtered()
	if msg.running != nil && !m.watch.on() {
		m.watch = watch{run: *msg.running}
		return m, m.lookAt(msg.running.ID)
	}
	return m, nil
}

// filtered rebuilds the table from the backups that match the filter.
func (m backups) filtered() backups {
	rows := make([]tableRow, len(m.rows))
	for i, e := range m.rows {
		rows[i] = m.row(e)
	}
	m.table = m.table.setRows(matchingRows(rows, m.filter.inForce()))
	return m
}

// ran takes how a run stands. What a drill or a verification found is opened when
// it ends, unless something else is open.
func (m backups) ran(msg runMsg) (screen, tea.Cmd) {
	was := m.watch.on()
	var cmd tea.Cmd
	m.watch, cmd = m.watch.take(m.env, msg)
	ended := (was || msg.fresh) && !m.watch.on()
	if ended && !m.busy() {
		if list := m.found(m.watch.run); list != nil {
			m.open = list
		}
	}
	return m, cmd
}

// busy reports whether something is open that must not be taken away.
func (m backups) busy() bool {
	if b, is := m.open.(detailScreen[backup.Entry]); is {
		return b.dialog != nil
	}
	return m.typing() || m.open != nil
}

// found is the checklist of what a run found, nil where it has none.
func (m backups) found(r jobs.Run) screen {
	switch r.Job {
	case admin.JobDrill, admin.JobDrillFile:
		if d := readDrill(r.Result); d != nil {
			return drillList(m.inner(), *d)
		}
	case admin.JobVerify:
		var v backup.Report
		if json.Unmarshal(r.Result, &v) == nil && len(v.Checks) > 0 {
			return verifyList(m.inner(), v)
		}
	}
	return nil
}

func (m backups) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	var cmd tea.Cmd
	if m.dialog != nil {
		m.pane, cmd, _ = m.answer(msg)
		return m, cmd
	}
	if m.filter.open {
		m.filter, _ = m.filter.key(msg)
		return m.filtered(), nil
	}
	if t, handled := m.table.move(msg, m.page()-2); handled {
		m.table = t
		return m, nil
	}
	e, ok := findByID(m.rows, m.table.selected, backupID)
	switch {
	case key.Matches(msg, keys.Filter):
		m.filter = m.filter.start()
	case key.Matches(msg, keys.Backup):
		m.pane, cmd = m.ask(m.backupDialog())
	case key.Matches(msg, keys.Receipt) && m.drill != nil:
		m.open = drillList(m.inner(), *m.drill)
	case key.Matches(msg, keys.Receipt):
		cmd = tell("no drill has run yet", nil)
	case key.Matches(msg, keys.Drill):
		m.pane, cmd = m.ask(m.drillDialog(e, ok))
	case key.Matches(msg, keys.Verify) && ok:
		m.pane, cmd = m.ask(m.verifyDialog(e))
	case key.Matches(msg, keys.Open, keys.Restore) && ok:
		m.open = newBackup(m.inner(), e)
	case key.Matches(msg, keys.Copy) && ok:
		cmd = copyText(e.Path)
	}
	return m, cmd
}

func backupID(e backup.Entry) string { return e.Path }

// newest is the backup that the drill of no file in particular takes.
func (m backups) newest() (newest backup.Entry, ok bool) {
	for _, e := range m.rows {
		if e.Verified && (!ok || offsite.IsURL(e.Path) && !offsite.IsURL(newest.Path)) {
			newest, ok = e, true
		}
	}
	return newest, ok
}

func (d env) backupDialog() dialog {
	return dialog{
		title: "Back up now?",
		lines: []string{"A verified copy of the store is written to the backup folder. Older backups are then pruned by the retention policy."},
		do:    func(dialog) tea.Cmd { return d.startJob(admin.JobBackup, "", false) },
	}
}

func (d env) verifyDialog(e backup.Entry) dialog {
	return dialog{
		title: "Verify this backup?",
		lines: []string{e.Path, "", "The whole file is read and checked. Nothing is changed."},
		do:    func(dialog) tea.Cmd { return d.startJob(admin.JobVerify, e.Path, false) },
	}
}

// drillDialog asks for a drill of the selected backup. That of the newest one is
// the drill of the schedule, too, and is named by no file: it may be another one
// by then.
func (m backups) drillDialog(e backup.Entry, ok bool) dialog {
	newest, is := m.newest()
	job, file := admin.JobDrill, ""
	if ok && (!is || e.Path != newest.Path) {
		job, file = admin.JobDrillFile, e.Path
	}
	return dialog{
		title: "Run a drill (a trial restore)?",
		lines: []string{cmp.Or(file, "the newest verified backup"), "", "The backup is restored into a temporary folder, served on loopback and checked. The live store is not changed."},
		do:    func(dialog) tea.Cmd { return m.startJob(job, file, false) },
	}
}

func (m backups) back() (_ screen, was bool) {
	m.pane, was = m.leave()
	if !was {
		m.filter, was = m.filter.back()
	}
	return m.filtered(), was
}

func (m backups) typing() bool { return m.pane.typing() || m.filter.open }

func (m backups) title() string { return m.titled("Backups & drills") }

func (m backups) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	if m.filter.open {
		return filtering()
	}
	b := []key.Binding{keys.Open, m.off(keys.Backup), m.off(keys.Verify), m.off(keys.Drill), keys.Restore, keys.Receipt, keys.Filter, keys.Copy}
	return append(b, moving()...)
}

func (m backups) view(w, h int) string {
	foot := []string{m.watch.view(m.look, m.now, w)}
	if e, ok := findByID(m.rows, m.table.selected, backupID); ok && m.open == nil && e.Problem != "" && !m.watch.on() { // there is no room for it in its row
		foot[0] = m.look.alarm(cut("! "+e.Problem, w))
	}
	rest := max(0, h-len(foot))
	if m.open != nil {
		return block(append(strings.Split(m.open.view(w, rest), "\n"), foot...), w, h)
	}
	empty := m.filter.nothing(m.loaded, "no backups yet")
	t := m.filtered().table // with current ages
	lines := append([]string{cutDrawn(m.drillLine(w), w)}, nonEmpty(m.filter.view(m.look, w))...)
	lines = append(lines, strings.Split(t.view(w, max(1, rest-len(lines)), empty), "\n")...)
	return m.draw(block(append(lines[:min(len(lines), rest)], foot...), w, h), w, h)
}

// drillLine is how the last drill went.
func (m backups) drillLine(w int) string {
	switch {
	case !m.loaded:
		return ""
	case m.drill == nil:
		return m.look.warn(cut("no drill yet: restores are untested", w))
	case m.drill.Passed && m.drill.Source == drill.FromOffsiteHash:
		return m.look.warn(cut("last drill "+ago(m.now, m.drill.At)+" checked only the off-site hash: no age identity is set", w))
	case m.drill.Passed:
		return m.look.good(cut(fmt.Sprintf("last drill passed %s: %s, restored in %s", ago(m.now, m.drill.At), counted(len(m.drill.Checks), "check"), drill.Span(m.drill.RTO)), w))
	}
	return m.look.alarm(cut("LAST DRILL "+ago(m.now, m.drill.At)+" "+m.drill.Verdict(), w))
}

func (m backups) row(e backup.Entry) tableRow {
	r := e.Receipt
	return tableRow{id: e.Path, alarm: !e.Verified && e.Ours, faint: !e.Ours, cells: []string{ago(m.now, r.At), checked(e), size(r.Bytes), display.Count(r.Items), display.Count(r.Enrolments), r.Epoch, filepath.Base(e.Path)}}
}

func checked(e backup.Entry) string {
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
