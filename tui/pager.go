package tui

import (
	"context"
	"slices"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
)

// A list loads pageSize rows at a time, up to maxRows. A refresh rereads the first
// maxRefreshRows rows in at most maxRefreshCalls calls. Later rows can become stale, and an
// action on one that no longer exists reports that.
const (
	pageSize        = 100
	maxRows         = 20_000 // twice the default quota of a queue
	maxRefreshRows  = admin.MaxPage
	maxRefreshCalls = 2
)

// fetchFunc fetches one page of a list from the admin service.
type fetchFunc[T any] func(ctx context.Context, p admin.Paging) (admin.Page[T], error)

// pager accumulates the pages of a list. If a search returns too few rows, the pager keeps
// requesting loads until it has enough or the list ends.
type pager[T any] struct {
	id             func(T) string
	rows           []T
	next           string // cursor for the next page, or "" at the end
	scanned        int64  // number of rows that the relay scanned
	loaded         bool   // a load has succeeded
	stopped        bool   // the operator stopped the search
	lastLoadFailed bool
	wanted         int // number of rows to load
	generation     int // incremented when the query changes, so that stale responses are dropped

	// order, if set, sorts the list here instead of in the admin API. Every load then
	// reads all pages, and the rows are replaced when the last page has arrived.
	order  func(a, b T) int
	scan   admin.Page[T] // the rows read so far that may be among the first maxRows
	capped bool          // a sorted list has more than maxRows rows
}

// pageMsg holds the next page of a list or, if refresh is set, its reread first rows.
type pageMsg[T any] struct {
	generation int
	refresh    bool
	page       admin.Page[T]
	err        error
}

func (m pageMsg[T]) responseErr() error { return m.err }

func newPager[T any](id func(T) string) pager[T] { return pager[T]{id: id, wanted: pageSize} }

// load fetches more rows if they are needed, and otherwise refreshes the loaded rows.
func (l pager[T]) load(f fetchFunc[T]) tea.Cmd {
	generation, fresh := l.generation, l.loaded && !l.needsMore()
	after, want, calls := l.next, min(admin.MaxPage, l.wanted-len(l.rows)), 1
	if l.order != nil {
		after, want = l.scan.Next, admin.MaxPage
	} else if fresh {
		after, want, calls = "", max(pageSize, min(len(l.rows), maxRefreshRows)), maxRefreshCalls
	}
	return request(func(ctx context.Context) (admin.Page[T], error) { return fetchRows(ctx, f, after, want, calls) },
		func(p admin.Page[T], err error) tea.Msg { return pageMsg[T]{generation, fresh, p, err} })
}

// fetchRows calls f until it has want rows, the list ends or it has made calls requests.
func fetchRows[T any](ctx context.Context, f fetchFunc[T], after string, want, calls int) (all admin.Page[T], err error) {
	all.Next = after
	for range calls {
		p, err := f(ctx, admin.Paging{After: all.Next, Limit: want - len(all.Items)})
		if err != nil {
			return all, err
		}
		all.Items, all.Next, all.Looked = append(all.Items, p.Items...), p.Next, all.Looked+p.Looked
		if p.Next == "" || len(all.Items) >= want {
			break
		}
	}
	return all, nil
}

// restart discards the rows and invalidates any load in flight.
func (l pager[T]) restart() pager[T] {
	fresh := newPager(l.id)
	fresh.generation, fresh.order = l.generation+1, l.order
	return fresh
}

// requestMore asks for another page. It returns false at the end of the list, at maxRows,
// or if more rows have already been requested.
func (l pager[T]) requestMore() (pager[T], bool) {
	if l.next == "" || len(l.rows) >= maxRows || l.needsMore() {
		return l, false
	}
	l.stopped, l.wanted = false, min(maxRows, len(l.rows)+pageSize)
	l.generation++
	return l, true
}

// requestAll asks for the rest of the list, up to maxRows.
func (l pager[T]) requestAll() pager[T] {
	l.stopped, l.wanted = false, maxRows
	return l
}

// stopSearch stops a running search and reports whether there was one.
func (l pager[T]) stopSearch() (pager[T], bool) {
	if !l.loaded || !l.needsMore() {
		return l, false
	}
	l.stopped = true
	l.generation++
	return l, true
}

