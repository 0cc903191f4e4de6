package cmdutil

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Listing holds the paging and format flags of a list.
type Listing struct {
	Limit       int
	MaxLimit    int // the highest --limit
	All         bool
	Cursor      string // name of the cursor flag: "after" or "before"
	startCursor string
	JSON        bool
	JSONLines   bool
	Bare        bool // print only the rows: no heading, count or cursor, and JSON as an array
}

// BindListing adds the paging and format flags of an admin list to a command.
func BindListing(cmd *cobra.Command, cursor string) *Listing {
	l := &Listing{Cursor: cursor, MaxLimit: admin.MaxPage}
	cmd.Flags().IntVar(&l.Limit, "limit", 50, "maximum `number` of rows")
	cmd.Flags().BoolVar(&l.All, "all", false, "list every row")
	Word.FlagVar(cmd, &l.startCursor, cursor, "", "continue from the `cursor` that the previous page printed")
	cmd.Flags().BoolVar(&l.JSON, "json", false, "print JSON")
	cmd.Flags().BoolVar(&l.JSONLines, "json-lines", false, "print one JSON object per line")
	cmd.MarkFlagsMutuallyExclusive("json", "json-lines")
	cmd.MarkFlagsMutuallyExclusive("limit", "all")
	Check(cmd, func([]string) error { return l.checkLimit() })
	return l
}

func (l *Listing) checkLimit() error {
	if l.Limit < 1 || l.Limit > l.MaxLimit {
		return errkind.Usage(fmt.Errorf("--limit is %d: must be from 1 to %d, or use --all", l.Limit, l.MaxLimit))
	}
	return nil
}

// List describes how to fetch and display rows of type T.
type List[T any] struct {
	One, Many string // singular and plural noun for a row
	Heading   string // tab-separated column names
	Cells     func(T) []string
	Columns   Columns[T] // replaces Heading and Cells in a list that fits itself to a terminal
	Page      func(p admin.Paging) (admin.Page[T], error)
	// Extra has further members of the page that --json prints.
	Extra map[string]json.RawMessage
}

// Pager is a [List] of any type of row.
type Pager interface {
	printPages(Streams, *Listing) error
}

func (l List[T]) printPages(e Streams, f *Listing) error { return PrintList(e, f, l) }

const maxPages = 100_000

// Cursors holds the hashed cursors of one listing.
type Cursors map[[sha256.Size]byte]bool

// Follow records a page, and returns an error if the listing loops or does not end.
func (c Cursors) Follow(from, next string) error {
	c[sha256.Sum256([]byte(from))] = true
	if next == "" {
		return nil
	}
	if c[sha256.Sum256([]byte(next))] || len(c) >= maxPages {
		return fmt.Errorf("the relay keeps returning the same page, or more than %d pages", maxPages)
	}
	return nil
}

// PrintList fetches and prints pages until it reaches the requested number of rows. A short
// or empty page does not end the list.
func PrintList[T any](e Streams, f *Listing, l List[T]) error {
	out := Rows[T]{List: l, JSON: f.JSON, lines: f.JSONLines, Bare: f.Bare}
	if l.Columns != nil {
		out.Heading, out.Cells, out.fits = l.Columns.pipedHeading(), l.Columns.pipedCells, IsTerminal(e.Out)
	}
	from, cursors := f.startCursor, Cursors{}
	for {
		p := admin.Paging{After: from, Limit: admin.MaxPage}
		if !f.All {
			p.Limit = f.Limit - out.n
		}
		page, err := l.Page(p)
		if err == nil {
			err = cursors.Follow(from, page.Next)
		}
		if err != nil {
			return classify.Admin(err)
		}
		from = page.Next
		if err := out.Add(page.Items); err != nil {
			return err
		}
		out.scanned += page.Looked
		atLimit := !f.All && out.n >= f.Limit
		done := from == "" || atLimit
		if done {
			out.End(from)
		}
		if err := out.Flush(e.Out); err != nil {
			return err
		}
		if done {
			if err := out.printFitted(e.Out); err != nil {
				return err
			}
			return out.printSummary(e, f.Cursor, from)
		}
	}
}

// Rows prints rows incrementally as a table, a JSON document or JSON lines.
type Rows[T any] struct {
	List[T]
	JSON, lines bool
	Bare        bool // see Listing
	n           int
	scanned     int64
	buf         bytes.Buffer
	fits        bool // the table is for a terminal, so its layout depends on the rows of all pages
	collected   []T  // those rows
}

func (r *Rows[T]) Add(items []T) error {
	if !r.JSON && !r.lines {
		r.addTable(items)
		return nil
	}
	for _, it := range items {
		if r.JSON {
			r.buf.WriteString(r.separator())
		}
		enc := json.NewEncoder(&r.buf)
		enc.SetEscapeHTML(false)
		if r.JSON {
			enc.SetIndent(r.itemIndent(), "  ")
		}
		if err := enc.Encode(it); err != nil {
			return err
		}
		if r.JSON {
			r.buf.Truncate(r.buf.Len() - 1) // drop the newline, as a comma may follow
		}
		r.n++
	}
	return nil
}

// separator returns the JSON text that precedes the next element.
func (r *Rows[T]) separator() string {
	switch {
	case r.n > 0:
		return ",\n" + r.itemIndent()
	case r.Bare:
		return "[\n" + r.itemIndent()
	}
	return "{\n  \"items\": [\n" + r.itemIndent()
}

