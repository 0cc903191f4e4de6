package tui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
)

// column is one column of a table.
type column struct {
	title string
	width int  // in cells; 0 takes what is left, of one column only
	right bool // aligned to the right
	name  bool // holds names: long ones are shortened so that they stay distinct
	tail  bool // cut at its beginning: its end tells it from others
	drop  int  // in a narrow window the highest drop goes first; 0 is narrowed instead
}

// tableRow is one row. Its id, never its place, is what a selection means.
type tableRow struct {
	id     string
	cells  []string // cleaned by the table
	alarm  bool     // drawn as an alarm, with a ! before it; the cells say why, too
	faint  bool
	marked bool // with a * before it
}

// table is a list with a selection that follows its row when rows move. When the
// selected row is gone the one that took its place is selected.
type table struct {
	look     *look
	columns  []column
	rows     []tableRow
	selected string // id
	top      int    // first row shown
	more     bool   // there are more rows than these: the last line says so
	flex     int    // the least cells of the column that takes what is left; 0 means minFlex
	plain    bool   // nothing is selected: it is only looked at
}

const (
	tableGap  = 2  // cells between columns
	tableMark = 3  // cells before the first: what is selected, marked, alarming
	minName   = 18 // the same for a column of names
	minFlex   = 8  // cells of the column that takes what is left, before others go
)

// setRows replaces the rows and keeps the selection on its id.
func (t table) setRows(rows []tableRow) table {
	at := t.index()
	t.rows = rows
	if t.index() < 0 {
		t.selected = ""
		if len(rows) > 0 {
			t.selected = rows[max(0, min(at, len(rows)-1))].id
		}
	}
	return t
}

// index returns the position of the selected row, or -1.
func (t table) index() int {
	return slices.IndexFunc(t.rows, func(r tableRow) bool { return r.id == t.selected })
}

// tableRows is how many rows a table of h lines surely shows: the page of move.
func tableRows(h int) int { return max(1, h-2) }

// move handles the keys that move the selection. page is the number of visible rows.
func (t table) move(msg tea.KeyMsg, page int) (moved table, handled bool) {
	at, last, page := max(0, t.index()), len(t.rows)-1, max(1, page)
	switch {
	case key.Matches(msg, keys.Up):
		at--
	case key.Matches(msg, keys.Down):
		at++
	case key.Matches(msg, keys.PageUp):
		at -= page
	case key.Matches(msg, keys.PageDown):
		at += page
	case key.Matches(msg, keys.Top):
		at = 0
	case key.Matches(msg, keys.Bottom):
		at = last
	default:
		return t, false
	}
	if last >= 0 {
		at = max(0, min(at, last))
		t.selected, t.top = t.rows[at].id, window(t.top, at, len(t.rows), page)
	}
	return t, true
}

// wantsMore reports whether msg moves down while the last row is selected or there are
// no rows. The screen should then load the next page.
func (t table) wantsMore(msg tea.KeyMsg) bool {
	return key.Matches(msg, keys.Down, keys.PageDown, keys.Bottom) && t.index() == len(t.rows)-1
}

// window is the first of n rows that are shown, page of them, so that at is among
// them: as near to top as may be.
func window(top, at, n, page int) int {
	top = min(top, at, n-page)
	return max(0, top, at-page+1)
}

// view draws heading and rows into w columns and h lines; empty is said where
// there is no row.
func (t table) view(w, h int, empty string) string {
	columns, widths := t.layout(w)
	cells := make([]string, len(t.columns))
	for i, c := range t.columns {
		cells[i] = c.title
	}
	lines := []string{t.look.heading(cutDrawn(strings.Repeat(" ", tableMark)+t.line(columns, widths, cells), w))}
	if len(t.rows) == 0 {
		return block(append(lines, t.look.faint(cut("   "+empty, w))), w, h)
	}
	top, end, foot := t.seen(h)
	for _, r := range t.rows[top:end] {
		lines = append(lines, t.row(r, columns, widths, w))
	}
	for foot && len(lines) < h-1 {
		lines = append(lines, "")
	}
	if foot {
		plus := ""
		if t.more {
			plus = "+"
		}
		lines = append(lines, t.look.faint(cut(fmt.Sprintf("   %d-%d of %d%s", top+1, end, len(t.rows), plus), w)))
	}
	return block(lines, w, h)
}

