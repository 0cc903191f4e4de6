package tui

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// jobsScreen lists the jobs. Opening a job lists its recent runs, and opening a run shows
// its details.
type jobsScreen struct {
	pane
	states  []jobs.State
	clock   *relay.ClockStatus
	loaded  bool
	table   widget.Table
	tracker runTracker

	openJob  string // the job whose runs are displayed, or ""
	onlyRuns bool   // going back does not lead to the list of jobs
	runs     []jobs.Run
	runsFor  string // the job that runs was loaded for
	runTable widget.Table
	openRun  int64    // ID of the displayed run, or 0
	runLines []string // details of the open run
	top      int      // first visible line of runLines
	filter   filter   // applies to the jobs, or to the runs of the open job
}

// jobsData holds the relay's status, which lists the jobs, and the runs of the open job.
type jobsData struct {
	status admin.Status
	job    string
	runs   []jobs.Run
}

func newJobs(p pane) screen {
	return jobsScreen{pane: p, table: widget.Table{Theme: p.theme, Columns: jobColumns}, runTable: widget.Table{Theme: p.theme, MinFlexWidth: 24, Preview: true, Columns: []widget.Column{
		{Title: "RUN", Width: 7, AlignRight: true},
		{Title: "STARTED", Width: 20},
		{Title: "TOOK", Width: 7, AlignRight: true, Drop: 1},
		{Title: "OUTCOME", Width: 8},
		{Title: "BY", Width: 14, Drop: 2, IsActor: true},
		{Title: "DETAIL"},
	}}}
}

// newRuns lists the runs of one job.
func newRuns(p pane, job string) screen {
	m := newJobs(p).(jobsScreen)
	m.openJob, m.onlyRuns = job, true
	return m
}

var jobColumns = []widget.Column{
	{Title: "JOB", Width: 11},
	{Title: "SCHEDULE", Width: 11, Drop: 1},
	{Title: "NEXT RUN", Width: 10},
	{Title: "OUTCOME", Width: 8},
	{Title: "LAST RUN", Width: 11},
	{Title: "DETAIL"},
}

func jobRow(p pane, j jobs.State) widget.Row {
	r := widget.Row{ID: j.Name}
	schedule, next, last, ended, detail := cmp.Or(j.Schedule, "on request"), "-", "-", "-", ""
	switch {
	case j.Running != nil:
		next = "running"
	case !j.Next.IsZero():
		next = formatAgo(p.now, j.Next)
		if !p.now.IsZero() && !j.Next.After(p.now) {
			next = "now"
		}
	}
	if l := j.Last; l != nil {
		last, ended, detail = outcomeText(l.Outcome), formatAgo(p.now, l.FinishedAt), l.Detail
		if l.FinishedAt.IsZero() {
			ended = "-"
		}
		r.Alarm = last != l.Outcome
	}
	if j.Running != nil {
		detail = progressText(j.Running.Progress)
	} else if j.Wanted != "" {
		detail = "requested after " + j.Wanted
	}
	r.Cells = []string{j.Name, schedule, next, last, ended, detail}
	return r
}

// maxRuns is the number of runs to request. It matches the number that the relay keeps.
const maxRuns = 200

func (m jobsScreen) load() tea.Cmd {
	return request(func(ctx context.Context) (v jobsData, err error) {
		v.job = m.openJob
		if v.status, err = m.svc.Status(ctx); err != nil || v.job == "" {
			return v, err
		}
		v.runs, err = m.svc.Runs(ctx, admin.RunFilter{Job: v.job, Limit: maxRuns})
		return v, err
	}, asResponse)
}

func (m jobsScreen) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.applyCommonMsg(msg)
	switch msg := msg.(type) {
	case response[jobsData]:
		v := msg.value
		if msg.err == nil {
			m.states, m.clock, m.loaded = v.status.Jobs, v.status.Clock, true
			if v.job == m.openJob {
				m.runs, m.runsFor = v.runs, v.job
			}
		}
	case runMsg:
		m.tracker, cmd = m.tracker.applyUpdate(m.env, msg)
		return m, cmd
	case tea.KeyMsg:
		return m.handleKey(msg)
	}
	return m.rebuildTable(), nil
}

