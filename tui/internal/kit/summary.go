package kit

import (
	"slices"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// KeyDetails switches between a summary and its details. It is no letter, because a dialog takes text.
var KeyDetails = widget.Bind("details", "ctrl+o")

// DrawSummary draws s in e.Width, below its title if it has one. Unless height is 0, it shortens
// the warnings to fit that many lines.
func (e Env) DrawSummary(s describe.Summary, height int) []string {
	layout := describe.Layout{Width: e.Width, DetailsHint: "press " + KeyDetails.Help().Key,
		Wrap: func(text string, width int) []string { return widget.Wrap(text, width, widget.MaxWrapped) }}
	title := Map(layout.Wrap(s.Title, e.Width), e.Theme.Strong)
	if height > 0 {
		layout.Height = max(1, height-len(title))
	}
	s.Warnings = Map(s.Warnings, func(f describe.Fact) describe.Fact {
		f.Value = e.Suggest(f.Value)
		return f
	})
	rowFacts, warningFacts := s.Lines(layout)
	rows := Map(rowFacts, func(f describe.Fact) string { return e.Theme.Chart(f.Label) + e.Paint(f.Severity, f.Value) })
	warnings := Map(warningFacts, func(f describe.Fact) string { return e.Paint(f.Severity, f.Label+f.Value) })
	if height > 0 && len(rows)+len(warnings) > layout.Height { // a small window shows only the start
		return slices.Concat(title, warnings, rows)
	}
	return slices.Concat(title, rows, warnings)
}

// DrawDetails draws the long form of s. The warnings come first, because it may have to be scrolled.
func (e Env) DrawDetails(s describe.Summary) []string {
	others := slices.DeleteFunc(slices.Clone(s.Details), func(f describe.Fact) bool {
		return slices.ContainsFunc(s.Warnings, func(warning describe.Fact) bool { return warning.Value == f.Value })
	})
	return slices.Concat(e.DrawSummary(describe.Summary{Warnings: s.Warnings}, 0), e.DrawFacts(others))
}
