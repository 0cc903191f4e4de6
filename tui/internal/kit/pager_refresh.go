package kit

import (
	"context"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
)

// A refresh rereads only the rows in focus. It starts at the nearest cursor that a response has
// supplied, and takes several loads if the rows are many or far apart.

// span is the positions from first up to, but without, end.
type span struct{ first, end int }

func (s span) contains(other span) bool {
	if other.first >= other.end { // it is empty
		return true
	}
	return s.containsRow(other.first) && s.containsRow(other.end-1)
}

func (s span) containsRow(at int) bool { return s.first <= at && at < s.end }

// focus is what a refresh must reread. The span may extend beyond the last row.
type focus struct {
	span
	selected string // the ID of the selected row, or ""
}

// refreshSlack is how many rows are cheaper to read in vain than to avoid with another request.
const refreshSlack = 25

// rereadAll makes the next loads reread every row, and invalidates any load in flight.
func (p pager[T]) rereadAll() pager[T] {
	p.generation++
	p.fresh, p.scan = span{}, admin.Page[T]{}
	if p.loaded && p.order == nil {
		p.refreshing, p.refreshingAll, p.resume = true, true, ""
	}
	return p
}

// outdate makes every row count as stale, and invalidates any load in flight.
func (p pager[T]) outdate() pager[T] {
	p.generation++
	p.fresh, p.scan, p.refreshing, p.refreshingAll = span{}, admin.Page[T]{}, false, false
	return p
}

// cursorBefore returns the last position up to at from which the list can be read, and its cursor.
func (p pager[T]) cursorBefore(at int) (position int, cursor string) {
	for position = min(at, len(p.ids)); position > 0; position-- {
		if cursor = p.cursors[p.ids[position-1]]; cursor != "" {
			break
		}
	}
	return position, cursor
}

// withCursor records the cursor that follows the first n rows, and forgets those of removed rows.
func (p pager[T]) withCursor(n int, cursor string) pager[T] {
	kept := map[string]string{}
	for _, id := range p.ids {
		if c, ok := p.cursors[id]; ok {
			kept[id] = c
		}
	}
	if n > 0 && n <= len(p.ids) {
		kept[p.ids[n-1]] = cursor
	}
	p.cursors = kept
	return p
}

// refresh rereads the next part of the rows in focus.
func (p pager[T]) refresh(ctx context.Context, f Fetch[T], near focus) (pager[T], error) {
	if p.refreshingAll {
		near.span = span{0, MaxRows}
	}
	from, after := p.cursorBefore(near.first)
	continues := p.refreshing && p.fresh.end >= from
	if continues {
		from, after = p.fresh.end, p.resume
	} else {
		p.fresh = span{from, from}
	}
	limit := p.refreshLimit(from, near.span)
	page, err := f(ctx, admin.Paging{After: after, Limit: limit})
	if err != nil {
		return p, err
	}
	next, overlaps := p.withRereadPage(from, limit, page)

	// If rows have moved far, look further before the selection or the later rows are given up.
	lostSelection := slices.Contains(p.ids, near.selected) && !slices.Contains(next.ids, near.selected)
	if overlaps && !lostSelection {
		return next.endRefreshAt(near.end), nil
	}
	readsAll := from == 0 && page.Next == ""
	if !continues && near.end <= admin.MaxPage {
		from, after, p.fresh = 0, "", span{}
	}
	if wide := min(max(PageSize, len(p.rows)-from), admin.MaxPage); wide > limit && !readsAll {
		if page, err = f(ctx, admin.Paging{After: after, Limit: wide}); err != nil {
			return p, err
		}
		next, _ = p.withRereadPage(from, wide, page)
	}
	return next.endRefreshAt(near.end), nil
}

// refreshLimit returns how many rows to request from a position on.
func (p pager[T]) refreshLimit(from int, near span) int {
	limit := min(near.end, len(p.rows)) - from
	switch {
	case near.first-from > refreshSlack: // stop at the focus, to get the cursor for later refreshes
		limit = near.first - from
	case near.end >= len(p.rows) && p.next == "": // include rows that were added at the end
		limit = max(limit+refreshSlack, PageSize-from)
	}
	return min(max(limit, refreshSlack), admin.MaxPage)
}

// withRereadPage replaces the rows from a position on with those of page, and keeps the rest. If a
// full page has none of the old rows, there may be a gap, so it discards the rest and reports that.
func (p pager[T]) withRereadPage(from, limit int, page admin.Page[T]) (_ pager[T], overlaps bool) {
	reread := make(map[string]bool, len(page.Items))
	for _, row := range page.Items {
		reread[p.id(row)] = true
	}
	isReread := func(row T) bool { return reread[p.id(row)] }

	// Rows may have come or gone since they were loaded, so positions in page and p.rows differ.
	// Find the last row of page that p.rows also has: the old rows continue after it.
	rest, endsWithOldRow := p.rows[from:], false
	for i, row := range slices.Backward(page.Items) {
		if at := slices.Index(p.ids[from:], p.id(row)); at >= 0 {
			rest, overlaps, endsWithOldRow = rest[at+1:], true, i == len(page.Items)-1
			break
		}
	}
	isFull := len(page.Items) >= limit
	overlaps = overlaps || !isFull || len(rest) == 0
	mayStillEnd := p.next == "" && endsWithOldRow
	switch {
	case page.Next == "" || !overlaps:
		rest, p.next = nil, page.Next
	case len(rest) == 0 && isFull && !mayStillEnd:
		p.next = page.Next
	}

	before := slices.DeleteFunc(slices.Clone(p.rows[:from]), isReread)
	p.rows = p.concatUnique(slices.Concat(before, page.Items), rest)
	p.ids = Map(p.rows, p.id)
	moved := from - len(before)
	p.fresh = span{max(0, p.fresh.first-moved), min(len(before)+len(page.Items), len(p.rows))}
	p.refreshing, p.resume = page.Next != "", page.Next
	p.hasGap = len(rest) > 0 && !endsWithOldRow
	if len(page.Items) > 0 {
		p.cursors = maps.Clone(p.cursors)
		maps.DeleteFunc(p.cursors, func(id, _ string) bool { return reread[id] }) // their sort keys may have changed
		p = p.withCursor(p.fresh.end, page.Next)
	}
	return p, overlaps
}

// endRefreshAt ends the refresh if it has reached a position. In a list that was loaded to its
// end, reaching the last row is not enough, because new ones may follow.
func (p pager[T]) endRefreshAt(end int) pager[T] {
	seeksEnd := p.next == "" && end > len(p.rows) && len(p.rows) < MaxRows
	if p.fresh.end >= min(end, len(p.rows)) && !seeksEnd && !p.hasGap {
		p.refreshing = false
	}
	p.refreshingAll = p.refreshingAll && p.refreshing
	return p
}
