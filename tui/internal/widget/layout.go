package widget

import (
	"cmp"
	"math"
	"slices"
)

// layout returns the columns that fit into w cells, and their widths. It first drops
// optional columns, then narrows the text columns, and last drops columns from the right.
func (t Table) layout(w int) (columns, widths []int) {
	want := make([]int, len(t.Columns))
	for i, c := range t.Columns {
		columns, want[i] = append(columns, i), c.Width
		if c.Width == 0 && c.IsName {
			want[i] = cmp.Or(t.MinFlexWidth, minName)
		} else if c.Width == 0 {
			want[i] = cmp.Or(t.MinFlexWidth, minFlex)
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
		if fewer, ok := t.dropColumn(columns); ok {
			columns = fewer
		} else if c := t.toNarrow(columns, want); c >= 0 {
			want[c]--
		} else {
			columns = columns[:len(columns)-1]
		}
	}
	for _, c := range columns {
		widths = append(widths, want[c])
		if t.Columns[c].Width == 0 {
			widths[len(widths)-1] = max(1, want[c]+spare())
		}
	}
	return columns, widths
}

// minNarrowed is the width down to which a text column is narrowed.
const minNarrowed = 10

// toNarrow returns the widest text column that can lose a cell, or -1. Names come last.
func (t Table) toNarrow(columns, widths []int) int {
	for _, names := range []bool{false, true} {
		list := slices.DeleteFunc(slices.Clone(columns), func(c int) bool {
			return t.Columns[c].AlignRight || t.Columns[c].IsName != names || widths[c] <= max(minNarrowed, len(t.Columns[c].Title))
		})
		if len(list) > 0 {
			return slices.MaxFunc(list, func(a, b int) int { return widths[a] - widths[b] })
		}
	}
	return -1
}

// dropColumn removes the column with the highest Drop. ok is false if none can be dropped.
func (t Table) dropColumn(columns []int) (rest []int, ok bool) {
	first, highest := -1, 0
	for i, c := range columns {
		if drop := t.Columns[c].Drop; drop > 0 && drop >= highest {
			first, highest = i, drop
		}
	}
	if first < 0 {
		return columns, false
	}
	return slices.Delete(slices.Clone(columns), first, first+1), true
}

// widenColumns gives the columns whose texts are cut the cells that others can spare. The
// flexible column keeps two fifths of the window if it needs them.
func (t Table) widenColumns(columns, widths []int, w int) {
	needs := make([]int, len(columns))
	for i, c := range columns {
		needs[i] = len(t.Columns[c].Title)
		for _, text := range t.cellsOf(c) {
			needs[i] = max(needs[i], Width(Truncate(text, w)))
		}
		if t.Columns[c].Width == 0 {
			needs[i] = min(needs[i], max(t.MinFlexWidth, w*2/5))
		}
	}
	for {
		from, to := -1, -1 // the column with the most to spare, and the one that lacks the least
		mostSpare, leastLack := 0, math.MaxInt
		for i, c := range columns {
			spare := widths[i] - needs[i]
			canShrink := t.Columns[c].Width == 0 || t.Columns[c].IsName
			switch {
			case canShrink && spare > mostSpare:
				from, mostSpare = i, spare
			case spare < 0 && -spare < leastLack:
				to, leastLack = i, -spare
			}
		}
		if from < 0 || to < 0 {
			return
		}
		widths[from]--
		widths[to]++
	}
}
