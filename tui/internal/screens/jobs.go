package screens

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newJobs lists the jobs. Opening a job lists its recent runs.
func newJobs() kit.Screen {
	name := func(j jobs.State) string { return j.Name }
	return kit.NewList(kit.ListSpec[jobs.State]{
		Title: "Jobs", Caption: "schedules are in UTC unless they name a zone", Empty: "no jobs", Columns: jobColumns, WrapLast: true, ID: name, Row: jobRow,
		Fetch:   func(e kit.Env, _ kit.Query) kit.Fetch[jobs.State] { return kit.OnePage(e.Service.Jobs) },
		Summary: suspendedSweep,
		Open:    func(j jobs.State) kit.Screen { return newRuns(j.Name) },
		Actions: []kit.Action[jobs.State]{
			{Key: keyRunNow, Dialog: func(e kit.Env, rows []jobs.State) kit.Dialog { return runDialog(e, rows[0].Name) }},
			kit.Copy(name),
		},
	}, "")
}

var keyRunNow = widget.Bind("run now", "n")

var jobColumns = []widget.Column{{Title: "JOB"}, {Title: "SCHEDULE", Drop: 1}, {Title: "NEXT RUN"}, {Title: "OUTCOME", Tone: stateTone}, {Title: "LAST RUN"}, {Title: "DETAIL", IsText: true, Min: 16, Abridge: abridgeDetail}}

var leadingBackupName = lazyregexp.New(`^relay-\d{8}T\d{6}Z-(\d+)\.db(\.age)?:`)

// abridgeDetail shortens the backup's name that starts a run's detail, so that what follows is visible.
func abridgeDetail(detail string) string {
	return leadingBackupName().ReplaceAllString(detail, "…$1:")
}

func jobRow(e kit.Env, j jobs.State) widget.Row {
	facts := e.RowDescriber().Job(j, true)
	cells := facts.Values("job", "schedule", "next", "last", "ended", "detail")
	if j.Running != nil {
		cells[2], cells[5] = "running", kit.ProgressText(j.Running.Progress)
	}
	return widget.Row{ID: j.Name, Alarm: facts.IsCritical(), Cells: cells}
}

func isSweepSuspended(e kit.Env) bool {
	return e.Status.Clock != nil && !e.Status.Clock.HeldUntil.IsZero()
}

func suspendedSweep(_ context.Context, e kit.Env) (describe.Facts, error) {
	if !isSweepSuspended(e) {
		return nil, nil
	}
	return describe.Facts{alarmIf(true, "", "the sweep is suspended after a clock jump: "+e.Status.Clock.Why)}, nil
}

// runDialog confirms running a job now. While the sweep is suspended after a clock jump, the
// operator must type its name, because expired mail cannot be recovered.
func runDialog(e kit.Env, job string) kit.Dialog {
	d := kit.Dialog{Title: "Run " + job + " now?", Lines: []string{"The " + job + " job runs once now. The request is recorded in the relay log."}}
	suspended := job == admin.JobSweep && isSweepSuspended(e)
	if clock := e.Status.Clock; suspended {
		d.ConfirmWord = job
		d.Lines = []string{
			fmt.Sprintf("The sweep is suspended: %s. Running it would expire %s of %s %s.", clock.Why, humanize.Comma(clock.Expire), humanize.Comma(clock.Of), display.Agree(clock.Of, "item", "items")),
			"Check the relay's clock first: expired mail cannot be recovered.",
		}
	}
	d.Apply = func(ctx context.Context, _ admin.Action, _ kit.Form) (kit.Result, error) {
		return startJob(ctx, e, jobs.Request{Job: job, Confirm: suspended})
	}
	return d
}

// startJob starts a run, which the app then follows.
func startJob(ctx context.Context, e kit.Env, q jobs.Request) (kit.Result, error) {
	q.By = e.Actor
	run, err := e.Service.StartJob(ctx, q)
	return kit.Result{Run: &run, OnEnd: runResult}, err
}

// startFileJob starts a run on a backup file.
func startFileJob(ctx context.Context, e kit.Env, job, file string) (kit.Result, error) {
	args, err := json.Marshal(map[string]string{"file": file})
	if err != nil {
		return kit.Result{}, err
	}
	return startJob(ctx, e, jobs.Request{Job: job, Args: args})
}

