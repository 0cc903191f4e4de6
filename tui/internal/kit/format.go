package kit

import (
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Ago formats at relative to now, such as "5s ago" or "in 5s". The zero time is "never".
func (e Env) Ago(at time.Time) string {
	switch {
	case at.IsZero():
		return "never"
	case at.After(e.Now.Add(time.Second)):
		return "in " + display.ShortDuration(at.Sub(e.Now))
	}
	return display.ShortDuration(e.Now.Sub(at)) + " ago"
}

// Age formats the time since at. The zero time is "-".
func (e Env) Age(at time.Time) string {
	if at.IsZero() {
		return "-"
	}
	return display.ShortDuration(e.Now.Sub(at))
}

// NonEmpty returns the texts that are not empty.
func NonEmpty(texts ...string) []string {
	return slices.DeleteFunc(slices.Clone(texts), func(s string) bool { return s == "" })
}

// Join joins the texts that are not empty.
func Join(separator string, texts ...string) string {
	return strings.Join(NonEmpty(texts...), separator)
}

// Paint styles sanitised text by the severity of a describe.Fact.
func (e Env) Paint(severity health.Severity, text string) string {
	switch severity {
	case health.Critical:
		return e.Theme.Alarm(text)
	case health.Warning:
		return e.Theme.Warn(text)
	}
	return text
}

const (
	maxLabelWidth = 24 // in cells
	maxValueLines = 20 // fits the longest error or reason in the narrowest window
)

// DrawFacts draws labelled values, and wraps long ones.
func (e Env) DrawFacts(facts describe.Facts) (lines []string) {
	indent := 0
	for _, f := range facts {
		indent = max(indent, min(len(f.Label), maxLabelWidth)+2)
	}
	for _, f := range facts.MapAdvice(e.Suggest) {
		rows := widget.Wrap(f.Value, max(1, e.Width-indent), maxValueLines)
		rows = Map(rows, func(row string) string { return e.Paint(f.Severity, row) })
		lines = append(lines, widget.HangingIndent(e.Theme.Faint(widget.Fit(f.Label, indent)), rows)...)
	}
	return lines
}

// Heading draws the title of a part of a detail view.
func (e Env) Heading(text string) string { return e.Theme.Strong(widget.Truncate(text, e.Width)) }

// NextAfter returns the value that follows v in a cycle.
func NextAfter[V comparable](v V, cycle ...V) V {
	return cycle[(slices.Index(cycle, v)+1)%len(cycle)]
}