// seen is which rows a view of h lines shows, and whether a last line says so.
func (t table) seen(h int) (top, end int, foot bool) {
	page := max(1, h-1)
	if foot = (t.more || len(t.rows) > page) && !t.plain; foot {
		page = max(1, h-2)
	}
	top = window(t.top, max(0, t.index()), len(t.rows), page)
	return top, min(len(t.rows), top+page), foot
}

func (t table) row(r tableRow, columns, widths []int, w int) string {
	mark := []byte("   ")
	if r.marked {
		mark[1] = '*'
	}
	if r.alarm {
		mark[2] = '!'
	}
	at := " "
	chosen := r.id == t.selected && !t.plain
	if chosen {
		at = "▸"
	}
	s := cutDrawn(at+string(mark[1:])+t.line(columns, widths, r.cells), w)
	switch {
	case chosen:
		return t.look.selected(s)
	case r.alarm:
		return t.look.alarm(s)
	case r.faint:
		return t.look.faint(s)
	}
	return s
}

func (t table) line(columns, widths []int, cells []string) string {
	var b strings.Builder
	for i, c := range columns {
		if i > 0 {
			b.WriteString(strings.Repeat(" ", tableGap))
		}
		text := ""
		if c < len(cells) {
			text = cells[c]
		}
		switch {
		case t.columns[c].right:
			b.WriteString(fitRight(text, widths[i]))
		case t.columns[c].name && width(clean(text)) > widths[i]:
			b.WriteString(fit(shorten(text, t.cellsOf(c), widths[i]), widths[i]))
		case t.columns[c].tail:
			b.WriteString(fit(tail(text, widths[i]), widths[i]))
		default:
			b.WriteString(fit(text, widths[i]))
		}
	}
	return b.String()
}

// cellsOf returns the texts in a column.
func (t table) cellsOf(c int) (texts []string) {
	for _, r := range t.rows {
		if c < len(r.cells) {
			texts = append(texts, r.cells[c])
		}
	}
	return texts
}

// layout returns the columns that fit into w cells, and their widths. It first drops
// optional columns, then narrows the text columns, and last drops columns from the right.
func (t table) layout(w int) (columns, widths []int) {
	want := make([]int, len(t.columns))
	for i, c := range t.columns {
		columns, want[i] = append(columns, i), c.width
		if c.width == 0 && c.name {
			want[i] = cmp.Or(t.flex, minName)
		} else if c.width == 0 {
			want[i] = cmp.Or(t.flex, minFlex)
		}
	}
	spare := func() int {
		rest := w - tableMark + tableGap
		for _, c := range columns {
			rest -= want[c] + tableGap
		}
		return rest
	}
	for spare() < 0 && len(columns) > 1 {
		if fewer, ok := t.without(columns); ok {
			columns = fewer
		} else if c := t.toNarrow(columns, want); c >= 0 {
			want[c]--
		} else {
			columns = columns[:len(columns)-1]
		}
	}
	for _, c := range columns {
		widths = append(widths, want[c])
		if t.columns[c].width == 0 {
			widths[len(widths)-1] = max(1, want[c]+spare())
		}
	}
	return columns, widths
}

// minNarrowed is the width down to which a text column is narrowed.
const minNarrowed = 10

// toNarrow returns the widest text column that can lose a cell, or -1. Names come last.
func (t table) toNarrow(columns, widths []int) int {
	for _, names := range []bool{false, true} {
		list := slices.DeleteFunc(slices.Clone(columns), func(c int) bool {
			return t.columns[c].right || t.columns[c].name != names || widths[c] <= max(minNarrowed, len(t.columns[c].title))
		})
		if len(list) > 0 {
			return slices.MaxFunc(list, func(a, b int) int { return widths[a] - widths[b] })
		}
	}
	return -1
}

// without leaves the column out that goes first.
func (t table) without(columns []int) (rest []int, ok bool) {
	first := -1
	for i, c := range columns {
		if d := t.columns[c].drop; d > 0 && (first < 0 || d >= t.columns[columns[first]].drop) {
			first = i
		}
	}
	if first < 0 {
		return columns, false
	}
	return slices.Delete(slices.Clone(columns), first, first+1), true
}
