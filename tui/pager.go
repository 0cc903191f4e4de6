package tui

import (
	"context"
	"slices"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
)

// A list loads pageSize rows at a time and shows up to maxRows. A refresh reads
// the first maxRefreshRows rows anew with at most maxRefreshCalls calls: what stands below
// them stays as it was, and what is gone of it says so when it is acted upon.
const (
	pageSize        = 100
	maxRows         = 2000
	maxRefreshRows  = admin.MaxPage
	maxRefreshCalls = 2
)

// fetchFunc asks the Service for a part of a list.
type fetchFunc[T any] func(ctx context.Context, p admin.Paging) (admin.Page[T], error)

// pager is a list that comes in pages, as a screen holds it. A search that finds
// little goes on by itself until a page is full: each part of it is a load of the
// screen's. An answer to an earlier question is dropped by its number.
type pager[T any] struct {
	id             func(T) string
	rows           []T
	next           string // where the next page begins, "" at the end
	scanned        int64  // rows that were looked at to find these
	loaded         bool   // an answer came
	stopped        bool   // the search was stopped
	lastLoadFailed bool   // the last answer was an error
	wanted         int    // how many rows are wanted
	generation     int    // the number of the question

	// order, if set, sorts the list here instead of in the admin API. Every load then
	// reads all pages, and the rows are replaced when the last page has arrived.
	order  func(a, b T) int
	scan   admin.Page[T] // the first maxRows rows of the pages read so far
	capped bool          // a sorted list has more than maxRows rows
}

// pageMsg is part of a list: what follows after a place, or all of it anew.
type pageMsg[T any] struct {
	generation int
	refresh    bool
	page       admin.Page[T]
	err        error
}

func (m pageMsg[T]) responseErr() error { return m.err }

func newPager[T any](id func(T) string) pager[T] { return pager[T]{id: id, wanted: pageSize} }

// load asks for the part that is missing, or anew for what is there.
func (l pager[T]) load(f fetchFunc[T]) tea.Cmd {
	generation, fresh := l.generation, l.loaded && !l.needsMore()
	after, want, calls := l.next, min(pageSize, l.wanted-len(l.rows)), 1
	if l.order != nil {
		after, want = l.scan.Next, admin.MaxPage
	} else if fresh {
		after, want, calls = "", max(pageSize, min(len(l.rows), maxRefreshRows)), maxRefreshCalls
	}
	return request(func(ctx context.Context) (admin.Page[T], error) { return fetchRows(ctx, f, after, want, calls) },
		func(p admin.Page[T], err error) tea.Msg { return pageMsg[T]{generation, fresh, p, err} })
}

// fetchRows reads on until there are want rows, or calls were made.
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

// restart asks another question: what was found for the last one goes.
func (l pager[T]) restart() pager[T] {
	fresh := newPager(l.id)
	fresh.generation, fresh.order = l.generation+1, l.order
	return fresh
}

// requestMore wants the rows after the last one; false when there are none, or no more
// are shown.
func (l pager[T]) requestMore() (pager[T], bool) {
	if l.next == "" || len(l.rows) >= maxRows || l.needsMore() {
		return l, false
	}
	l.stopped, l.wanted = false, min(maxRows, len(l.rows)+pageSize)
	l.generation++
	return l, true
}

// stopSearch ends a search that goes on; false when none does.
func (l pager[T]) stopSearch() (pager[T], bool) {
	if !l.loaded || !l.needsMore() {
		return l, false
	}
	l.stopped = true
	l.generation++
	return l, true
}

// needsMore reports whether there are fewer rows than wanted, and may be more.
func (l pager[T]) needsMore() bool { return !l.stopped && l.next != "" && len(l.rows) < l.wanted }

// applyPage takes an answer; again is true when it is not enough yet.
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
	slices.SortStableFunc(rows, l.order)
	l.scan = admin.Page[T]{Items: l.concatUnique(rows, nil), Next: p.Next, Looked: l.scan.Looked + int64(len(p.Items))}
	if p.Next != "" {
		return l, true
	}
	l.rows, l.capped, l.loaded = l.scan.Items, l.scan.Looked > maxRows, true
	l.scan = admin.Page[T]{}
	return l, false
}

// applyRefresh puts rows that were read anew in the place of those they reach to. Where
// they reach to nothing that was there, the rest is not to be relied on.
func (l pager[T]) applyRefresh(p admin.Page[T]) pager[T] {
	at := make(map[string]int, len(l.rows))
	for i, r := range l.rows {
		at[l.id(r)] = i
	}
	lastKept, known := -1, len(p.Items) == 0
	for i := len(p.Items) - 1; i >= 0 && !known; i-- { // the last one that was there before
		var index int
		if index, known = at[l.id(p.Items[i])]; known {
			lastKept = index
		}
	}
	if p.Next == "" || !known || len(p.Items) >= len(l.rows) && p.Looked >= l.scanned {
		l.rows, l.next, l.scanned = p.Items, p.Next, p.Looked
		return l
	}
	l.rows = l.concatUnique(p.Items, l.rows[lastKept+1:])
	return l
}

// concatUnique is a and then what b has besides, without touching either.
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

// progressText says how a search stands, "" when nothing is missing.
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

// emptyText is what stands where there is no row.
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