func (r *Rows[T]) itemIndent() string {
	if r.Bare {
		return "  "
	}
	return "    "
}

func (r *Rows[T]) addTable(items []T) {
	if len(items) == 0 {
		return
	}
	if r.fits {
		r.collected, r.n = append(r.collected, items...), r.n+len(items)
		return
	}
	heading := r.Heading
	if r.n > 0 || r.Bare {
		heading = ""
	}
	_ = PrintTable(&r.buf, heading, items, r.Cells) // writing to a buffer cannot fail
	r.n += len(items)
}

func (r *Rows[T]) printFitted(out io.Writer) error {
	if len(r.collected) == 0 {
		return nil
	}
	return r.Columns.Print(out, r.collected)
}

// TableRow joins cells with tabs. It makes each cell [Printable], so that its content
// cannot break the table.
func TableRow(cells ...string) string {
	for i, c := range cells {
		cells[i] = Printable(c)
	}
	return strings.Join(cells, "\t")
}

// End closes the JSON document, if there is one.
func (r *Rows[T]) End(next string) {
	switch {
	case !r.JSON:
		return
	case r.Bare && r.n == 0:
		r.buf.WriteString("[]\n")
		return
	case r.Bare:
		r.buf.WriteString("\n]\n")
		return
	}
	if r.n == 0 {
		r.buf.WriteString("{\n  \"items\": []")
	} else {
		r.buf.WriteString("\n  ]")
	}
	if next != "" {
		at, _ := json.Marshal(next) // marshalling a string cannot fail
		fmt.Fprintf(&r.buf, ",\n  \"next\": %s", at)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Extra)) {
		fmt.Fprintf(&r.buf, ",\n  %q: %s", name, r.Extra[name])
	}
	fmt.Fprintf(&r.buf, ",\n  \"looked\": %d\n}\n", r.scanned)
}

func (r *Rows[T]) Flush(out io.Writer) error {
	b := r.buf.Bytes()
	if r.JSON || r.lines {
		b = EscapeJSON(b)
	}
	_, err := out.Write(b)
	r.buf.Reset()
	return err
}

// printSummary prints the row count and the cursor of the next page. It prints nothing for
// --json, whose document includes the cursor.
func (r *Rows[T]) printSummary(e Streams, cursor, next string) error {
	if r.JSON {
		return nil
	}
	if r.Bare {
		if next == "" {
			return nil
		}
		return NoteOlder(e, "entries")
	}
	text := r.countText()
	if next != "" {
		text += fmt.Sprintf("; more with --%s %s", cursor, Printable(next))
	}
	_, err := fmt.Fprintln(e.Err, text)
	return err
}

func (r *Rows[T]) countText() string {
	if r.n == 0 {
		return "no " + r.Many
	}
	return display.PluralOf(r.n, r.One, r.Many)
}

// TimeOrDash formats a time for display, or returns "-" for the zero time.
func TimeOrDash(t time.Time) string { return display.Time(t) }

// AgeOnTerminal returns the age of t, such as "2 minutes ago", if out is a terminal. For a pipe, and
// for the zero time, it returns format(t).
func AgeOnTerminal(out io.Writer, t time.Time, format func(time.Time) string) string {
	if t.IsZero() || !IsTerminal(out) {
		return format(t)
	}
	return display.Relative(t, time.Now())
}

// AgeOrTime is [AgeOnTerminal] with [TimeOrDash].
func AgeOrTime(out io.Writer, t time.Time) string { return AgeOnTerminal(out, t, TimeOrDash) }

// Describer describes a result as of now, with the age of each time.
func Describer() describe.Describer { return describe.Describer{Now: time.Now()} }

// RowDescriber is like [Describer] for a row of a table, where a time is one word.
func RowDescriber() describe.Describer {
	return describe.Describer{Now: time.Now(), TimeFormat: display.Time}
}

// AgeDescriber is like [RowDescriber], but gives ages if out is a terminal.
func AgeDescriber(out io.Writer) describe.Describer {
	return describe.Describer{Now: time.Now(), TimeFormat: func(t time.Time) string { return AgeOrTime(out, t) }}
}

// PageByID returns a page of a list that is ordered by ID, newest first. The cursor is the
// last ID on the page. fetch reports whether more rows follow.
func PageByID[T any](p admin.Paging, id func(T) int64, fetch func(before int64, limit int) (found []T, more bool, err error)) (page admin.Page[T], err error) {
	before, err := rowID(p.After, "--before")
	if err != nil {
		return page, err
	}
	found, more, err := fetch(before, p.Limit)
	if err != nil {
		return page, err
	}
	page.Items, page.Looked = found, int64(len(found))
	if more {
		page.Next = fmt.Sprint(id(found[len(found)-1]))
	}
	return page, nil
}

// PrintFields prints names and values, a line each.
func PrintFields(out io.Writer, lines ...[2]string) error {
	return PrintTable(out, "", lines, func(l [2]string) []string { return l[:] })
}

// PrintFacts prints a description, a line for each fact.
func PrintFacts(out io.Writer, facts describe.Facts) error {
	return PrintTable(out, "", facts, func(f describe.Fact) []string { return []string{f.Label, f.Value} })
}

// Describe returns a result whose text is a description.
func Describe[T any](value T, facts func(describe.Describer, T) describe.Facts) *Result {
	return Render(value, func(e Streams, value T) error { return PrintFacts(e.Out, e.SuggestInFacts(facts(Describer(), value))) })
}
