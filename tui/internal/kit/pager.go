package kit

import (
	"context"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// A list loads PageSize rows at a time, up to MaxRows.
const (
	PageSize = 100
	MaxRows  = 20_000 // twice the default quota of a queue
)

// pager accumulates the pages of a list. If a search returns too few rows, the pager keeps
// requesting loads until it has enough or the list ends.
type pager[T any] struct {
	loadedRows[T]
	id             func(T) string
	stopped        bool // the operator stopped the search
	lastLoadFailed bool
	wanted         int // number of rows to load
	generation     int // incremented when the query changes, so that stale responses are dropped

	// order, if set, sorts the list here instead of in the admin API. Every load then
	// reads all pages, and the rows are replaced when the last page has arrived.
	order func(a, b T) int
}

// loadedRows is the part of a pager that only a load changes.
type loadedRows[T any] struct {
	rows    []T
	ids     []string // of rows
	next    string   // cursor for the next page, or "" at the end
	scanned int64    // number of rows that the relay scanned
	loaded  bool     // a load has succeeded

	cursors       map[string]string // by the ID of the row that each follows
	fresh         span              // the rows that were read in or since the last refresh
	refreshing    bool              // the refresh continues after fresh, at resume
	refreshingAll bool              // it covers all rows, not only those in focus
	resume        string
	hasGap        bool // fresh ends with a new row, so the old rows after it may belong before it

	scan   admin.Page[T] // of a sorted list: the rows read so far that may be among the first MaxRows
	capped bool          // a sorted list has more than MaxRows rows
}

// pageMsg holds the rows of a list after a load.
type pageMsg[T any] struct {
	generation int
	result     loadedRows[T]
	err        error
}

func newPager[T any](id func(T) string) pager[T] { return pager[T]{id: id, wanted: PageSize} }

// load fetches more rows if they are needed, and otherwise refreshes the rows in focus. It also
// merges and sorts them, because doing that in an update would delay the keys of a long list.
func (p pager[T]) load(ctx context.Context, f Fetch[T], near focus) pageMsg[T] {
	var err error
	switch {
	case p.order != nil:
		p, err = p.loadSortedPage(ctx, f)
	case p.refreshing, p.isComplete():
		p, err = p.refresh(ctx, f, near)
		if err == nil && !p.refreshing && p.needsMore() { // replace removed rows without showing a search
			p, err = p.loadNextPage(ctx, f)
		}
	default:
		p, err = p.loadNextPage(ctx, f)
	}
	return pageMsg[T]{generation: p.generation, result: p.loadedRows, err: err}
}

// loadNextPage appends a page to the rows.
func (p pager[T]) loadNextPage(ctx context.Context, f Fetch[T]) (pager[T], error) {
	page, err := f(ctx, admin.Paging{After: p.next, Limit: min(admin.MaxPage, p.wanted-len(p.rows))})
	if err != nil {
		return p, err
	}
	before := len(p.rows)
	p.rows = p.concatUnique(p.rows, page.Items)
	p.ids, p.loaded = Map(p.rows, p.id), true
	p.next, p.scanned = page.Next, p.scanned+page.Looked
	if p.fresh.end == before {
		p.fresh.end = len(p.rows)
	}
	if len(p.rows) > before {
		p = p.withCursor(len(p.rows), page.Next)
	}
	return p, nil
}

// restart discards the rows and invalidates any load in flight.
func (p pager[T]) restart() pager[T] {
	fresh := newPager(p.id)
	fresh.generation, fresh.order = p.generation+1, p.order
	return fresh
}

// requestMore asks for another page. It returns false at the end of the list, at MaxRows,
// or if more rows have already been requested.
func (p pager[T]) requestMore() (pager[T], bool) {
	if p.next == "" || len(p.rows) >= MaxRows || p.needsMore() {
		return p, false
	}
	p.stopped, p.wanted = false, min(MaxRows, len(p.rows)+PageSize)
	p.generation++
	return p, true
}

// requestAll asks for the rest of the list, up to MaxRows.
func (p pager[T]) requestAll() pager[T] {
	p.stopped, p.wanted = false, MaxRows
	return p
}

// stopSearch stops a running search and reports whether there was one.
func (p pager[T]) stopSearch() (pager[T], bool) {
	if !p.loaded || !p.needsMore() {
		return p, false
	}
	p.stopped = true
	p.generation++
	return p, true
}

// needsMore reports whether another page should be fetched to reach the wanted row count.
func (p pager[T]) needsMore() bool { return !p.stopped && p.next != "" && len(p.rows) < p.wanted }

// isShort reports whether the whole list fits in one page.
func (p pager[T]) isShort() bool { return p.next == "" && len(p.rows) <= PageSize }

// isComplete reports whether the wanted rows are loaded, so that the next load is a refresh.
func (p pager[T]) isComplete() bool {
	return p.loaded && !p.needsMore() && !p.refreshing && p.scan.Next == ""
}

// applyPage applies a response. again reports whether another load is needed.
func (p pager[T]) applyPage(m pageMsg[T]) (taken pager[T], again bool) {
	if m.generation != p.generation {
		return p, false
	}
	if p.lastLoadFailed = m.err != nil; p.lastLoadFailed {
		return p, false
	}
	p.loadedRows = m.result
	return p, !p.isComplete()
}

// loadSortedPage adds a page to the scan of a sorted list.
func (p pager[T]) loadSortedPage(ctx context.Context, f Fetch[T]) (pager[T], error) {
	page, err := f(ctx, admin.Paging{After: p.scan.Next, Limit: admin.MaxPage})
	if err != nil {
		return p, err
	}
	rows := slices.Concat(p.scan.Items, page.Items)
	if page.Next == "" || len(rows) > 2*MaxRows {
		slices.SortStableFunc(rows, p.order)
		rows = p.concatUnique(rows, nil)
	}
	p.scan = admin.Page[T]{Items: rows, Next: page.Next, Looked: p.scan.Looked + int64(len(page.Items))}
	if page.Next == "" {
		p.rows, p.capped, p.scan = rows, p.scan.Looked > MaxRows, admin.Page[T]{}
		p.ids, p.loaded, p.fresh = Map(p.rows, p.id), true, span{0, len(p.rows)}
	}
	return p, nil
}

// concatUnique returns a new slice of a followed by b, without duplicates and cut to MaxRows.
func (p pager[T]) concatUnique(a, b []T) []T {
	seen := make(map[string]bool, len(a)+len(b))
	all := make([]T, 0, len(a)+len(b))
	for _, list := range [][]T{a, b} {
		for _, r := range list {
			if id := p.id(r); !seen[id] {
				seen[id] = true
				all = append(all, r)
			}
		}
	}
	return all[:min(len(all), MaxRows)]
}

// FindByID returns the row with the wanted ID.
func FindByID[T any](rows []T, want string, id func(T) string) (row T, ok bool) {
	for _, r := range rows {
		if id(r) == want {
			return r, true
		}
	}
	return row, false
}

// progressText describes an incomplete search or list. It returns "" otherwise.
func (p pager[T]) progressText() string {
	switch {
	case !p.loaded && p.scan.Next != "":
		return "sorting: " + humanize.Comma(p.scan.Looked) + display.Agree(p.scan.Looked, " row read", " rows read")
	case !p.loaded:
		return ""
	case p.needsMore():
		return "searching: " + humanize.Comma(p.scanned) + display.Agree(p.scanned, " row", " rows") + " scanned (esc stops)"
	case p.stopped:
		return "stopped after " + humanize.Comma(p.scanned) + display.Agree(p.scanned, " row", " rows") + " (G continues)"
	case p.capped, len(p.rows) >= MaxRows && p.next != "":
		return "more rows exist: filter with /"
	}
	return ""
}

// emptyText returns the message for a list without rows.
func (p pager[T]) emptyText(fallback string) string {
	switch {
	case p.lastLoadFailed && !p.loaded:
		return "could not be loaded"
	case !p.loaded:
		return "loading …"
	case p.needsMore(), p.stopped:
		return "nothing found yet"
	}
	return fallback
}
