package tui

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// checklist is the result of a drill or a verification.
type checklist struct {
	good    bool
	verdict string
	facts   func(now time.Time) []fact
	checks  []backup.Check
}

func newChecklist(p pane, title string, c checklist) screen {
	return newDetailScreen(p, detailSpec[checklist]{title: title, initial: &c, lines: checklistLines,
		footer: func(detailScreen[checklist]) []key.Binding {
			return []key.Binding{keys.Back, keys.Up, keys.Down, keys.PageUp, keys.PageDown}
		},
	})
}

// drillList is the receipt of a drill.
func drillList(p pane, r drill.Receipt) screen {
	served := drill.Span(r.RTO) + "; the drill took " + drill.Span(r.Took)
	if r.Source == drill.FromOffsiteHash {
		served = "not measured"
	}
	return newChecklist(p, "drill", checklist{good: r.Passed, verdict: "drill " + r.Verdict(), checks: r.Checks, facts: func(now time.Time) []fact {
		return []fact{
			{label: "backup", text: r.File},
			{label: "taken", text: when(now, r.TakenAt)},
			{label: "drill ran", text: when(now, r.At) + ", from " + r.Source},
			{label: "age (RPO)", text: drill.Span(r.RPO)},
			{label: "restore (RTO)", text: served},
			{label: "contents", text: counted(r.Items, "item")},
		}
	}})
}

// verifyList is what a verification found.
func verifyList(p pane, r backup.Report) screen {
	verdict := fmt.Sprintf("%s: %d checks", r.Verdict(), len(r.Checks))
	return newChecklist(p, "verify "+filepath.Base(r.File), checklist{good: r.Good, verdict: verdict, checks: r.Checks, facts: func(time.Time) []fact {
		return []fact{
			{label: "file", text: r.File},
			{label: "size", text: size(r.Bytes)},
			{label: "sha256", text: r.SHA256},
			{label: "contents", text: counted(r.Totals.Items, "item") + ", " + counted(r.Totals.Enrolments, "live host")},
		}
	}})
}

// checkName is how many cells the names of checks take at most.
const checkName = 24

func checklistLines(m detailScreen[checklist], w, _ int) []string {
	verdict := m.look.alarm(cut("✗ "+m.value.verdict, w))
	if m.value.good {
		verdict = m.look.good(cut("✓ "+m.value.verdict, w))
	}
	lines := append([]string{verdict, ""}, facts(m.look, m.value.facts(m.now), w)...)
	lines = append(lines, "")
	name := 0
	for _, c := range m.value.checks {
		name = min(checkName, max(name, width(clean(c.Name))))
	}
	for _, c := range m.value.checks {
		word := m.look.good("ok  ")
		if !c.OK {
			word = m.look.alarm("FAIL")
		}
		lines = append(lines, hangingIndent("  "+word+"  "+fit(c.Name, name)+"  ", wrap(c.Text, max(1, w-name-10), 3))...)
	}
	return lines
}
