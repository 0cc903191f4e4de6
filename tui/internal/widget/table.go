package widget

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
)

// Column is one column of a table. Its width follows its texts, and it is hidden while every row
// has "" or "-" in it.
type Column struct {
	Title      string
	AlignRight bool
	IsName     bool // holds names: long ones are shortened so that they stay distinct
	IsText     bool // holds free text, which takes the cells that names leave
	IsActor    bool // holds actors: long ones keep their verified name
	KeepEnd    bool // truncate on the left, because values differ at the end
	Drop       int  // the highest Drop is hidden first in a narrow window; 0 shrinks instead
	Min        int  // replaces the width that it asks for before other columns are dropped
}

// Row is one row of a table. The selection refers to its ID, not its position.
type Row struct {
	ID     string
	Cells  []string // the table sanitises them
	Alarm  bool     // adds the alarm style and a "!" prefix; a cell should give the reason
	Faint  bool
	Marked bool // adds a "*" prefix
}

// Table is a list of rows whose selection follows the selected row when rows move. If that
// row is removed, the row now at its position is selected.
type Table struct {
	Theme    *Theme
	Columns  []Column
	Rows     []Row
	Selected string // ID of the selected row
	Top      int    // index of the first visible row
	HasMore  bool   // more rows exist; the footer shows a "+"
	NoFooter bool   // omit the line that counts the rows
	Preview  bool   // wrap the selected row's last cell below the table, if it is cut
}

const (
	tableGap  = 2 // cells between columns
	tableMark = 3 // cells for the selection, mark and alarm prefixes
)

// WithRows replaces the rows and keeps the same ID selected, if it still exists.
func (t Table) WithRows(rows []Row) Table {
	at := t.SelectedIndex()
	t.Rows = rows
	if t.SelectedIndex() < 0 {
		t.Selected = ""
		if len(rows) > 0 {
			t.Selected = rows[max(0, min(at, len(rows)-1))].ID
		}
	}
	return t
}

// SelectedIndex returns the position of the selected row, or -1.
func (t Table) SelectedIndex() int {
	return slices.IndexFunc(t.Rows, func(r Row) bool { return r.ID == t.Selected })
}

// PageRows returns how many rows a table of h lines always shows. Move takes it as its page.
func (t Table) PageRows(h int) int { return max(1, h-t.previewLines(h)-2) }

// Move handles the keys that move the selection. page is the number of visible rows.
func (t Table) Move(msg tea.KeyMsg, page int) (moved Table, handled bool) {
	at, last, page := max(0, t.SelectedIndex()), len(t.Rows)-1, max(1, page)
	switch {
	case key.Matches(msg, KeyUp):
		at--
	case key.Matches(msg, KeyDown):
		at++
	case key.Matches(msg, KeyPageUp):
		at -= page
	case key.Matches(msg, KeyPageDown):
		at += page
	case key.Matches(msg, KeyTop):
		at = 0
	case key.Matches(msg, KeyBottom):
		at = last
	default:
		return t, false
	}
	if last >= 0 {
		at = max(0, min(at, last))
		t.Selected, t.Top = t.Rows[at].ID, KeepVisible(t.Top, at, len(t.Rows), page)
	}
	return t, true
}

// WantsMore reports whether msg moves down while the last row is selected or there are
// no rows. The screen should then load the next page.
func (t Table) WantsMore(msg tea.KeyMsg) bool {
	return key.Matches(msg, KeyDown, KeyPageDown, KeyBottom) && t.SelectedIndex() == len(t.Rows)-1
}

// KeepVisible returns the scroll offset closest to top that shows row at, given n rows of
// which page are visible.
func KeepVisible(top, at, n, page int) int {
	top = min(top, at, n-page)
	return max(0, top, at-page+1)
}