// rebuildTable rebuilds the rows from the loaded data and the current time.
func (m jobsScreen) rebuildTable() jobsScreen {
	var rows []widget.Row
	for _, j := range m.states {
		rows = append(rows, jobRow(m.pane, j))
	}
	if m.openJob == "" {
		m.table = m.table.WithRows(matchingRows(rows, m.filter.appliedText()))
		return m
	}
	rows = nil
	for _, r := range m.runs {
		took, outcome := "-", outcomeText(r.Outcome)
		if !r.FinishedAt.IsZero() {
			took = formatDuration(r.FinishedAt.Sub(r.StartedAt))
		}
		detail := r.Detail
		if r.Outcome == "" {
			outcome, detail = "running", progressText(r.Progress)
		}
		rows = append(rows, widget.Row{ID: runID(r), Alarm: outcome != r.Outcome && r.Outcome != "",
			Cells: []string{runID(r), formatTime(r.StartedAt), took, outcome, r.AskedBy, detail}})
	}
	m.runTable = m.runTable.WithRows(matchingRows(rows, m.filter.appliedText()))
	m.runTable.HasMore = len(m.runs) == maxRuns
	return m
}

func (m jobsScreen) handleKey(msg tea.KeyMsg) (_ screen, cmd tea.Cmd) {
	if m.dialog != nil {
		m.pane, cmd, _ = m.updateDialog(msg)
		return m, cmd
	}
	if m.filter.open {
		m.filter, _ = m.filter.handleKey(msg)
		return m.rebuildTable(), nil
	}
	switch {
	case m.openRun != 0:
		m.top, _ = widget.Scroll(m.top, msg, len(widget.WrapLines(m.runLines, m.w)), m.h-1)
	case m.openJob != "":
		m.runTable, _ = m.runTable.Move(msg, widget.PageRows(m.h-1-widget.PreviewLines))
	default:
		m.table, _ = m.table.Move(msg, m.pageRows())
	}
	switch {
	case key.Matches(msg, keys.Filter) && m.openRun == 0:
		m.filter = m.filter.startEditing()
	case key.Matches(msg, keys.Open):
		return m.openSelected()
	case key.Matches(msg, m.disableIfReadOnly(keys.RunNow)) && m.chosenJob() != "":
		m.pane, cmd = m.openDialog(m.runDialog())
	case key.Matches(msg, keys.Copy):
		cmd = m.copySelected()
	}
	return m, cmd
}

// chosenJob returns the open job, or else the selected one.
func (m jobsScreen) chosenJob() string { return cmp.Or(m.openJob, m.table.Selected) }

func (m jobsScreen) openSelected() (screen, tea.Cmd) {
	switch {
	case m.openJob == "" && m.table.Selected != "":
		m.openJob, m.runs, m.runsFor, m.filter = m.table.Selected, nil, "", filter{}
		m.runTable = m.runTable.WithRows(nil)
		m.runTable.Top = 0
		return m, reload
	case m.openJob != "" && m.openRun == 0:
		if r, ok := findByID(m.runs, m.runTable.Selected, runID); ok {
			m.openRun, m.runLines, m.top = r.ID, runDetailLines(r), 0
		}
	}
	return m, nil
}

func runID(r jobs.Run) string { return strconv.FormatInt(r.ID, 10) }

func runDetailLines(r jobs.Run) []string {
	outcome := r.Outcome
	if outcome == "" {
		outcome = "running: " + progressText(r.Progress)
	}
	lines := []string{
		"job       " + r.Job,
		"run       " + runID(r),
		"actor     " + r.AskedBy,
		"started   " + formatTime(r.StartedAt),
		"finished  " + formatTime(r.FinishedAt),
		"outcome   " + outcomeText(outcome),
		"detail    " + r.Detail,
	}
	if len(r.Result) > 0 {
		lines = append(append(lines, "", "result"), prettyJSON(r.Result)...)
	}
	return lines
}

