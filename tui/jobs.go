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
)

// jobList lists the jobs; one opens to its last runs, and a run to all that is
// known of it.
type jobList struct {
	pane
	states []jobs.State
	clock  *relay.ClockStatus
	loaded bool
	table  table
	watch  watch

	job     string // whose runs are open, "" for none
	runs    []jobs.Run
	runsFor string // the job whose runs these are
	runTab  table
	run     int64    // the run that is open, 0 for none
	text    []string // of the open run
	top     int      // its first visible line
	filter  filter   // of the jobs or, if one is open, of its runs
}

// jobsMsg is the answer to a load: the jobs and, where one is open, its runs.
type jobsMsg struct {
	s    admin.Status
	job  string
	runs []jobs.Run
	err  error
}

func (m jobsMsg) failed() error { return m.err }

func newJobs(p pane) screen {
	return jobList{pane: p, table: table{look: p.look, columns: jobColumns}, runTab: table{look: p.look, columns: []column{
		{title: "RUN", width: 7, right: true},
		{title: "STARTED", width: 20},
		{title: "TOOK", width: 7, right: true, drop: 1},
		{title: "OUTCOME", width: 8},
		{title: "BY", width: 14, drop: 2},
		{title: "DETAIL"},
	}}}
}

var jobColumns = []column{
	{title: "JOB", width: 11},
	{title: "SCHEDULE", width: 11, drop: 1},
	{title: "NEXT RUN", width: 10},
	{title: "OUTCOME", width: 8},
	{title: "LAST RUN", width: 11},
	{title: "DETAIL"},
}

// jobRow says how a job stands.
func jobRow(p pane, j jobs.State) tableRow {
	r := tableRow{id: j.Name}
	schedule, next, last, ended, detail := cmp.Or(j.Schedule, "on request"), "-", "-", "-", ""
	switch {
	case j.Running != nil:
		next = "running"
	case !j.Next.IsZero():
		next = ago(p.now, j.Next)
		if !p.now.IsZero() && !j.Next.After(p.now) {
			next = "now"
		}
	}
	if l := j.Last; l != nil {
		last, ended, detail = outcomeText(l.Outcome), ago(p.now, l.FinishedAt), l.Detail
		if l.FinishedAt.IsZero() {
			ended = "-"
		}
		r.alarm = last != l.Outcome
	}
	if j.Running != nil {
		detail = progressText(j.Running.Progress)
	} else if j.Wanted != "" {
		detail = "requested after " + j.Wanted
	}
	r.cells = []string{j.Name, schedule, next, last, ended, detail}
	return r
}

// runsShown is how many runs of a job are asked for: as many as are kept.
const runsShown = 200

func (m jobList) load() tea.Cmd {
	job := m.job
	return ask(func(ctx context.Context) (v jobsMsg, err error) {
		v.job = job
		if v.s, err = m.svc.Status(ctx); err != nil || job == "" {
			return v, err
		}
		v.runs, err = m.svc.Runs(ctx, admin.RunFilter{Job: job, Limit: runsShown})
		return v, err
	}, func(v jobsMsg, err error) tea.Msg {
		v.err = err
		return v
	})
}

func (m jobList) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	switch msg := msg.(type) {
	case jobsMsg:
		if msg.err == nil {
			m.states, m.clock, m.loaded = msg.s.Jobs, msg.s.Clock, true
		}
		if msg.err == nil && msg.job == m.job && msg.job != "" {
			m.runs, m.runsFor = msg.runs, msg.job
		}
	case runMsg:
		var cmd tea.Cmd
		m.watch, cmd = m.watch.take(m.env, msg)
		return m, cmd
	case tea.KeyMsg:
		return m.key(msg)
	}
	return m.rows(), nil
}

// rows makes the rows anew from what is known and the time.
func (m jobList) rows() jobList {
	var rows []tableRow
	for _, j := range m.states {
		rows = append(rows, jobRow(m.pane, j))
	}
	if m.job == "" {
		m.table = m.table.setRows(matchingRows(rows, m.filter.inForce()))
		return m
	}
	rows = nil
	for _, r := range m.runs {
		took, outcome := "-", outcomeText(r.Outcome)
		if !r.FinishedAt.IsZero() {
			took = span(r.FinishedAt.Sub(r.StartedAt))
		}
		detail := r.Detail
		if r.Outcome == "" {
			outcome, detail = "running", progressText(r.Progress)
		}
		rows = append(rows, tableRow{id: runID(r), alarm: outcome != r.Outcome && r.Outcome != "",
			cells: []string{runID(r), stamp(r.StartedAt), took, outcome, r.AskedBy, detail}})
	}
	m.runTab = m.runTab.setRows(matchingRows(rows, m.filter.inForce()))
	m.runTab.more = len(m.runs) == runsShown
	return m
}

func (m jobList) key(msg tea.KeyMsg) (_ screen, cmd tea.Cmd) {
	if m.dialog != nil {
		m.pane, cmd, _ = m.answer(msg)
		return m, cmd
	}
	if m.filter.open {
		m.filter, _ = m.filter.key(msg)
		return m.rows(), nil
	}
	switch {
	case m.run != 0:
		m.top, _ = scroll(m.top, msg, len(wrapLines(m.text, m.w)), m.h-1)
	case m.job != "":
		m.runTab, _ = m.runTab.move(msg, tableRows(m.h-1))
	default:
		m.table, _ = m.table.move(msg, m.page())
	}
	switch {
	case key.Matches(msg, keys.Filter) && m.run == 0:
		m.filter = m.filter.start()
	case key.Matches(msg, keys.Open):
		return m.opened()
	case key.Matches(msg, m.off(keys.RunNow)) && m.chosen() != "":
		m.pane, cmd = m.ask(m.runDialog())
	case key.Matches(msg, keys.Copy):
		cmd = m.copied()
	}
	return m, cmd
}

