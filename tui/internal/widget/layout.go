package widget

import "slices"

// The widths that a column asks for before others are dropped, if its texts are that long.
const (
	minName     = 18 // a name that shares the row with other names, or that can be dropped
	minText     = 24 // free text
	minActor    = 12
	minFile     = 13
	maxFixed    = 36 // any other column, so that one odd value cannot take the row
	minNarrowed = 10 // no column is narrowed below this
)

// UsualWidth is the default width of a terminal.
const UsualWidth = 80

// placed is a column that is drawn.
type placed struct {
	Column
	index int // in Table.Columns
	need  int // the width of its longest text
	width int
	gap   int // the blank cells after it
}

// layout returns the columns for a Panel. The widths follow the texts, and names come
// first: it drops optional columns, narrows the others, and last drops columns from the right.
func (t Table) layout(panelWidth int) []placed {
	w := panelWidth - tableBorder
	if panelWidth >= UsualWidth { // the border must cost no name here, so spread takes its cells from the gaps
		w = max(w, UsualWidth)
	}
	columns := t.measure(w)
	spare := func() int {
		rest := w - tableMark + tableGap
		for _, c := range columns {
			rest -= c.width + tableGap
		}
		return rest
	}
	for spare() < 0 && len(columns) > 1 {
		if at := toDrop(columns); at >= 0 {
			columns = slices.Delete(columns, at, at+1)
		} else if at := toNarrow(columns); at >= 0 {
			columns[at].width--
		} else {
			columns = columns[:len(columns)-1]
		}
	}
	widen := func(wants func(placed) bool) {
		for grew := true; grew; {
			grew = false
			for i, c := range columns {
				if c.width < c.need && wants(c) && spare() > 0 {
					columns[i].width, grew = c.width+1, true
				}
			}
		}
	}
	widen(func(c placed) bool { return c.IsName || c.IsFile })
	widen(func(c placed) bool { return c.IsText && c.width < w/2 })
	widen(func(c placed) bool { return !c.IsText })
	widen(func(placed) bool { return true })
	return spread(columns, spare()+panelWidth-tableBorder-w)
}

// spread sets the gaps so that the columns fill the line. spare is the number of cells that are
// left with the usual gaps. If it is negative, those come from texts that are already cut, and
// then from the gaps.
func spread(columns []placed, spare int) []placed {
	if len(columns) == 0 {
		return nil
	}
	for i, c := range slices.Backward(columns) {
		if c.width < c.need && spare < 0 {
			n := max(0, min(-spare, c.width-max(minNarrowed, len(c.Title))))
			columns[i].width, spare = c.width-n, spare+n
		}
	}
	gaps := len(columns)
	if spare < 0 || columns[gaps-1].AlignRight {
		gaps-- // no gap follows the last column
	}
	for i := range gaps {
		share := max(1-tableGap, spare/(gaps-i))
		columns[i].gap, spare = tableGap+share, spare-share
	}
	return columns
}

// measure returns the columns that have a value in some row, each with the width that it asks
// for. In a table without rows, all columns count.
func (t Table) measure(w int) (columns []placed) {
	names := 0
	for i, column := range t.Columns {
		c, hasValue := placed{Column: column, index: i, need: len(column.Title)}, len(t.Rows) == 0 || i == 0
		for _, text := range t.cellsOf(i) {
			c.need = max(c.need, Width(Truncate(text, w)))
			hasValue = hasValue || text != "" && text != "-"
		}
		if hasValue {
			columns = append(columns, c)
			if c.isMainName() {
				names++
			}
		}
	}
	for i, c := range columns {
		limit := maxFixed
		switch {
		case c.Min > 0:
			limit = c.Min
		case c.isMainName():
			limit = max(minName, w*11/20/names)
		case c.IsName:
			limit = minName
		case c.IsText:
			limit = max(minText, w/4)
		case c.IsActor:
			limit = minActor
		case c.IsFile:
			limit = minFile
		}
		columns[i].width = min(c.need, max(limit, len(c.Title)))
	}
	return columns
}

func (c placed) isMainName() bool { return c.IsName && c.Drop == 0 && c.Min == 0 }

// toDrop returns the position of the column with the highest Drop, or -1 if none can be dropped.
func toDrop(columns []placed) int {
	at := -1
	for i, c := range columns {
		if c.Drop > 0 && (at < 0 || c.Drop >= columns[at].Drop) {
			at = i
		}
	}
	return at
}

// toNarrow returns the position of the widest column that can lose a cell, or -1. A column with
// a fixed text, such as a fingerprint, comes last.
func toNarrow(columns []placed) int {
	for _, fixed := range []bool{false, true} {
		at := -1
		for i, c := range columns {
			isFixed := !c.IsName && !c.IsText && !c.IsActor && !c.IsFile
			canShrink := !c.AlignRight && isFixed == fixed && c.width > max(minNarrowed, len(c.Title))
			if canShrink && (at < 0 || c.width > columns[at].width) {
				at = i
			}
		}
		if at >= 0 {
			return at
		}
	}
	return -1
}