// runResult returns the backup that a finished run has taken, or the checks that it has made.
func runResult(r jobs.Run) (result kit.Result) {
	var manifest backup.Manifest
	var report backup.Report
	switch {
	case r.Job == admin.JobBackup && json.Unmarshal(r.Result, &manifest) == nil:
		result.Created = manifest.File
	case r.Job == admin.JobVerify && json.Unmarshal(r.Result, &report) == nil && len(report.Checks) > 0:
		result.Open = newVerifyChecklist(report)
	case r.Job == admin.JobDrill, r.Job == admin.JobDrillFile:
		if d := parseDrill(r.Result); d != nil {
			result.Open = newDrillChecklist(*d)
		}
	}
	return result
}

// RunProgress describes a run in progress in one line.
func RunProgress(e kit.Env, r jobs.Run) string {
	return fmt.Sprintf("%s: run %d for %s · %s", r.Job, r.ID, e.Age(r.StartedAt), kit.ProgressText(r.Progress))
}

// maxRuns is the number of runs to request. It matches the number that the relay keeps.
const maxRuns = 200

// newRuns lists the runs of one job.
func newRuns(job string) kit.Screen {
	actions := []kit.Action[jobs.Run]{
		{Key: keyRunNow, NoRow: true, Dialog: func(e kit.Env, _ []jobs.Run) kit.Dialog { return runDialog(e, job) }},
		{Key: kit.KeyCopy, Rare: true, Run: func(_ kit.Env, r jobs.Run) kit.Effect {
			b, err := json.MarshalIndent(r, "", "  ")
			return kit.Effect{Copy: string(b), Err: err}
		}},
	}
	return kit.NewList(kit.ListSpec[jobs.Run]{
		Title: job, Caption: "recent runs of " + job + ", newest first", Empty: "no runs yet", WrapLast: true, ID: runID, Actions: actions, Follows: true,
		Columns: []widget.Column{{Title: "STARTED"}, {Title: "TOOK", AlignRight: true, Drop: 1}, {Title: "OUTCOME", Tone: stateTone}, {Title: "BY", Drop: 2, IsActor: true}, {Title: "DETAIL", IsText: true, Abridge: abridgeDetail}},
		Row: func(_ kit.Env, r jobs.Run) widget.Row {
			took, detail := display.ShortDuration(r.FinishedAt.Sub(r.StartedAt)), r.Detail
			if r.Outcome == "" {
				took, detail = "-", kit.ProgressText(r.Progress)
			}
			return widget.Row{Alarm: workflow.RunError(r) != nil, Cells: []string{display.Time(r.StartedAt), took, cmp.Or(r.Outcome, "running"), r.AskedBy, detail}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[jobs.Run] {
			return kit.OnePage(func(ctx context.Context) ([]jobs.Run, error) {
				return e.Service.Runs(ctx, admin.RunFilter{Job: job, Limit: maxRuns})
			})
		},
		Open: func(r jobs.Run) kit.Screen {
			return kit.NewDetail(kit.DetailSpec[jobs.Run]{Title: "run " + runID(r), Initial: &r, Lines: runLines, Actions: actions})
		},
	}, "")
}

func runID(r jobs.Run) string { return strconv.FormatInt(r.ID, 10) }

func runLines(e kit.Env, d kit.Detail[jobs.Run]) []string {
	r, when := d.Value, e.Describer().Time
	lines := e.DrawFacts(factsOf(fact("job", r.Job), fact("run", runID(r)), fact("actor", r.AskedBy), fact("started", when(r.StartedAt)), fact("finished", when(r.FinishedAt)),
		alarmIf(workflow.RunError(r) != nil, "outcome", cmp.Or(r.Outcome, "running: "+kit.ProgressText(r.Progress))), fact("detail", r.Detail)))
	if len(r.Result) == 0 {
		return lines
	}
	return slices.Concat(lines, []string{"", e.Heading("Result")}, widget.WrapLines(prettyJSON(r.Result), e.Width))
}
