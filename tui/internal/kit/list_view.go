package kit

import (
	"slices"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// The sizes from which a list shares its window. Beside a preview, the list keeps
// widget.UsualWidth, so that it cuts no more names than in a usual window.
const (
	minPreviewWidth = 50
	minStackWidth   = 100 // with minStackHeight, for a preview under the list
	minStackHeight  = 30
	minBelowHeight  = 15 // for ListSpec.Below
)

// listAreas is the division of a list's window. An area without height is not drawn.
type listAreas struct {
	rows, preview, below Env
	sideBySide           bool // the preview is beside the rows, not under them
}

// areas divides the window. A list with free text keeps the full width if the window is high enough.
func (m List[T]) areas(e Env) (a listAreas) {
	w, h, other := e.Width, e.Height, e.forCompanion()
	if m.below.screen != nil && e.Role != Companion && h >= minBelowHeight {
		a.below = other.Sized(w, h/3)
		h -= a.below.Height
	}
	a.rows = e.Sized(w, h)
	if e.Role != Interactive || m.opener() == nil || len(m.list.rows) == 0 {
		return a
	}
	canStack := w >= minStackWidth && h >= minStackHeight
	hasText := slices.ContainsFunc(m.spec.Columns, func(c widget.Column) bool { return c.IsText })
	switch {
	case w >= widget.UsualWidth+minPreviewWidth && !(hasText && canStack):
		listWidth := max(widget.UsualWidth, w*3/5)
		a.rows, a.preview, a.sideBySide = e.Sized(listWidth, h), other.Sized(w-listWidth, h), true
	case canStack:
		a.rows, a.preview = e.Sized(w, h-h*2/5), other.Sized(w, h*2/5)
	}
	return a
}

func (m List[T]) View(e Env) string {
	m.list = m.list.toDraw()
	a := m.areas(e)
	lines := m.drawRows(a)
	switch {
	case a.sideBySide:
		lines = widget.Beside(lines, m.drawPreview(a.preview))
	case a.preview.Height > 0:
		lines = append(lines, m.drawPreview(a.preview)...)
	}
	if a.below.Height > 0 {
		if e.Role == Snapshot { // no frame names it
			lines = append(lines, "", m.below.screen.Title())
		}
		lines = append(lines, m.below.draw(a.below)...)
	}
	return widget.Block(lines, e.Width, min(len(lines), e.Height))
}

// maxSummaryLines limits the lines of one value in a summary. It fits a command with a long URL.
const maxSummaryLines = 4

// headLines returns the summary and the line on which the filter is edited.
func (m List[T]) headLines(e Env) (lines []string) {
	w := e.Inside().Width
	for _, f := range m.summary {
		for _, l := range widget.Wrap(f.Value, w, maxSummaryLines) {
			lines = append(lines, e.Paint(f.Severity, l))
		}
	}
	return append(lines, NonEmpty(m.list.filter.inputLine(e.Theme, w))...)
}

// sized adapts a table to the areas, and returns its height. A preview replaces the wrapped cell.
func (m List[T]) sized(t widget.Table, a listAreas) (_ widget.Table, height int) {
	t.WrapLast = t.WrapLast && a.rows.Role == Interactive && a.preview.Height == 0
	return t, a.rows.Inside().Height - len(m.headLines(a.rows))
}

// pageRows returns how many rows the list shows.
func (m List[T]) pageRows(e Env) int {
	t, height := m.sized(m.list.table, m.areas(e))
	return t.PageRows(height)
}

// drawRows draws the table in its frame.
func (m List[T]) drawRows(a listAreas) []string {
	e := a.rows
	t, height := m.sized(m.list.formatted(e, m.spec.Row), a)
	count, filter := "", m.list.filter.label()
	if m.list.loaded {
		count = " (" + t.Count() + ")"
	}
	const minTitle, borderCells = 4, 9 // a long title gives way to the filter
	panel := e.Panel(widget.Truncate(m.spec.Title, max(minTitle, e.Width-borderCells-len(count)-widget.Width(widget.Sanitise(filter)))) + count)
	panel.Highlight, panel.Caption = filter, m.spec.Caption
	if m.list.filter.open {
		panel.Caption = m.spec.Grammar.hint()
	}
	panel.Note, panel.Position = m.list.note(), t.Position(height)
	table := t.Lines(e.Width, height, m.list.emptyText(m.list.filter.emptyText(m.spec.Empty)))
	return panel.Draw(slices.Concat(panel.Padded(m.headLines(e)), table), e.Width, e.Height)
}
