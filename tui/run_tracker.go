package tui

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// runTracker polls a job run that was started from a screen until the run ends.
type runTracker struct {
	run jobs.Run // the ID is 0 if no run is tracked
}

// runMsg holds the result of starting or polling a job run.
type runMsg struct {
	run     jobs.Run
	id      int64 // the polled run, or 0 for a request to start one
	err     error
	started bool // the run has just been started
}

func (m runMsg) responseErr() error { return m.err }

// kindNotFound identifies a not-found error from either a local or a remote service.
var kindNotFound = admin.Kind(admin.ErrNotFound)

const runPollInterval = 400 * time.Millisecond

// startJob starts a run, on a backup file unless file is empty. It responds with a runMsg.
func (e env) startJob(job, file string, confirm bool) tea.Cmd {
	return request(func(ctx context.Context) (r jobs.Run, err error) {
		q := jobs.Request{Job: job, By: e.actor, Confirm: confirm}
		if file != "" {
			if q.Args, err = json.Marshal(map[string]string{"file": file}); err != nil {
				return r, err
			}
		}
		return e.svc.StartJob(ctx, q)
	}, func(r jobs.Run, err error) tea.Msg { return runMsg{run: r, err: err, started: err == nil} })
}

// pollRun fetches the state of a run after runPollInterval.
func (e env) pollRun(id int64) tea.Cmd {
	after := e.schedule
	if after == nil {
		after = tea.Tick
	}
	return after(runPollInterval, func(time.Time) tea.Msg {
		return request(func(ctx context.Context) (jobs.Run, error) { return e.svc.Run(ctx, id) },
			func(r jobs.Run, err error) tea.Msg { return runMsg{run: r, id: id, err: err} })()
	})
}

// applyUpdate records a run's state. The returned command polls again or, if the run has
// ended, reports the outcome and reloads the screen.
func (rt runTracker) applyUpdate(e env, m runMsg) (runTracker, tea.Cmd) {
	switch {
	case m.started:
		rt = runTracker{run: m.run}
	case m.id == 0 || m.id != rt.run.ID: // the run failed to start or is no longer tracked
		return rt, nil
	case m.err != nil && admin.Kind(m.err) != kindNotFound: // the relay may come back
		return rt, e.pollRun(rt.run.ID)
	case m.err != nil:
		rt.run.Outcome, rt.run.Detail = store.OutcomeCrashed, "the relay has no record of this run; see the job's recent runs"
	default:
		rt = runTracker{run: m.run}
	}
	if rt.run.Outcome == "" {
		return rt, e.pollRun(rt.run.ID)
	}
	return rt, sendMsg(doneMsg{result: result{text: runText(rt.run)}, err: runError(rt.run)})
}

// isRunning reports whether a tracked run is still in progress.
func (rt runTracker) isRunning() bool { return rt.run.ID != 0 && rt.run.Outcome == "" }

// view describes the tracked run in one line, or returns "" if there is none.
func (rt runTracker) view(t *widget.Theme, now time.Time, width int) string {
	switch {
	case rt.run.ID == 0:
		return ""
	case rt.run.Outcome == "":
		return t.Strong(widget.Truncate(fmt.Sprintf("%s: run %d for %s · %s", rt.run.Job, rt.run.ID, formatAge(now, rt.run.StartedAt), progressText(rt.run.Progress)), width))
	case runError(rt.run) != nil:
		return t.Alarm(widget.Truncate("✗ "+runText(rt.run)+": "+rt.run.Detail, width))
	}
	return t.Good(widget.Truncate("✓ "+runText(rt.run), width))
}

// runText describes the outcome of a run.
func runText(r jobs.Run) string {
	s := fmt.Sprintf("%s: run %d %s", r.Job, r.ID, r.Outcome)
	if r.Outcome == store.OutcomeOK && r.Detail != "" {
		s += ": " + r.Detail
	}
	return s
}

func runError(r jobs.Run) error {
	if r.Outcome == store.OutcomeOK || r.Outcome == "" {
		return nil
	}
	return fmt.Errorf("%s: run %d %s: %s", r.Job, r.ID, r.Outcome, r.Detail)
}

// progressText describes a run's progress, with a bar if the total is known.
func progressText(p *jobs.Progress) string {
	switch {
	case p == nil:
		return "running"
	case p.Total <= 0 && p.Done <= 0:
		return p.Stage
	case p.Total <= 0:
		return fmt.Sprintf("%s: %s", p.Stage, display.Count(p.Done))
	}
	const cells = 20
	part := max(0, min(1, float64(p.Done)/float64(p.Total)))
	full := int(part * cells)
	return fmt.Sprintf("%s%s %3.0f%% %s", strings.Repeat("█", full), strings.Repeat("░", cells-full), part*100, p.Stage)
}
