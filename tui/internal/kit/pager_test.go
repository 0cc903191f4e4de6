package kit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// sparseSource is a filtered list with few matches. Each page scans at most 10 rows.
type sparseSource struct {
	n     int // total rows
	every int // one row in this many matches
	calls int
	drop  map[string]bool // deleted rows
	head  []string        // rows inserted at the start
}

func (s *sparseSource) fetch(_ context.Context, p admin.Paging) (page admin.Page[string], err error) {
	s.calls++
	from := 0
	if p.After == "" {
		page.Items = slices.Clone(s.head)
	} else {
		from, _ = strconv.Atoi(p.After)
	}
	at := from
	for ; at < s.n && at < from+10 && len(page.Items) < p.Limit; at++ {
		if id := fmt.Sprint("row ", at); at%s.every == 0 && !s.drop[id] {
			page.Items = append(page.Items, id)
		}
		page.Looked++
	}
	if at < s.n {
		page.Next = strconv.Itoa(at)
	}
	return page, nil
}

var firstPage = focus{span: span{0, PageSize}}

func newStringPager() pager[string] { return newPager(func(s string) string { return s }) }

func (s *sparseSource) loadOnce(t *testing.T, p pager[string]) (pager[string], bool) {
	t.Helper()
	return p.applyPage(p.load(t.Context(), s.fetch, firstPage))
}

// loadAll loads until the pager asks for no more.
func (s *sparseSource) loadAll(t *testing.T, p pager[string]) pager[string] {
	t.Helper()
	for again := true; again; {
		p, again = s.loadOnce(t, p)
	}
	return p
}

// A search with few matches continues automatically to the end and reports its progress.
func TestSearchContinuesAcrossPages(t *testing.T) {
	s := &sparseSource{n: 95, every: 30}
	l := newStringPager()
	if got := l.emptyText("none"); got != "loading …" {
		t.Errorf("before: got %q; want it loading", got)
	}
	again, turns := true, 0
	for again {
		l, again = s.loadOnce(t, l)
		turns++
		if again && !strings.Contains(l.progressText(), strconv.Itoa(10*turns)+" rows scanned (esc stops)") {
			t.Errorf("after %d loads: got %q; want the progress", turns, l.progressText())
		}
	}
	if want := []string{"row 0", "row 30", "row 60", "row 90"}; !slices.Equal(l.rows, want) || turns != 10 || l.scanned != 95 || l.progressText() != "" {
		t.Errorf("got %v after %d loads, %d rows scanned, %q; want %v after 10, 95 scanned", l.rows, turns, l.scanned, l.progressText(), want)
	}
	// A refresh repeats the search, because all of its rows are in focus, and keeps them meanwhile.
	s.calls = 0
	for again = true; again; {
		if l, again = s.loadOnce(t, l); len(l.rows) != 4 || l.progressText() != "" {
			t.Fatalf("refreshing: got %v, %q; want the four rows", l.rows, l.progressText())
		}
	}
	if s.calls != 10 {
		t.Errorf("refreshed: got %d calls; want one for each page", s.calls)
	}
}

// A stopped search keeps its rows, drops the response in flight, and resumes when more rows
// are requested.
func TestSearchStops(t *testing.T) {
	s := &sparseSource{n: 1000, every: 30}
	l, _ := s.loadOnce(t, newStringPager())
	inFlight := l.load(t.Context(), s.fetch, firstPage)
	l, stopped := l.stopSearch()
	if !stopped || !strings.Contains(l.progressText(), "stopped after 10 rows") {
		t.Fatalf("got %v, %q; want it stopped", stopped, l.progressText())
	}
	if after, again := l.applyPage(inFlight); again || len(after.rows) != 1 || after.scanned != 10 {
		t.Errorf("a response after the stop: got %v; want it dropped", after.rows)
	}
	if _, stopped := l.stopSearch(); stopped {
		t.Error("stopSearch succeeded twice")
	}
	l, wanted := l.requestMore()
	if !wanted || !l.needsMore() {
		t.Fatal("requestMore did not resume the search")
	}
	if l, _ = s.loadOnce(t, l); l.scanned != 20 {
		t.Errorf("got %d rows scanned; want the search to resume at its cursor", l.scanned)
	}
}

func TestStaleResponsesAreDropped(t *testing.T) {
	s := &sparseSource{n: 500, every: 1}
	l := newStringPager()
	old := l.load(t.Context(), s.fetch, firstPage)
	l = l.restart()
	if got, again := l.applyPage(old); again || got.loaded || len(got.rows) > 0 {
		t.Errorf("got %v; want the response dropped", got.rows)
	}
}

