package screens

import (
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// checklist is the result of a drill or a verification.
type checklist struct {
	good    bool
	verdict string
	facts   func(describe.Describer) describe.Facts
	checks  []backup.Check
}

func newChecklist(title string, c checklist) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[checklist]{Title: title, Initial: &c, Lines: checklistLines})
}

// newDrillChecklist returns a screen that displays a drill's report.
func newDrillChecklist(r drill.Receipt) kit.Screen {
	served := drill.FormatSeconds(r.RTO) + "; the drill took " + drill.FormatSeconds(r.Took)
	if r.Source == drill.FromOffsiteHash {
		served = "not measured"
	}
	loss := drill.FormatSeconds(r.RPO) + ", the age of the backup"
	if r.MailCovered {
		loss = "at most " + drill.FormatSeconds(r.RPO) + " of waiting mail; the bucket has the rest"
	}
	return newChecklist("drill", checklist{good: r.Passed, verdict: "drill " + r.Verdict(), checks: r.Checks, facts: func(d describe.Describer) describe.Facts {
		return describe.Facts{
			fact("backup", r.File),
			fact("taken", d.Time(r.TakenAt)),
			fact("drill ran", d.Time(r.At)+", from "+r.Source),
			fact("loss (RPO)", loss),
			fact("restore (RTO)", served),
			fact("contents", display.Plural(r.Items, "item")),
		}
	}})
}

// newVerifyChecklist returns a screen that displays the results of verifying a backup.
func newVerifyChecklist(r backup.Report) kit.Screen {
	verdict := r.Verdict() + ": " + display.Plural(len(r.Checks), "check")
	return newChecklist("verify "+filepath.Base(r.File), checklist{good: r.Good, verdict: verdict, checks: r.Checks, facts: func(describe.Describer) describe.Facts {
		return describe.Facts{
			fact("file", r.File),
			fact("size", display.Size(r.Bytes)),
			fact("sha256", r.SHA256),
			fact("contents", display.Plural(r.Totals.Items, "item")+", "+display.Plural(r.Totals.Enrolments, "live host")),
		}
	}})
}

const maxCheckNameWidth = 24

func checklistLines(e kit.Env, d kit.Detail[checklist]) []string {
	w := e.Width
	verdict := e.Theme.Alarm(widget.Truncate("✗ "+d.Value.verdict, w))
	if d.Value.good {
		verdict = e.Theme.Good(widget.Truncate("✓ "+d.Value.verdict, w))
	}
	lines := append([]string{verdict, ""}, e.DrawFacts(d.Value.facts(e.Describer()))...)
	lines = append(lines, "")
	name := 0
	for _, c := range d.Value.checks {
		name = min(maxCheckNameWidth, max(name, widget.Width(widget.Sanitise(c.Name))))
	}
	for _, c := range d.Value.checks {
		word := e.Theme.Good("ok  ")
		if !c.OK {
			word = e.Theme.Alarm("FAIL")
		}
		lines = append(lines, widget.HangingIndent("  "+word+"  "+widget.Fit(c.Name, name)+"  ", widget.Wrap(c.Text, max(1, w-name-10), 3))...)
	}
	return lines
}