// needsMore reports whether another page should be fetched to reach the wanted row count.
func (l pager[T]) needsMore() bool { return !l.stopped && l.next != "" && len(l.rows) < l.wanted }

// applyPage applies a response. again reports whether another load is needed.
func (l pager[T]) applyPage(m pageMsg[T]) (taken pager[T], again bool) {
	if m.generation != l.generation {
		return l, false
	}
	if l.lastLoadFailed = m.err != nil; l.lastLoadFailed {
		return l, false
	}
	if l.order != nil {
		return l.applySortedPage(m.page)
	}
	if m.refresh {
		l = l.applyRefresh(m.page)
	} else {
		l.rows = l.concatUnique(l.rows, m.page.Items)
		l.next, l.scanned = m.page.Next, l.scanned+m.page.Looked
	}
	l.loaded = true
	return l, l.needsMore()
}

// applySortedPage adds a page to the scan of a sorted list.
func (l pager[T]) applySortedPage(p admin.Page[T]) (taken pager[T], again bool) {
	rows := slices.Concat(l.scan.Items, p.Items)
	if p.Next == "" || len(rows) > 2*maxRows {
		slices.SortStableFunc(rows, l.order)
		rows = l.concatUnique(rows, nil)
	}
	l.scan = admin.Page[T]{Items: rows, Next: p.Next, Looked: l.scan.Looked + int64(len(p.Items))}
	if p.Next != "" {
		return l, true
	}
	l.rows, l.capped, l.loaded = l.scan.Items, l.scan.Looked > maxRows, true
	l.scan = admin.Page[T]{}
	return l, false
}

// applyRefresh replaces the leading rows with the reread rows in p and keeps the rest. If p
// does not overlap the old rows, there may be a gap, so it discards them all.
func (l pager[T]) applyRefresh(p admin.Page[T]) pager[T] {
	at := make(map[string]int, len(l.rows))
	for i, r := range l.rows {
		at[l.id(r)] = i
	}
	lastKept, known := -1, len(p.Items) == 0
	for i := len(p.Items) - 1; i >= 0 && !known; i-- { // find the last reread row that was already loaded
		var index int
		if index, known = at[l.id(p.Items[i])]; known {
			lastKept = index
		}
	}
	coversOldRows := len(p.Items) >= len(l.rows) && p.Looked >= l.scanned
	if p.Next == "" || !known || coversOldRows {
		l.rows, l.next, l.scanned = p.Items, p.Next, p.Looked
		return l
	}
	l.rows = l.concatUnique(p.Items, l.rows[lastKept+1:])
	return l
}

// concatUnique returns a new slice of a followed by b, without duplicates and cut to maxRows.
func (l pager[T]) concatUnique(a, b []T) []T {
	seen := make(map[string]bool, len(a)+len(b))
	all := make([]T, 0, len(a)+len(b))
	for _, list := range [][]T{a, b} {
		for _, r := range list {
			if id := l.id(r); !seen[id] {
				seen[id] = true
				all = append(all, r)
			}
		}
	}
	return all[:min(len(all), maxRows)]
}

// findByID returns the row with the wanted ID.
func findByID[T any](rows []T, want string, id func(T) string) (row T, ok bool) {
	for _, r := range rows {
		if id(r) == want {
			return r, true
		}
	}
	return row, false
}

// progressText describes an incomplete search or list. It returns "" otherwise.
func (l pager[T]) progressText() string {
	switch {
	case !l.loaded && l.scan.Next != "":
		return "sorting: " + display.Count(l.scan.Looked) + " rows read"
	case !l.loaded:
		return ""
	case l.needsMore():
		return "searching: " + display.Count(l.scanned) + " rows scanned (esc stops)"
	case l.stopped:
		return "stopped after " + display.Count(l.scanned) + " rows (G continues)"
	case l.capped, len(l.rows) >= maxRows && l.next != "":
		return "more rows exist: filter with /"
	}
	return ""
}

// emptyText returns the message for a list without rows.
func (l pager[T]) emptyText(emptyText string) string {
	switch {
	case l.lastLoadFailed && !l.loaded:
		return "could not be loaded"
	case !l.loaded:
		return "loading …"
	case l.needsMore(), l.stopped:
		return "nothing found yet"
	}
	return emptyText
}
