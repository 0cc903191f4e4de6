package screens

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newBackups lists backups and their verification state, and starts backups and drills. For a
// real restore it only shows the command, because the relay must be stopped first.
func newBackups() kit.Screen {
	return kit.NewList(kit.ListSpec[backup.Entry]{
		Title: "Backups", Caption: "local and off-site, newest first", Empty: "no backups yet", ID: backupID, Open: newBackup, Preview: true,
		Columns: []widget.Column{
			{Title: "TAKEN", AlignRight: true},
			{Title: "STATUS"},
			{Title: "BYTES", AlignRight: true},
			{Title: "ITEMS", AlignRight: true, Drop: 1},
			{Title: "HOSTS", AlignRight: true, Drop: 2},
			{Title: "FILE", KeepEnd: true},
			{Title: "PROBLEM", IsText: true, Drop: 3},
		},
		Row: func(e kit.Env, b backup.Entry) widget.Row {
			r := b.Receipt
			return widget.Row{Alarm: !b.Verified && b.Ours, Faint: !b.Ours,
				Cells: []string{e.Ago(r.At), backupStatusWord(b), display.Size(r.Bytes), display.Count(r.Items), display.Count(r.Enrolments), filepath.Base(b.Path), b.Problem}}
		},
		Fetch:   func(e kit.Env, _ kit.Query) kit.Fetch[backup.Entry] { return kit.OnePage(e.Service.Backups) },
		Summary: backupSummary,
		Actions: []kit.Action[backup.Entry]{
			{Key: widget.Bind("back up now", "b"), NoRow: true, Dialog: backupDialog},
			verifyAction(),
			{Key: widget.Bind("drill", "d"), NoRow: true, Dialog: drillDialog},
			{Key: widget.Bind("how to restore", "t"), Rare: true, Run: func(_ kit.Env, b backup.Entry) kit.Effect { return kit.Effect{Open: newBackup(b)} }},
			{Key: widget.Bind("last drill", "l"), NoRow: true, Rare: true, Run: openLastDrill},
			kit.Copy(backupID),
		},
	}, "")
}

func backupID(b backup.Entry) string { return b.Path }

func backupStatusWord(b backup.Entry) string {
	switch {
	case !b.Ours:
		return "foreign"
	case b.Verified && offsite.IsURL(b.Path):
		return "off-site"
	case b.Verified:
		return "verified"
	}
	return "INVALID"
}

// backupJobs lists the jobs whose progress the summary shows.
var backupJobs = []string{admin.JobBackup, admin.JobBackupFile, admin.JobVerify, admin.JobDrill, admin.JobDrillFile}

// backupSummary describes the last drill, and any run in progress.
func backupSummary(ctx context.Context, e kit.Env) (describe.Facts, error) {
	d, err := lastDrill(ctx, e)
	last := describe.Fact{Value: "no drill yet: restores are untested", Severity: admin.SeverityWarning}
	switch {
	case d == nil:
	case !d.Passed:
		last = alarmIf(true, "", "LAST DRILL "+e.Ago(d.At)+" "+d.Verdict())
	case d.Source == drill.FromOffsiteHash:
		last.Value = "last drill " + e.Ago(d.At) + " checked only the off-site hash: no age identity is set"
	default:
		last = fact("", fmt.Sprintf("last drill passed %s: %s, restored in %s", e.Ago(d.At), display.Plural(len(d.Checks), "check"), drill.FormatSeconds(d.RTO)))
	}
	facts := describe.Facts{last}
	for _, j := range e.Status.Jobs {
		if j.Running != nil && j.Running.AskedBy != e.Actor && slices.Contains(backupJobs, j.Name) { // the status line has the operator's own
			facts = append(facts, fact("", RunProgress(e, *j.Running)))
		}
	}
	return facts, err
}

// lastDrill returns the latest drill in the relay log, or nil.
func lastDrill(ctx context.Context, e kit.Env) (*drill.Receipt, error) {
	last, err := e.Service.Log(ctx, admin.LogFilter{Op: "drill", Limit: 1})
	if len(last) == 0 {
		return nil, err
	}
	return parseDrill(last[0].Receipt), err
}

// parseDrill decodes a drill's report. It returns nil if b is not one.
func parseDrill(b []byte) *drill.Receipt {
	var r drill.Receipt
	if json.Unmarshal(b, &r) != nil || len(r.Checks) == 0 {
		return nil
	}
	return &r
}

func openLastDrill(e kit.Env, _ backup.Entry) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		d, err := lastDrill(ctx, e)
		if d == nil {
			return kit.Effect{Hint: "no drill has run yet"}, err
		}
		return kit.Effect{Open: newDrillChecklist(*d)}, err
	})
}

func backupDialog(e kit.Env, _ []backup.Entry) kit.Dialog {
	return kit.Dialog{
		Title: "Back up now?",
		Lines: []string{"A verified copy of the store is written to the backup folder. Older backups are then pruned by the retention policy."},
		Apply: func(ctx context.Context, _ admin.Action, _ kit.Form) (kit.Result, error) {
			return startJob(ctx, e, jobs.Request{Job: admin.JobBackup})
		},
	}
}

