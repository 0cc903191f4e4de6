package admin_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
)

// Paging through a list gives the same rows for any page size, and the number of rows
// examined stays proportional to the rows returned.
func TestListsInPages(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.populate()
	for _, l := range r.listers() {
		want, next, examined, err := l.page(t.Context(), admin.Paging{Limit: admin.MaxPage})
		if err != nil || len(want) < 18 || next != "" {
			t.Fatalf("%s: got %d rows, next %q, %v; want all", l.name, len(want), next, err)
		}
		if maxExamined := 2*len(want) + 20; examined > int64(maxExamined) { // some lists also examine shares or denials
			t.Errorf("%s: examined %d rows; want at most %d", l.name, examined, maxExamined)
		}
		for _, limit := range []int{1, 5, 18} {
			if got := l.readAll(t, limit, func(int) {}); !slices.Equal(got, want) {
				t.Errorf("%s, pages of %d:\ngot  %q\nwant %q", l.name, limit, got, want)
			}
		}
	}
}

// Each unchanged row appears on exactly one page, even while other rows are added, removed
// and reordered.
func TestPagingWhileRowsChange(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.populate()
	n := 0
	for _, l := range r.listers() {
		before, _, _, err := l.page(t.Context(), admin.Paging{Limit: admin.MaxPage})
		noErrors(t, err)
		want := stable(before)
		if len(want) < 9 {
			t.Fatalf("%s: got %d stable rows; want some", l.name, len(want))
		}
		got := stable(l.readAll(t, 4, func(page int) {
			if page < 5 { // stop changing rows, or the list might never end
				r.changeRows(n)
				n++
			}
		}))
		if !slices.Equal(got, want) {
			t.Errorf("%s:\ngot  %q\nwant %q", l.name, got, want)
		}
	}
}

// The number of rows that a first page examines does not depend on the size of the store.
func TestCostOfAFirstPage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.populate()
	for round := range 2 {
		for _, l := range r.listers() {
			rows, next, examined, err := l.page(t.Context(), admin.Paging{Limit: 5})
			if err != nil || len(rows) != 5 || next == "" {
				t.Fatalf("%s: got %q, next %q, %v; want five rows and more", l.name, rows, next, err)
			}
			maxExamined := int64(5)
			switch l.name {
			case "items of a sender": // also examines shares
				maxExamined = 15
			case "blocked enrolments": // also examines denials
				maxExamined = 30
			}
			if examined > maxExamined {
				t.Errorf("%s: examined %d rows; want at most %d", l.name, examined, maxExamined)
			}
		}
		for n := range 8 {
			r.changeRows(8*round + n)
		}
	}
}

// Invalid paging arguments return a one-line ErrBadRequest.
func TestBadPaging(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.populate()
	for _, l := range r.listers() {
		for _, p := range []admin.Paging{
			{}, {Limit: -1}, {Limit: admin.MaxPage + 1}, {Limit: 1, After: "x"}, {Limit: 1, After: "%"}, {Limit: 1, After: strings.Repeat("A", 5000)},
		} {
			rows, next, _, err := l.page(t.Context(), p)
			if !errors.Is(err, admin.ErrBadRequest) || len(rows) > 0 || next != "" || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s, %.60v: got %d rows, %q, %v; want a bad request in one line", l.name, p, len(rows), next, err)
			}
		}
	}
	r.foreignCursors()
}

// foreignCursors checks that each list rejects the cursors of lists with a different order.
func (r *rig) foreignCursors() {
	r.t.Helper()
	quarantine := func(name, kind, target string) lister {
		return listerOf(name, func(ctx context.Context, p admin.Paging) (admin.Page[admin.Quarantined], error) {
			f := admin.QuarantineFilter{Paging: p, Kind: kind}
			if target != "" {
				f.Target = key(target)
			}
			return r.Quarantine(ctx, f)
		}, func(q admin.Quarantined) string { return q.Kind })
	}
	lists := append(r.listers(),
		quarantine("held", admin.QuarantineHeld, ""), quarantine("held for one", admin.QuarantineHeld, "stable-00"),
		quarantine("quarantine for one", "", "stable-00"),
		quarantine("refused", admin.QuarantineRefused, ""), quarantine("refused for one", admin.QuarantineRefused, "stable-00"))
	// orders maps a list to the cursor kinds that it accepts. A list that is missing here
	// accepts only its own.
	orders := map[string][]string{
		"items": {"items"}, "items of a sender": {"items"},
		"deliveries": {"deliveries"}, "deliveries in review": {"deliveries"},
		"quarantine": {"held", "refused"}, "held": {"held"}, "held for one": {"held"}, "quarantine for one": {"held"},
		"refused": {"refused"}, "refused for one": {"refused"},
	}
	for _, l := range lists {
		if orders[l.name] == nil {
			orders[l.name] = []string{l.name}
		}
	}
	tried := 0
	for _, of := range lists {
		for i, limit := range []int{1, 20} { // 20 gets past the quarantine's 18 held items
			_, after, _, err := of.page(r.t.Context(), admin.Paging{Limit: limit})
			noErrors(r.t, err)
			order := orders[of.name][min(i, len(orders[of.name])-1)]
			for _, l := range lists {
				if after == "" || slices.Contains(orders[l.name], order) {
					continue
				}
				tried++
				rows, _, _, err := l.page(r.t.Context(), admin.Paging{Limit: 5, After: after})
				if !errors.Is(err, admin.ErrBadRequest) || len(rows) > 0 {
					r.t.Errorf("%s with a cursor from %s: got %d rows, %v; want a bad request", l.name, of.name, len(rows), err)
				}
			}
		}
	}
	if tried < 16*15 {
		r.t.Errorf("got %d pairs; want all lists with the cursors of all others", tried)
	}
}