// Pages are loaded on request. A refresh keeps the row count but rereads only those in focus.
func TestPagesAndRefresh(t *testing.T) {
	s := &sparseSource{n: 9, every: 1}
	big := func(_ context.Context, p admin.Paging) (page admin.Page[string], err error) {
		from, _ := strconv.Atoi(p.After)
		if p.Limit > admin.MaxPage {
			t.Errorf("got a limit of %d", p.Limit)
		}
		s.calls++
		for i := from; i < from+p.Limit; i++ {
			page.Items = append(page.Items, fmt.Sprint("row ", i))
		}
		page.Next, page.Looked = strconv.Itoa(from+p.Limit), int64(p.Limit)
		return page, nil
	}
	l := newStringPager()
	turn := func() {
		var again bool
		if l, again = l.applyPage(l.load(t.Context(), big, firstPage)); again {
			t.Error("the pager loaded another page without a request")
		}
	}
	for want := PageSize; want <= MaxRows; want += PageSize {
		turn()
		if len(l.rows) != want {
			t.Fatalf("got %d rows; want %d", len(l.rows), want)
		}
		l, _ = l.requestMore()
	}
	if _, wanted := l.requestMore(); wanted || !strings.Contains(l.progressText(), "more rows exist") {
		t.Errorf("got more than %d rows", MaxRows)
	}
	s.calls = 0
	turn()
	if len(l.rows) != MaxRows || s.calls != 1 || l.next != strconv.Itoa(MaxRows) {
		t.Errorf("refreshed: got %d rows in %d calls, next %s; want all rows in one call", len(l.rows), s.calls, l.next)
	}
}

// A refresh applies additions and deletions in the range that it rereads, and keeps later
// rows without duplicates.
func TestRefreshKeepsLaterRows(t *testing.T) {
	s := &sparseSource{n: 60, every: 5}
	l := newStringPager()
	l = s.loadAll(t, l)
	s.drop, s.head = map[string]bool{"row 5": true}, []string{"new"}
	want := []string{"new", "row 0", "row 10", "row 15"}
	for i := 20; i < 60; i += 5 {
		want = append(want, fmt.Sprint("row ", i))
	}
	if l = s.loadAll(t, l); !slices.Equal(l.rows, want) {
		t.Errorf("got %v; want %v", l.rows, want)
	}
	// Replace almost all of the rows.
	s.every, s.head, s.n = 100, []string{"a", "b"}, 1000
	if l = s.loadAll(t, l); l.rows[0] != "a" || l.rows[1] != "b" {
		t.Errorf("got %v; want the new rows first", l.rows)
	}
}

// An error keeps the loaded rows and does not trigger another load.
func TestErrorKeepsRows(t *testing.T) {
	s := &sparseSource{n: 9, every: 1}
	l, _ := s.loadOnce(t, newStringPager())
	after, again := l.applyPage(pageMsg[string]{generation: l.generation, err: errors.New("unreachable")})
	if again || len(after.rows) != 9 {
		t.Errorf("got %v, again %v; want the rows as they were", after.rows, again)
	}
	if failed, _ := newStringPager().applyPage(pageMsg[string]{err: errors.New("unreachable")}); failed.emptyText("none") != "could not be loaded" {
		t.Errorf("got %q; want a load error message", failed.emptyText("none"))
	}
}

// The screen shows a search's progress. Esc stops the search, G resumes it, and a second
// esc clears the filter.
func TestSearchOnScreen(t *testing.T) {
	endless := func(context.Context, admin.Paging) (admin.Page[string], error) {
		return admin.Page[string]{Next: "on", Looked: 10_000}, nil
	}
	e := Env{Width: 80, Height: 20}
	var m Screen = NewList(ListSpec[string]{Columns: []widget.Column{{Title: "NAME"}}, ID: strings.Clone, Fetch: func(Env, Query) Fetch[string] { return endless }}, "x")
	for n := range 3 {
		var effect Effect
		if m, effect = m.Update(e, m.Load(e)()); !effect.Reload {
			t.Fatalf("load %d: no reload was requested", n)
		}
	}
	see := func(text string) {
		t.Helper()
		if !strings.Contains(m.View(e), text) {
			t.Errorf("got\n%s\nwant %q", m.View(e), text)
		}
	}
	see("searching: 30,000 rows scanned (esc stops)")
	see("filter: x")
	m, _ = m.Back()
	see("stopped after 30,000 rows (G continues)")
	m, effect := m.Update(e, keyNamed("G"))
	if !effect.Reload {
		t.Error("G did not resume the search")
	}
	see("searching")
	m, _ = m.Back()
	if m, _ = m.Back(); strings.Contains(m.View(e), "filter: x") {
		t.Error("the filter was not cleared")
	}
}
