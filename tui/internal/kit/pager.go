package kit

import (
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
)

// A list loads PageSize rows at a time, up to MaxRows. A refresh rereads the first
// maxRefreshRows rows in at most maxRefreshCalls calls. Later rows can become stale, and an
// action on one that no longer exists reports that.
const (
	PageSize        = 100
	MaxRows         = 20_000 // twice the default quota of a queue
	maxRefreshRows  = admin.MaxPage
	maxRefreshCalls = 2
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

// load fetches more rows if they are needed, and otherwise refreshes the loaded rows. It also
// merges and sorts them, because doing that in an update would delay the keys of a long list.
func (p pager[T]) load(ctx context.Context, f Fetch[T]) pageMsg[T] {
	refresh := p.isComplete()
	after, want, calls := p.next, min(admin.MaxPage, p.wanted-len(p.rows)), 1
	if p.order != nil {
		after, want = p.scan.Next, admin.MaxPage
	} else if refresh {
		after, want, calls = "", max(PageSize, min(len(p.rows), maxRefreshRows)), maxRefreshCalls
	}
	page, err := FetchRows(ctx, f, after, want, calls)
	switch {
	case err != nil:
		return pageMsg[T]{generation: p.generation, err: err}
	case p.order != nil:
		p = p.withSortedPage(page)
	case refresh:
		p = p.withRefresh(page)
	default:
		p.rows = p.concatUnique(p.rows, page.Items)
		p.next, p.scanned = page.Next, p.scanned+page.Looked
	}
	if p.scan.Next == "" {
		p.ids, p.loaded = Map(p.rows, p.id), true
	}
	return pageMsg[T]{generation: p.generation, result: p.loadedRows}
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

// isComplete reports whether the wanted rows are loaded, so that the next load is a refresh.
func (p pager[T]) isComplete() bool { return p.loaded && !p.needsMore() && p.scan.Next == "" }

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

// withSortedPage adds a page to the scan of a sorted list.
func (p pager[T]) withSortedPage(page admin.Page[T]) pager[T] {
	rows := slices.Concat(p.scan.Items, page.Items)
	if page.Next == "" || len(rows) > 2*MaxRows {
		slices.SortStableFunc(rows, p.order)
		rows = p.concatUnique(rows, nil)
	}
	p.scan = admin.Page[T]{Items: rows, Next: page.Next, Looked: p.scan.Looked + int64(len(page.Items))}
	if page.Next == "" {
		p.rows, p.capped, p.scan = rows, p.scan.Looked > MaxRows, admin.Page[T]{}
	}
	return p
}

// withRefresh replaces the leading rows with the reread rows in page and keeps the rest. If
// page does not overlap the old rows, there may be a gap, so it discards them all.
func (p pager[T]) withRefresh(page admin.Page[T]) pager[T] {
	at := make(map[string]int, len(p.rows))
	for i, id := range p.ids {
		at[id] = i
	}
	// Rows may have come or gone since they were loaded, so positions in page and p.rows differ.
	// Find the last row of page that p.rows also has: the old rows continue after it.
	lastKept, known := -1, len(page.Items) == 0
	for i := len(page.Items) - 1; i >= 0 && !known; i-- {
		var index int
		if index, known = at[p.id(page.Items[i])]; known {
			lastKept = index
		}
	}
	coversOldRows := len(page.Items) >= len(p.rows) && page.Looked >= p.scanned
	if page.Next == "" || !known || coversOldRows {
		p.rows, p.next, p.scanned = page.Items, page.Next, page.Looked
		return p
	}
	p.rows = p.concatUnique(page.Items, p.rows[lastKept+1:])
	return p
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
		return "sorting: " + display.Count(p.scan.Looked) + display.Agree(p.scan.Looked, " row read", " rows read")
	case !p.loaded:
		return ""
	case p.needsMore():
		return "searching: " + display.Count(p.scanned) + display.Agree(p.scanned, " row", " rows") + " scanned (esc stops)"
	case p.stopped:
		return "stopped after " + display.Count(p.scanned) + display.Agree(p.scanned, " row", " rows") + " (G continues)"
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