// chosen returns the open job, or else the selected one.
func (m jobList) chosen() string { return cmp.Or(m.job, m.table.selected) }

func (m jobList) opened() (screen, tea.Cmd) {
	switch {
	case m.job == "" && m.table.selected != "":
		m.job, m.runs, m.runsFor, m.filter = m.table.selected, nil, "", filter{}
		m.runTab = m.runTab.setRows(nil)
		m.runTab.top = 0
		return m, reload
	case m.job != "" && m.run == 0:
		if r, ok := findByID(m.runs, m.runTab.selected, runID); ok {
			m.run, m.text, m.top = r.ID, runFacts(r), 0
		}
	}
	return m, nil
}

func runID(r jobs.Run) string { return strconv.FormatInt(r.ID, 10) }

// runFacts is all that is known of a run.
func runFacts(r jobs.Run) []string {
	outcome := r.Outcome
	if outcome == "" {
		outcome = "running: " + progressText(r.Progress)
	}
	lines := []string{
		"job       " + r.Job,
		"run       " + runID(r),
		"actor     " + r.AskedBy,
		"started   " + stamp(r.StartedAt),
		"finished  " + stamp(r.FinishedAt),
		"outcome   " + outcomeText(outcome),
		"detail    " + r.Detail,
	}
	if len(r.Result) > 0 {
		lines = append(append(lines, "", "result"), prettyJSON(r.Result)...)
	}
	return lines
}

func (m jobList) copied() tea.Cmd {
	r, ok := findByID(m.runs, m.runTab.selected, runID)
	if m.job == "" || !ok {
		return copyText(m.chosen())
	}
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return tell("", err)
	}
	return copyText(string(b))
}

// runDialog confirms running the chosen job now. While the sweep is suspended after a
// clock jump, the operator must type its name, because expired mail cannot be recovered.
func (m jobList) runDialog() dialog {
	job := m.chosen()
	d := dialog{title: "Run " + job + " now?", lines: []string{"The " + job + " job runs once now. The request is recorded in the relay log."}}
	held := job == admin.JobSweep && m.clock != nil && !m.clock.HeldUntil.IsZero()
	if held {
		d.word = job
		d.lines = []string{
			fmt.Sprintf("The sweep is suspended: %s. Running it would expire %s of %s.", m.clock.Why, display.Count(m.clock.Expire), counted(m.clock.Of, "item")),
			"Check the relay's clock first: expired mail cannot be recovered.",
		}
	}
	d.do = func(dialog) tea.Cmd { return m.startJob(job, "", held) }
	return d
}

func (m jobList) title() string {
	switch {
	case m.run != 0:
		return fmt.Sprintf("Jobs › %s › run %d", m.job, m.run)
	case m.job != "":
		return "Jobs › " + m.job
	}
	return "Jobs"
}

func (m jobList) typing() bool { return m.dialog != nil || m.filter.open }

func (m jobList) back() (screen, bool) {
	switch {
	case m.dialog != nil:
		m.dialog = nil
	case m.run != 0:
		m.run = 0
	case m.filter.open, m.filter.text != "":
		m.filter, _ = m.filter.back()
	case m.job != "":
		m.job = ""
	default:
		return m, false
	}
	return m.rows(), true
}

func (m jobList) bindings() []key.Binding {
	if m.dialog != nil {
		return m.dialog.bindings()
	}
	if m.filter.open {
		return filtering()
	}
	list := []key.Binding{keys.Open, m.off(keys.RunNow), keys.Filter, keys.Copy}
	if m.run != 0 {
		list = []key.Binding{m.off(keys.RunNow), keys.Copy}
	}
	return append(list, moving()...)
}

func (m jobList) view(w, h int) string {
	if h < 2 {
		return block(nil, w, h)
	}
	head := cmp.Or(m.watch.view(m.look, m.now, w), m.look.faint(cut(m.says(), w)))
	if f := m.filter.view(m.look, w); f != "" && m.run == 0 {
		head = f
	}
	base := ""
	switch {
	case m.run != 0:
		base = scrolled(m.look, wrapLines(m.text, w), m.top, w, h-1)
	case m.job != "":
		base = m.runTab.view(w, h-1, m.filter.nothing(m.runsFor == m.job, "no runs yet"))
	default:
		base = m.table.view(w, h-1, m.filter.nothing(m.loaded, "no jobs"))
	}
	return m.draw(head+"\n"+base, w, h)
}

// says is the line above the list.
func (m jobList) says() string {
	switch {
	case m.run != 0:
		return "run details"
	case m.job != "":
		return "recent runs of " + m.job + ", newest first"
	case m.clock != nil && !m.clock.HeldUntil.IsZero():
		return "the sweep is suspended after a clock jump: " + m.clock.Why
	case !m.loaded:
		return ""
	}
	text := counted(len(m.states), "job") + "; schedules are in UTC"
	if slices.ContainsFunc(m.states, func(j jobs.State) bool { return strings.Contains(j.Schedule, "=") }) {
		text += " unless they name a zone"
	}
	return text
}