func verifyAction() kit.Action[backup.Entry] {
	return kit.Action[backup.Entry]{Key: widget.Bind("verify", "v"), Dialog: func(e kit.Env, rows []backup.Entry) kit.Dialog {
		return kit.Dialog{
			Title: "Verify this backup?",
			Lines: []string{rows[0].Path, "", "The whole file is read and checked. Nothing is changed."},
			Apply: func(ctx context.Context, _ admin.Action, _ kit.Form) (kit.Result, error) {
				return startFileJob(ctx, e, admin.JobVerify, rows[0].Path)
			},
		}
	}}
}

// drillDialog confirms a drill of the selected backup. If that is the one which a scheduled
// drill would choose, it runs the scheduled job, so that the drill counts as one.
func drillDialog(e kit.Env, selected []backup.Entry) kit.Dialog {
	file := cmp.Or(kit.Map(selected, backupID)...)
	return kit.Dialog{
		Title: "Run a drill (a trial restore)?",
		Lines: []string{cmp.Or(file, "the newest verified backup"), "", "The backup is restored into a temporary folder, served on loopback and checked. The live store is not changed."},
		Apply: func(ctx context.Context, _ admin.Action, _ kit.Form) (kit.Result, error) {
			list, err := e.Service.Backups(ctx)
			switch {
			case err != nil:
				return kit.Result{}, err
			case file == "" || file == defaultDrillFile(list):
				return startJob(ctx, e, jobs.Request{Job: admin.JobDrill})
			}
			return startFileJob(ctx, e, admin.JobDrillFile, file)
		},
	}
}

// defaultDrillFile returns the newest verified backup: the off-site copy, if there is one.
func defaultDrillFile(list []backup.Entry) (file string) {
	for _, b := range list {
		isFirstInBucket := offsite.IsURL(b.Path) && !offsite.IsURL(file)
		if b.Verified && (file == "" || isFirstInBucket) {
			file = b.Path
		}
	}
	return file
}

// newBackup shows a backup's manifest and the command that restores it.
func newBackup(b backup.Entry) kit.Screen {
	copier := kit.Copy(backupID)
	if restorable(b) {
		copier.Key.SetHelp("y", "copy the command")
		copier.Run = func(e kit.Env, b backup.Entry) kit.Effect { return kit.Effect{Copy: restoreCommand(e, b)} }
	}
	return kit.NewDetail(kit.DetailSpec[backup.Entry]{Title: filepath.Base(b.Path), Initial: &b, Lines: backupLines, Actions: []kit.Action[backup.Entry]{verifyAction(), copier}})
}

// restorable reports whether b is a verified backup of this relay.
func restorable(b backup.Entry) bool { return b.Verified && b.Ours }

// restoreCommand returns the command that restores b, or "" if there is none.
func restoreCommand(e kit.Env, b backup.Entry) string {
	command, _ := howToRestore(e, b)
	return command
}

// howToRestore is describe.HowToRestore for a listed backup.
func howToRestore(e kit.Env, b backup.Entry) (command, step string) {
	m, selection := b.Receipt, e.ContextFlag
	m.File = b.Path
	if e.StoreDir != "" {
		selection = "--store-dir " + input.ShellQuote(e.StoreDir)
	}
	if e.StoreDir != "" || m.Restore == "" { // for a remote relay, only the manifest knows the store's folder
		m.Restore = backup.RestoreCommand(b.Path, cmp.Or(e.StoreDir, "DIR"), m.Encrypted)
	}
	return describe.HowToRestore(e.Status, m, cmp.Or(selection, "--url "+input.ShellQuote(e.RelayName)))
}

func backupLines(e kit.Env, d kit.Detail[backup.Entry]) []string {
	b, m := d.Value, d.Value.Receipt
	m.File, m.Verified, m.Restore = b.Path, b.Verified, "" // the command follows
	facts := e.Describer().Manifest(m, e.Status.Version)
	if !restorable(b) {
		problem := "INVALID: " + cmp.Or(b.Problem, "it is not verified")
		if !b.Ours {
			problem = "it belongs to another relay, so it is never counted or pruned"
		}
		lines := e.DrawFacts(slices.Insert(facts, 0, alarmIf(true, "problem", problem)))
		return append(lines, "", e.Theme.Alarm(widget.Truncate("Do not restore this file. Use a verified backup.", e.Width)))
	}
	command, step := howToRestore(e, b)
	lines := append(e.DrawFacts(facts), "")
	if command == "" {
		return append(lines, widget.Wrap("To restore, "+step, e.Width, 4)...)
	}
	lines = append(lines, e.Heading("To restore, "+cmp.Or(step, "run this while the relay is running")+":"))
	for _, l := range widget.Wrap(command, max(1, e.Width-4), 20) {
		lines = append(lines, "    "+e.Theme.Strong(l))
	}
	advice := "Senders resend mail that is newer than the backup, and revocations are preserved."
	switch {
	case step == "" && e.StoreDir+e.ContextFlag == "":
		advice = "Add your --token-file. It shows the plan and asks. " + advice
	case step == "":
		advice = "It shows the plan and asks. " + advice
	case e.Status.Setup != nil && e.Status.Setup.Railway: // the command is Railway's
	case e.StoreDir == "":
		advice = "Run it on the relay's machine. Add --dry-run to preview it. Then start the relay. " + advice
	default:
		advice = "Add --dry-run to preview it. Then start the relay. " + advice
	}
	return append(lines, kit.Map(widget.Wrap(advice, e.Width, 4), e.Theme.Faint)...)
}
