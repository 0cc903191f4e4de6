package tui

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// sparseSource is a list of which a filter lets few through: a page looks at 10 rows at
// most.
type sparseSource struct {
	n     int // rows
	every int // of them, one in so many is found
	calls int
	drop  map[string]bool // rows that are gone
	head  []string        // rows that came before all others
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

func newStringPager() pager[string] { return newPager(func(s string) string { return s }) }

// loadOnce has a list load once.
func (s *sparseSource) loadOnce(t *testing.T, l pager[string]) (pager[string], bool) {
	t.Helper()
	return l.applyPage(l.load(s.fetch)().(pageMsg[string]))
}

// A search that finds little goes on by itself, says how far it is, and ends.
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
			t.Errorf("after %d turns: got %q; want how far it is", turns, l.progressText())
		}
	}
	if want := []string{"row 0", "row 30", "row 60", "row 90"}; !slices.Equal(l.rows, want) || turns != 10 || l.scanned != 95 || l.progressText() != "" {
		t.Errorf("got %v after %d turns, %d rows looked at, %q; want %v after 10, 95 looked at", l.rows, turns, l.scanned, l.progressText(), want)
	}
	// A refresh looks at no more than its share again, and forgets nothing.
	s.calls = 0
	if l, again = s.loadOnce(t, l); again || len(l.rows) != 4 || s.calls != maxRefreshCalls {
		t.Errorf("refreshed: got %v, again %v, %d calls; want the four rows with %d calls", l.rows, again, s.calls, maxRefreshCalls)
	}
}

// A stopped search keeps what it found, drops what was in flight, and goes on when
// more is asked for.
func TestSearchStops(t *testing.T) {
	s := &sparseSource{n: 1000, every: 30}
	l, _ := s.loadOnce(t, newStringPager())
	inFlight := l.load(s.fetch)
	l, verb := l.stopSearch()
	if !verb || !strings.Contains(l.progressText(), "stopped after 10 rows") {
		t.Fatalf("got %v, %q; want it stopped", verb, l.progressText())
	}
	if after, again := l.applyPage(inFlight().(pageMsg[string])); again || len(after.rows) != 1 || after.scanned != 10 {
		t.Errorf("an answer after the stop: got %v; want it dropped", after.rows)
	}
	if _, verb := l.stopSearch(); verb {
		t.Error("got it stopped twice")
	}
	l, wanted := l.requestMore()
	if !wanted || !l.needsMore() {
		t.Fatal("got no more; want the search to go on")
	}
	if l, _ = s.loadOnce(t, l); l.scanned != 20 {
		t.Errorf("got %d rows looked at; want it to go on where it was", l.scanned)
	}
}

// An answer to an earlier question, another filter or sort, is dropped.
func TestStaleResponsesAreDropped(t *testing.T) {
	s := &sparseSource{n: 500, every: 1}
	l := newStringPager()
	old := l.load(s.fetch)
	l = l.restart()
	if got, again := l.applyPage(old().(pageMsg[string])); again || got.loaded || len(got.rows) > 0 {
		t.Errorf("got %v; want the answer dropped", got.rows)
	}
}

// The next page comes when it is asked for, and a refresh shows as many rows as
// before, at most maxRefreshRows of them read anew.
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
		if l, again = l.applyPage(l.load(big)().(pageMsg[string])); again {
			t.Error("got it to go on; want it to wait")
		}
	}
	for want := pageSize; want <= maxRows; want += pageSize {
		turn()
		if len(l.rows) != want {
			t.Fatalf("got %d rows; want %d", len(l.rows), want)
		}
		l, _ = l.requestMore()
	}
	if _, wanted := l.requestMore(); wanted || !strings.Contains(l.progressText(), "more rows exist") {
		t.Errorf("got more than %d rows", maxRows)
	}
	s.calls = 0
	turn()
	if len(l.rows) != maxRows || s.calls != 1 || l.next != strconv.Itoa(maxRows) {
		t.Errorf("refreshed: got %d rows by %d calls, next %s; want all of them by one", len(l.rows), s.calls, l.next)
	}
}

// A refresh takes rows away that are gone as far as it reads, adds new ones, and
// keeps those below without doubling one.
func TestRefreshKeepsLaterRows(t *testing.T) {
	s := &sparseSource{n: 60, every: 5}
	l := newStringPager()
	for again := true; again; {
		l, again = s.loadOnce(t, l)
	}
	s.drop, s.head = map[string]bool{"row 5": true}, []string{"new"}
	want := []string{"new", "row 0", "row 10", "row 15"}
	for i := 20; i < 60; i += 5 {
		want = append(want, fmt.Sprint("row ", i))
	}
	if l, _ = s.loadOnce(t, l); !slices.Equal(l.rows, want) {
		t.Errorf("got %v; want %v", l.rows, want)
	}
	// All of it went, and others came.
	s.every, s.head, s.n = 100, []string{"a", "b"}, 1000
	if l, _ = s.loadOnce(t, l); l.rows[0] != "a" || l.rows[1] != "b" {
		t.Errorf("got %v; want the new rows first", l.rows)
	}
}

// An error leaves what was there, and another page is not begun by it.
func TestErrorKeepsRows(t *testing.T) {
	s := &sparseSource{n: 9, every: 1}
	l, _ := s.loadOnce(t, newStringPager())
	after, again := l.applyPage(pageMsg[string]{generation: l.generation, refresh: true, err: errDisconnected})
	if again || len(after.rows) != 9 {
		t.Errorf("got %v, again %v; want the rows as they were", after.rows, again)
	}
	if emptyText, _ := newStringPager().applyPage(pageMsg[string]{err: errDisconnected}); emptyText.emptyText("none") != "could not be loaded" {
		t.Errorf("got %q; want it said", emptyText.emptyText("none"))
	}
}

// endlessSearchService is a service whose queues are found slowly.
type endlessSearchService struct {
	*fakeService
	at int64
}

func (d *endlessSearchService) Queues(context.Context, admin.QueueFilter) (p admin.Page[admin.Queue], err error) {
	d.at += 10_000
	return admin.Page[admin.Queue]{Next: "on", Looked: 10_000}, nil
}

// On the screen a search says how far it is; esc stops it, G has it go on, and a
// second esc takes the filter away.
func TestSearchOnScreen(t *testing.T) {
	t.Parallel()
	var m screen = newQueues(pane{env: env{svc: &endlessSearchService{fakeService: newEmptyService()}}})
	m, _ = m.update(tea.WindowSizeMsg{Width: 80, Height: 20})
	m, _ = m.update(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("/")})
	m, _ = m.update(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("x")})
	m, cmd := m.update(tea.KeyMsg{Type: tea.KeyEnter})
	for n := range 3 {
		if cmd == nil || cmd() != (reloadMsg{}) {
			t.Fatalf("turn %d: got no wish to go on", n)
		}
		m, cmd = m.update(m.load()())
	}
	see := func(text string) {
		t.Helper()
		if !strings.Contains(m.view(80, 20), text) {
			t.Errorf("got\n%s\nwant %q", m.view(80, 20), text)
		}
	}
	see("searching: 30,000 rows scanned (esc stops)")
	see("filter: x")
	m, _ = m.goBack()
	see("stopped after 30,000 rows (G continues)")
	m, cmd = m.update(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("G")})
	if cmd == nil {
		t.Error("got G to do nothing; want the search to go on")
	}
	see("searching")
	m, _ = m.goBack()
	m, _ = m.goBack()
	if strings.Contains(m.view(80, 20), "filter: x") {
		t.Error("got the filter still in force")
	}
}
