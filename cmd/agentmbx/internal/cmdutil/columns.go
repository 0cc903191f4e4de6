package cmdutil

import (
	"io"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// Output is a destination of a table.
type Output int

const (
	Pipe Output = iota + 1 // anything but a terminal
	Terminal
)

// Column defines one column of a list. A pipe gets it in full. On a terminal, it is omitted if every
// row has "" or "-" in it, and Min, Drop and Below say how it gives way. A column without these is
// always shown in full, as it must be if the user copies it.
type Column[T any] struct {
	Title string
	Cell  func(T) string
	Only  Output // if set, no other output has the column

	Min   int  // long texts are shortened to this width before any column is dropped
	Drop  int  // the highest Drop is dropped first
	Below bool // as a last resort, the last column moves to a line of its own
}

// Columns defines a list for both outputs.
type Columns[T any] []Column[T]

// NameWidth is the usual [Column.Min] of a name.
const NameWidth = 20

const (
	columnGap   = "  "
	minNarrowed = 8 // the least width of a shortened text
)

// Print prints items below a heading, and fits them to out if that is a terminal.
func (cs Columns[T]) Print(out io.Writer, items []T) error {
	if !IsTerminal(out) {
		return PrintTable(out, cs.pipedHeading(), items, cs.pipedCells)
	}
	width, _ := TerminalSize(out)
	heading, rows := cs.Fit(items, width)
	_, err := io.WriteString(out, heading+strings.Join(rows, ""))
	return err
}

func (cs Columns[T]) without(only Output) Columns[T] {
	return slices.DeleteFunc(slices.Clone(cs), func(c Column[T]) bool { return c.Only == only })
}

func (cs Columns[T]) pipedHeading() string {
	var titles []string
	for _, c := range cs.without(Terminal) {
		titles = append(titles, c.Title)
	}
	return TableRow(titles...)
}

func (cs Columns[T]) pipedCells(item T) (cells []string) {
	for _, c := range cs.without(Terminal) {
		cells = append(cells, c.Cell(item))
	}
	return cells
}

// Fit returns the heading and each item's row for a terminal. They are [Printable], and end with a newline.
// A line exceeds width only if the columns that cannot give way do.
func (cs Columns[T]) Fit(items []T, width int) (heading string, rows []string) {
	all := cs.measure(items)
	shown := all.fit(width)
	var below []string
	if last := len(all) - 1; last > 0 && all[last].below && shown.width() > width {
		shown, below = all[:last].fit(width), all[last].texts[1:]
	}
	for i := range items {
		row := shown.line(i + 1)
		if below != nil {
			row += columnGap + below[i] + "\n"
		}
		rows = append(rows, row)
	}
	return shown.line(0), rows
}

// placedColumn is a column with its texts and its width on a terminal.
type placedColumn struct {
	texts []string // the title, and then the cells
	need  int      // the width of the longest text
	width int

	canShorten, below bool
	drop              int
}

type layout []placedColumn

// measure returns the columns that are not empty, each with the width that it asks for.
func (cs Columns[T]) measure(items []T) (l layout) {
	for _, c := range cs.without(Pipe) {
		p := placedColumn{texts: []string{c.Title}, need: len(c.Title), canShorten: c.Min > 0, below: c.Below, drop: c.Drop}
		for _, item := range items {
			text := Printable(c.Cell(item))
			p.texts, p.need = append(p.texts, text), max(p.need, ansi.StringWidth(text))
		}
		p.width = p.need
		if p.canShorten {
			p.width = min(p.need, c.Min)
		}
		if slices.ContainsFunc(p.texts[1:], func(text string) bool { return text != "" && text != "-" }) {
			l = append(l, p)
		}
	}
	return l
}

func (l layout) width() int {
	total := -len(columnGap)
	for _, c := range l {
		total += c.width + len(columnGap)
	}
	return total
}

// fit drops columns until the others fit. It then narrows or widens those that may be shortened, from the left.
func (l layout) fit(width int) layout {
	l = slices.Clone(l)
	for l.width() > width {
		highest := slices.MaxFunc(l, func(a, b placedColumn) int { return a.drop - b.drop }).drop
		if highest == 0 {
			break
		}
		l = slices.DeleteFunc(l, func(c placedColumn) bool { return c.drop == highest })
	}
	for i, c := range l {
		if c.canShorten {
			l[i].width = min(c.need, max(minNarrowed, c.width+width-l.width()))
		}
	}
	return l
}

// line returns row i, where 0 is the heading.
func (l layout) line(i int) string {
	var b strings.Builder
	for _, c := range l {
		text := shortenMiddle(c.texts[i], c.width)
		b.WriteString(text + strings.Repeat(" ", max(0, c.width-ansi.StringWidth(text))) + columnGap)
	}
	return strings.TrimRight(b.String(), " ") + "\n"
}

// shortenMiddle fits text into width cells. It keeps the end too, where similar names usually differ.
func shortenMiddle(text string, width int) string {
	excess := ansi.StringWidth(text) - width
	if excess <= 0 {
		return text
	}
	end := ansi.TruncateLeft(text, excess+width/2+1, "") // keeps a wide character that it would split
	return ansi.Truncate(text, width-ansi.StringWidth(end)-1, "") + "…" + end
}
