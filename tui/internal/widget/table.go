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
	IsFile     bool // holds file names: they are shortened before other columns are dropped, and stay distinct
	Drop       int  // the highest Drop is hidden first in a narrow window; 0 shrinks instead
	Min        int  // replaces the width that it asks for before other columns are dropped

	Tone    func(text string) Tone   // colours the cells of ordinary rows; may be nil
	Abridge func(text string) string // returns a shorter form of a text that does not fit; may be nil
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
	HasMore  bool   // more rows exist, so the count has a "+"
	WrapLast bool   // wrap the selected row's last cell below the table, if it is cut
}

const (
	tableGap    = 2 // cells between columns
	tableMark   = 3 // cells for the selection, mark and alarm prefixes
	tableBorder = 3 // cells for the sides of the Panel, and a margin on the right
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
func (t Table) PageRows(h int) int { return max(1, h-t.wrappedLines(h)-1) }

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

// Lines draws the table in at most h lines, for a Panel of w cells. If there are no rows, it
// displays empty.
func (t Table) Lines(w, h int, empty string) []string {
	indent := strings.Repeat(" ", tableMark)
	if len(t.Rows) == 0 {
		var lines []string
		for _, l := range Wrap(empty, max(1, w-tableMark-tableBorder), h) {
			lines = append(lines, indent+t.Theme.Faint(l))
		}
		if len(lines) < h {
			lines = slices.Insert(lines, 0, "")
		}
		return lines
	}
	columns := t.layout(w)
	titles := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		titles[i] = c.Title
	}
	lines := []string{indent + t.Theme.Strong(t.drawCells(nil, columns, titles))}
	top, end := t.visibleRange(h)
	for _, r := range t.Rows[top:end] {
		lines = append(lines, t.drawRow(r, columns, w-2))
	}
	if at := t.SelectedIndex(); at >= 0 && t.wrappedLines(h) > 0 {
		text, last := t.Rows[at].Cells[len(t.Columns)-1], columns[len(columns)-1]
		isCut := last.index < len(t.Columns)-1 || Width(Sanitise(text)) > last.width
		if isCut && text != "" {
			lines = append(lines, make([]string, h-t.wrappedLines(h)-len(lines))...)
			for _, l := range Wrap(text, w-PanelCells, t.wrappedLines(h)) {
				lines = append(lines, " "+t.Theme.Chart(l))
			}
		}
	}
	return lines
}

// Count returns the number of rows, with a "+" if more exist.
func (t Table) Count() string {
	if t.HasMore {
		return fmt.Sprint(len(t.Rows)) + "+"
	}
	return fmt.Sprint(len(t.Rows))
}

// Position says which rows a table of h lines shows, or returns "" if it shows all.
func (t Table) Position(h int) string {
	top, end := t.visibleRange(h)
	showsAll := end-top == len(t.Rows) && !t.HasMore
	if showsAll || len(t.Rows) == 0 {
		return ""
	}
	return fmt.Sprintf("%d-%d of %s", top+1, end, t.Count())
}

// wrappedLines returns how many of h lines are reserved for WrapLast.
func (t Table) wrappedLines(h int) int {
	const lines, minHeight = 2, 8
	if !t.WrapLast || h < minHeight {
		return 0
	}
	return lines
}

// visibleRange returns the range of rows that fit in h lines.
func (t Table) visibleRange(h int) (top, end int) {
	page := t.PageRows(h)
	top = KeepVisible(t.Top, max(0, t.SelectedIndex()), len(t.Rows), page)
	return top, min(len(t.Rows), top+page)
}

func (t Table) drawRow(r Row, columns []placed, w int) string {
	mark := []byte("   ")
	if r.Marked {
		mark[1] = '*'
	}
	if r.Alarm {
		mark[2] = '!'
	}
	at, tone := " ", Plain
	switch {
	case r.ID == t.Selected:
		at, tone = "▸", Selected
	case r.Alarm:
		tone = Alarm
	case r.Faint:
		tone = Faint
	}
	cellTheme := t.Theme
	if tone != Plain {
		cellTheme = nil
	}
	return t.Theme.Paint(tone, FitStyled(at+string(mark[1:])+t.drawCells(cellTheme, columns, r.Cells), w))
}

// drawCells draws a row's texts. With a theme, it applies the tones of the columns.
func (t Table) drawCells(theme *Theme, columns []placed, cells []string) string {
	var b strings.Builder
	for _, c := range columns {
		text := ""
		if c.index < len(cells) {
			text = cells[c.index]
		}
		cell := t.fitCell(c, text)
		if c.Tone != nil {
			cell = theme.Paint(c.Tone(text), cell)
		}
		b.WriteString(cell + strings.Repeat(" ", c.gap))
	}
	return strings.TrimRight(b.String(), " ")
}

func (t Table) fitCell(c placed, text string) string {
	switch {
	case c.AlignRight:
		return FitRight(text, c.width)
	case c.IsName && Width(Sanitise(text)) > c.width:
		text = Shorten(text, t.cellsOf(c.index), c.width)
	case c.IsActor:
		text = shortenActor(text, c.width)
	case c.IsFile && Width(Sanitise(text)) > c.width:
		text = shortenFile(text, t.cellsOf(c.index), c.width)
	case c.Abridge != nil && Width(Sanitise(text)) > c.width:
		text = c.Abridge(text)
	}
	return Fit(text, c.width)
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
