package tui

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// openDialog is the dialog on screen.
type openDialog struct {
	kit.Dialog
	id  int
	tab int // the id of the screen that opened it
}

// dialogLinesMsg is the result of a dialog's Plan or More.
type dialogLinesMsg struct {
	dialog int
	lines  []string
	err    error
}

func (m dialogLinesMsg) ResponseErr() error { return m.err }

// showDialog opens a dialog over the current screen.
func (m app) showDialog(d kit.Dialog) (app, tea.Cmd) {
	m.lastID++
	open := openDialog{d.WithInitialFocus(), m.lastID, m.tabs[m.current].id}
	m.dialog = &open
	return m, m.routeToTab(open.tab, d.LoadLines(func(lines []string, err error) tea.Msg { return dialogLinesMsg{open.id, lines, err} }))
}

// withDialog replaces the state of the open dialog.
func (m app) withDialog(d kit.Dialog) app {
	m.dialog = &openDialog{d, m.dialog.id, m.dialog.tab}
	return m
}

func (m app) addDialogLines(msg dialogLinesMsg) app {
	switch {
	case m.dialog == nil || m.dialog.id != msg.dialog:
		return m
	case msg.err == nil:
		return m.withDialog(m.dialog.WithLines(msg.lines))
	case m.dialog.Plan != nil:
		m.dialog = nil
	}
	return m.setStatus("", msg.err)
}

func (m app) handleDialogKey(msg tea.KeyMsg) (app, tea.Cmd) {
	d, verdict := m.dialog.Update(m.env(), msg)
	switch id := m.dialog.tab; verdict {
	case kit.Cancelled:
		d.Task.Cancel()
		m.dialog = nil
		return m.setStatus("cancelled: nothing was changed", nil), nil
	case kit.Confirmed:
		m.dialog, m.pendingWrites, m.task = nil, m.pendingWrites+1, cmp.Or(d.Task, m.task)
		m, _ = m.setStatus("", nil).sendToTab(m.current, kit.ConfirmedMsg{}) // it has no effect
		e := m.env()
		return m, m.routeToTab(id, func() tea.Msg { return writeMsg{d.Submit(e), d.Task} })
	}
	return m.withDialog(d), nil
}

// writeMsg is the outcome of a confirmed dialog.
type writeMsg struct {
	kit.DoneMsg
	task *kit.Task // may be nil
}

func (m app) finishWrite(id int, msg writeMsg) (app, tea.Cmd) {
	if m.pendingWrites--; msg.task != nil && msg.task == m.task {
		// Requests fail while a task restarts the relay, which says nothing about its health now.
		m.task, m.hasStatus, m.statusRequestErr = nil, false, nil
		m = m.withTab(m.current, func(t *tab) { t.err = nil })
	}
	return m.reportOutcome(id, msg.DoneMsg)
}

// reportOutcome displays the outcome of a write, and reloads the screen with this id.
func (m app) reportOutcome(id int, done kit.DoneMsg) (app, tea.Cmd) {
	if done.Err == nil && done.Run != nil {
		m.runs = append(slices.Clip(m.runs), trackedRun{*done.Run, done.OnEnd})
		return m.updateRun(id, runMsg{id: done.Run.ID, run: *done.Run})
	}
	if done.FillsWindow() {
		m.results, m.top = append(slices.Clip(m.results), done.Result), 0
	}
	m = m.setStatus(done.Text, done.Err)
	m.statusIsOutcome = true
	i := m.tabIndex(id)
	if i < 0 {
		return m.loadTab(m.current)
	}
	m, _ = m.sendToTab(i, done) // it has no effect
	m, load := m.loadTab(i)
	if i != m.current || m.isTyping() {
		return m, load
	}
	m, open := m.apply(i, kit.Effect{Open: done.Open, Dialog: done.Next})
	return m, tea.Batch(load, open)
}

// trackedRun is a job's run that the app polls until it ends.
type trackedRun struct {
	jobs.Run
	onEnd func(jobs.Run) kit.Result
}

// runMsg holds the result of polling a run.
type runMsg struct {
	id  int64
	run jobs.Run
	err error
}

func (m runMsg) ResponseErr() error { return m.err }

const runPollInterval = 400 * time.Millisecond

// updateRun records the state of a run that the screen with this id started. It polls again or,
// if the run has ended, reports the outcome.
func (m app) updateRun(id int, msg runMsg) (app, tea.Cmd) {
	at := slices.IndexFunc(m.runs, func(r trackedRun) bool { return r.ID == msg.id })
	if at < 0 {
		return m, nil
	}
	m.runs = slices.Clone(m.runs)
	r := &m.runs[at]
	switch {
	case msg.err == nil:
		r.Run = msg.run
	case admin.Kind(msg.err) == admin.Kind(errkind.ErrNotFound):
		r.Outcome, r.Detail = store.OutcomeCrashed, "the relay has no record of this run; see the job's recent runs"
	case !m.isDisconnected(msg.err): // the relay may recover, so the polls go on
		m = m.setStatus("", msg.err)
	}
	if r.Outcome == "" {
		return m, m.routeToTab(id, m.pollRun(r.ID))
	}
	var done kit.DoneMsg
	if r.onEnd != nil {
		done.Result = r.onEnd(r.Run)
	}
	if done.Text = "✓ " + describe.Run(r.Run); workflow.RunError(r.Run) != nil {
		done.Err = errors.New(describe.Run(r.Run))
	}
	m.runs = slices.Delete(m.runs, at, at+1)
	return m.reportOutcome(id, done)
}

// pollRun fetches the state of a run after runPollInterval.
func (m app) pollRun(id int64) tea.Cmd {
	poll := kit.Request(func(ctx context.Context) (jobs.Run, error) { return m.service.Run(ctx, id) },
		func(r jobs.Run, err error) tea.Msg { return runMsg{id, r, err} })
	return m.options.schedule(runPollInterval, func(time.Time) tea.Msg { return poll() })
}

// quit ends the program, unless the operator would then miss the outcome of a task.
func (m app) quit() (app, tea.Cmd) {
	if m.task != nil {
		return m.setStatus("still "+m.task.Name+": wait for the outcome, or press ctrl+c; the relay then continues, and records it in its log", nil), nil
	}
	return m, tea.Quit
}