func (m jobsScreen) copySelected() tea.Cmd {
	r, ok := findByID(m.runs, m.runTable.Selected, runID)
	if m.openJob == "" || !ok {
		return copyText(m.chosenJob())
	}
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return statusCmd("", err)
	}
	return copyText(string(b))
}

// runDialog confirms running the chosen job now. While the sweep is suspended after a
// clock jump, the operator must type its name, because expired mail cannot be recovered.
func (m jobsScreen) runDialog() dialog {
	job := m.chosenJob()
	d := dialog{title: "Run " + job + " now?", lines: []string{"The " + job + " job runs once now. The request is recorded in the relay log."}}
	held := job == admin.JobSweep && m.clock != nil && !m.clock.HeldUntil.IsZero()
	if held {
		d.confirmWord = job
		d.lines = []string{
			fmt.Sprintf("The sweep is suspended: %s. Running it would expire %s of %s.", m.clock.Why, display.Count(m.clock.Expire), countOf(m.clock.Of, "item")),
			"Check the relay's clock first: expired mail cannot be recovered.",
		}
	}
	d.onConfirm = func(dialog) tea.Cmd { return m.startJob(job, "", held) }
	return d
}

func (m jobsScreen) title() string {
	switch {
	case m.openRun != 0:
		return fmt.Sprintf("Jobs › %s › run %d", m.openJob, m.openRun)
	case m.openJob != "":
		return "Jobs › " + m.openJob
	}
	return "Jobs"
}

func (m jobsScreen) isTyping() bool { return m.pane.isTyping() || m.filter.open }

func (m jobsScreen) goBack() (screen, bool) {
	switch {
	case m.dialog != nil:
		m.dialog = nil
	case m.openRun != 0:
		m.openRun = 0
	case m.filter.open, m.filter.Text != "":
		m.filter, _ = m.filter.goBack()
	case m.openJob != "" && !m.onlyRuns:
		m.openJob = ""
	default:
		return m, false
	}
	return m.rebuildTable(), true
}

func (m jobsScreen) keyBindings() []key.Binding {
	if modal := m.modalKeys(m.filter); modal != nil {
		return modal
	}
	list := []key.Binding{keys.Open, m.disableIfReadOnly(keys.RunNow), keys.Filter, keys.Copy}
	if m.openRun != 0 {
		list = []key.Binding{m.disableIfReadOnly(keys.RunNow), keys.Copy}
	}
	return append(list, widget.MovementKeys()...)
}

func (m jobsScreen) view(w, h int) string {
	if h < 2 {
		return widget.Block(nil, w, h)
	}
	head := cmp.Or(m.tracker.view(m.theme, m.now, w), m.theme.Faint(widget.Truncate(m.captionText(), w)))
	if f := m.filter.view(m.theme, w); f != "" && m.openRun == 0 {
		head = f
	}
	base := ""
	switch {
	case m.openRun != 0:
		base = widget.ScrolledView(m.theme, widget.WrapLines(m.runLines, w), m.top, w, h-1)
	case m.openJob != "":
		base = m.runTable.View(w, h-1, m.filter.emptyText(m.runsFor == m.openJob, "no runs yet"))
	default:
		base = m.table.View(w, h-1, m.filter.emptyText(m.loaded, "no jobs"))
	}
	return m.overlayDialog(head+"\n"+base, w, h)
}

// captionText returns the line above the list.
func (m jobsScreen) captionText() string {
	switch {
	case m.openRun != 0:
		return "run details"
	case m.openJob != "":
		return "recent runs of " + m.openJob + ", newest first"
	case m.clock != nil && !m.clock.HeldUntil.IsZero():
		return "the sweep is suspended after a clock jump: " + m.clock.Why
	case !m.loaded:
		return ""
	}
	text := countOf(len(m.states), "job") + "; schedules are in UTC"
	if slices.ContainsFunc(m.states, func(j jobs.State) bool { return strings.Contains(j.Schedule, "=") }) {
		text += " unless they name a zone"
	}
	return text
}
