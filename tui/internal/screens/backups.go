package screens

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newBackups lists the backups and replaced stores above the drills, and starts backups, drills and restores.
func newBackups() kit.Screen {
	history := &drillHistory{}
	allDrills := opens[backupRow](widget.Bind("drills", keyState.Keys()...), func() kit.Screen { return newDrills(history) })
	return kit.NewList(kit.ListSpec[backupRow]{
		Title: "Backups", Caption: "newest first", Empty: "no backups yet", ID: backupRow.Path, Row: backupCells, Open: newBackup, WrapLast: true,
		Columns: []widget.Column{
			{Title: "AGE", AlignRight: true},
			{Title: "STATUS", Tone: stateTone},
			{Title: "COPIES", Drop: 1},
			{Title: "DRILL", Tone: stateTone, Drop: 2},
			{Title: "BYTES", AlignRight: true, Drop: 3},
			{Title: "ITEMS", AlignRight: true},
			{Title: "HOSTS", AlignRight: true},
			{Title: "FILE", IsFile: true},
			{Title: "PROBLEM", IsText: true, Drop: 4},
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[backupRow] {
			return kit.OnePage(func(ctx context.Context) ([]backupRow, error) {
				list, err := e.Service.Backups(ctx)
				if err != nil {
					return nil, err
				}
				drills, _ := history.load(ctx, e.Service) // the list of drills shows the error
				return withReplacedStores(ctx, e.Service, groupBackups(list, drills)), nil
			})
		},
		Texts: func(r backupRow) []string {
			return kit.Map(r.Copies, func(e backup.Entry) string { return e.Path })
		},
		Summary: runsInProgress, Below: newDrills(history),
		Actions: []kit.Action[backupRow]{
			{Key: widget.Bind("back up", "b"), NoRow: true, Dialog: backupDialog},
			verifyAction(),
			{Key: widget.Bind("drill", "d"), NoRow: true, Dialog: drillDialog},
			restoreAction(),
			undoAction(),
			allDrills,
			{Key: widget.Bind("how to restore", "t"), Rare: true, Run: func(_ kit.Env, r backupRow) kit.Effect { return kit.Effect{Open: newBackup(r)} }},
			{Key: widget.Bind("last drill", "l"), NoRow: true, Rare: true, Run: history.openLast},
			kit.Copy(backupRow.Path),
		},
	}, "")
}

func backupCells(e kit.Env, r backupRow) widget.Row {
	if !r.isBackup() {
		return replacedCells(e, r)
	}
	m := r.Manifest()
	return widget.Row{Alarm: r.IsDamaged(), Faint: !r.IsRestorable() && !r.IsOnAnotherReplica(), Cells: []string{e.Age(m.At), r.status(), strings.Join(r.Places(), "+"), r.drillWord(),
		display.Size(m.Bytes), humanize.Comma(m.Items), humanize.Comma(m.Enrolments), filepath.Base(r.Path()), r.Problem()}}
}

// backupJobs lists the jobs whose progress the backups tab shows.
var backupJobs = []string{admin.JobBackup, admin.JobBackupFile, admin.JobVerify, admin.JobDrill, admin.JobDrillFile}

// runsInProgress describes the runs that the schedule or another operator has started.
func runsInProgress(_ context.Context, e kit.Env) (facts describe.Facts, _ error) {
	for _, j := range e.Status.Jobs {
		if j.Running != nil && j.Running.AskedBy != e.Actor && slices.Contains(backupJobs, j.Name) { // the status line has the operator's own
			facts = append(facts, fact("", RunProgress(e, *j.Running)))
		}
	}
	return facts, nil
}

func backupDialog(e kit.Env, _ []backupRow) kit.Dialog {
	return kit.Dialog{
		Title: "Back up now?",
		Lines: []string{"A verified copy of the store is written to the backup folder. Older backups are then pruned by the retention policy."},
		Apply: func(ctx context.Context, _ admin.Action, _ kit.Form) (kit.Result, error) {
			return startJob(ctx, e, jobs.Request{Job: admin.JobBackup})
		},
	}
}

// verifyAction verifies the first copy of a backup or, if one has failed a check, that one again.
func verifyAction() kit.Action[backupRow] {
	whyNot := func(backupRow) string { return "this is a replaced store, not a backup: only a restore checks it" }
	return kit.Action[backupRow]{Key: widget.Bind("verify", "v"), Applies: backupRow.isBackup, WhyNot: whyNot, Dialog: func(e kit.Env, rows []backupRow) kit.Dialog {
		usual := rows[0].Copies[max(0, slices.IndexFunc(rows[0].Copies, describe.IsDamaged))]
		d, chosen := rows[0].withCopyField(kit.Dialog{
			Title: "Verify this backup?",
			Lines: []string{usual.Path, "", "The whole file is read and checked. Nothing is changed."},
		}, usual)
		d.Apply = func(ctx context.Context, _ admin.Action, f kit.Form) (kit.Result, error) {
			file, err := chosen(f)
			if err != nil {
				return kit.Result{}, err
			}
			return startFileJob(ctx, e, admin.JobVerify, file)
		}
		return d
	}}
}

// newBackup shows a backup's manifest, its copies and how to restore it.
func newBackup(r backupRow) kit.Screen {
	copier := kit.Copy(backupRow.Path)
	if r.IsRestorable() || r.canUndo() {
		copier.Key.SetHelp("y", "copy the command")
		copier.Run = func(e kit.Env, r backupRow) kit.Effect {
			command, _ := howToRestore(e, r.copyForCommand(e))
			return kit.Effect{Copy: command}
		}
	}
	return kit.NewDetail(kit.DetailSpec[backupRow]{Title: filepath.Base(r.Path()), Initial: &r, Lines: backupLines,
		Actions: []kit.Action[backupRow]{verifyAction(), restoreAction(), undoAction(), copier}})
}

// copyForCommand returns the copy that a suggested restore names. Every replica can read the bucket.
func (r backupRow) copyForCommand(e kit.Env) backup.Entry {
	if e.Status.Backend == admin.BackendPostgreSQL {
		return r.preferred(describe.PlaceBucket)
	}
	b := r.preferred(describe.PlaceLocal)
	b.Receipt.Encrypted = r.needsIdentity(e) // so that the command asks for it
	return b
}

func backupLines(e kit.Env, d kit.Detail[backupRow]) []string {
	r, m := d.Value, d.Value.Manifest()
	if !r.isBackup() {
		return replacedLines(e, r)
	}
	m.File, m.Offsite, m.Verified, m.Restore = r.Path(), "", r.IsRestorable() || r.IsOnAnotherReplica(), "" // the other copies and the command follow
	facts := e.Describer().Manifest(m)
	for i, other := range r.Copies[1:] {
		label := "other copy"
		if describe.PlaceOf(other) == describe.PlaceBucket {
			label = "off-site"
		}
		facts = slices.Insert(facts, 1+i, fact(label, other.Path))
	}
	if r.Copies[0].FormerKey {
		facts = slices.DeleteFunc(facts, func(f describe.Fact) bool { return f.Label == "relay key" })
		facts = append(facts, fact("relay key", m.Fingerprint+", from before a rekey; a restore keeps the current key"))
	}
	if r.drill != nil {
		facts = append(facts, alarmIf(!r.drill.Passed, "drilled", e.Ago(r.drill.At)+", "+r.drill.Verdict()))
	}
	problem := alarmIf(true, "problem", r.Problem())
	switch {
	case r.IsDamaged():
		problem.Value = r.status() + ": " + cmp.Or(problem.Value, "it is not verified")
	case r.IsRestorable(), r.IsOnAnotherReplica():
		problem = fact("note", problem.Value)
	default:
		problem.Value = cmp.Or(problem.Value, "it belongs to another relay") + ", so it is never counted or pruned"
	}
	lines := append(e.DrawFacts(factsOf(slices.Insert(facts, 0, problem)...)), "")
	switch {
	case r.IsRestorable():
		return append(lines, restoreSteps(e, r.copyForCommand(e))...)
	case r.IsOnAnotherReplica():
		return append(lines, widget.Wrap("To verify, drill or restore it, use the machine of that replica.", e.Width, 3)...)
	}
	return append(lines, e.Theme.Alarm(widget.Truncate("Do not restore this file. Use a verified backup.", e.Width)))
}
