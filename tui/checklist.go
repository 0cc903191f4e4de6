package tui

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// checklist is the result of a drill or a verification.
type checklist struct {
	good    bool
	verdict string
	details func(now time.Time) []detailRow
	checks  []backup.Check
}

func newChecklist(p pane, title string, c checklist) screen {
	return newDetailScreen(p, detailSpec[checklist]{title: title, initial: &c, lines: checklistLines,
		footer: func(detailScreen[checklist]) []key.Binding {
			return []key.Binding{keys.Back, widget.KeyUp, widget.KeyDown, widget.KeyPageUp, widget.KeyPageDown}
		},
	})
}

// newDrillChecklist returns a screen that displays a drill's report.
func newDrillChecklist(p pane, r drill.Receipt) screen {
	served := drill.FormatSeconds(r.RTO) + "; the drill took " + drill.FormatSeconds(r.Took)
	if r.Source == drill.FromOffsiteHash {
		served = "not measured"
	}
	return newChecklist(p, "drill", checklist{good: r.Passed, verdict: "drill " + r.Verdict(), checks: r.Checks, details: func(now time.Time) []detailRow {
		return []detailRow{
			{label: "backup", text: r.File},
			{label: "taken", text: formatTimeAndAge(now, r.TakenAt)},
			{label: "drill ran", text: formatTimeAndAge(now, r.At) + ", from " + r.Source},
			{label: "age (RPO)", text: drill.FormatSeconds(r.RPO)},
			{label: "restore (RTO)", text: served},
			{label: "contents", text: countOf(r.Items, "item")},
		}
	}})
}

// newVerifyChecklist returns a screen that displays the results of verifying a backup.
func newVerifyChecklist(p pane, r backup.Report) screen {
	verdict := fmt.Sprintf("%s: %d checks", r.Verdict(), len(r.Checks))
	return newChecklist(p, "verify "+filepath.Base(r.File), checklist{good: r.Good, verdict: verdict, checks: r.Checks, details: func(time.Time) []detailRow {
		return []detailRow{
			{label: "file", text: r.File},
			{label: "size", text: formatSize(r.Bytes)},
			{label: "sha256", text: r.SHA256},
			{label: "contents", text: countOf(r.Totals.Items, "item") + ", " + countOf(r.Totals.Enrolments, "live host")},
		}
	}})
}

const maxCheckNameWidth = 24

func checklistLines(m detailScreen[checklist], w, _ int) []string {
	verdict := m.theme.Alarm(widget.Truncate("✗ "+m.value.verdict, w))
	if m.value.good {
		verdict = m.theme.Good(widget.Truncate("✓ "+m.value.verdict, w))
	}
	lines := append([]string{verdict, ""}, drawDetailRows(m.theme, m.value.details(m.now), w)...)
	lines = append(lines, "")
	name := 0
	for _, c := range m.value.checks {
		name = min(maxCheckNameWidth, max(name, widget.Width(widget.Sanitise(c.Name))))
	}
	for _, c := range m.value.checks {
		word := m.theme.Good("ok  ")
		if !c.OK {
			word = m.theme.Alarm("FAIL")
		}
		lines = append(lines, widget.HangingIndent("  "+word+"  "+widget.Fit(c.Name, name)+"  ", widget.Wrap(c.Text, max(1, w-name-10), 3))...)
	}
	return lines
}