// View draws the table in w columns and h lines. If there are no rows, it displays empty.
func (t Table) View(w, h int, empty string) string {
	columns := t.layout(w)
	cells := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		cells[i] = c.Title
	}
	lines := []string{t.Theme.Heading(TruncateStyled(strings.Repeat(" ", tableMark)+t.drawCells(columns, cells), w))}
	if len(t.Rows) == 0 {
		for _, l := range Wrap(empty, max(1, w-3), h) {
			lines = append(lines, t.Theme.Faint(Truncate("   "+l, w)))
		}
		return Block(lines, w, h)
	}
	top, end, foot := t.visibleRange(h)
	for _, r := range t.Rows[top:end] {
		lines = append(lines, t.drawRow(r, columns, w))
	}
	for foot && len(lines) < h-1-t.previewLines(h) {
		lines = append(lines, "")
	}
	if foot {
		plus := ""
		if t.HasMore {
			plus = "+"
		}
		lines = append(lines, t.Theme.Faint(Truncate(fmt.Sprintf("   %d-%d of %d%s", top+1, end, len(t.Rows), plus), w)))
	}
	if at := t.SelectedIndex(); at >= 0 && t.previewLines(h) > 0 {
		text, last := t.Rows[at].Cells[len(t.Columns)-1], columns[len(columns)-1]
		if last.index < len(t.Columns)-1 || Width(Sanitise(text)) > last.width {
			lines = slices.Concat(lines, make([]string, h-t.previewLines(h)-len(lines)), Wrap(text, w, t.previewLines(h)))
		}
	}
	return Block(lines, w, h)
}

// previewHeight is the height of a table's preview.
const previewHeight = 2

// previewLines returns how many of h lines are reserved for Preview.
func (t Table) previewLines(h int) int {
	if !t.Preview || h < 14 {
		return 0
	}
	return previewHeight
}

// visibleRange returns the range of rows that fit in h lines, and whether a footer is shown.
func (t Table) visibleRange(h int) (top, end int, foot bool) {
	h -= t.previewLines(h)
	page := max(1, h-1)
	overflows := t.HasMore || len(t.Rows) > page
	foot = overflows && !t.NoFooter
	if foot {
		page = max(1, h-2)
	}
	top = KeepVisible(t.Top, max(0, t.SelectedIndex()), len(t.Rows), page)
	return top, min(len(t.Rows), top+page), foot
}

func (t Table) drawRow(r Row, columns []placed, w int) string {
	mark := []byte("   ")
	if r.Marked {
		mark[1] = '*'
	}
	if r.Alarm {
		mark[2] = '!'
	}
	at := " "
	chosen := r.ID == t.Selected
	if chosen {
		at = "▸"
	}
	s := TruncateStyled(at+string(mark[1:])+t.drawCells(columns, r.Cells), w)
	switch {
	case chosen:
		return t.Theme.Selected(s + strings.Repeat(" ", max(0, w-Width(s))))
	case r.Alarm:
		return t.Theme.Alarm(s)
	case r.Faint:
		return t.Theme.Faint(s)
	}
	return s
}

func (t Table) drawCells(columns []placed, cells []string) string {
	var b strings.Builder
	for i, c := range columns {
		if i > 0 {
			b.WriteString(strings.Repeat(" ", tableGap))
		}
		text := ""
		if c.index < len(cells) {
			text = cells[c.index]
		}
		switch {
		case c.AlignRight:
			b.WriteString(FitRight(text, c.width))
		case c.IsName && Width(Sanitise(text)) > c.width:
			b.WriteString(Fit(Shorten(text, t.cellsOf(c.index), c.width), c.width))
		case c.IsActor:
			b.WriteString(Fit(shortenActor(text, c.width), c.width))
		case c.KeepEnd:
			b.WriteString(Fit(truncateLeft(text, c.width), c.width))
		default:
			b.WriteString(Fit(text, c.width))
		}
	}
	return strings.TrimRight(b.String(), " ")
}

// cellsOf returns the texts in a column.
func (t Table) cellsOf(c int) (texts []string) {
	for _, r := range t.Rows {
		if c < len(r.Cells) {
			texts = append(texts, r.Cells[c])
		}
	}
	return texts
}
