package service_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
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
//
//test:slow
func TestPagingWhileRowsChange(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.populate()
	n := 0
	for _, l := range r.listers() {
		before, _, _, err := l.page(t.Context(), admin.Paging{Limit: admin.MaxPage})
		testkit.NoError(t, err)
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
			if !errors.Is(err, errkind.ErrBadRequest) || len(rows) > 0 || next != "" || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s, %.60v: got %d rows, %q, %v; want a bad request in one line", l.name, p, len(rows), next, err)
			}
		}
	}
	r.foreignCursors()
}

// foreignCursors checks that each list rejects the cursors of lists with a different order.
func (r *rig) foreignCursors() {
	r.T.Helper()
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
			_, after, _, err := of.page(r.T.Context(), admin.Paging{Limit: limit})
			testkit.NoError(r.T, err)
			order := orders[of.name][min(i, len(orders[of.name])-1)]
			for _, l := range lists {
				if after == "" || slices.Contains(orders[l.name], order) {
					continue
				}
				tried++
				rows, _, _, err := l.page(r.T.Context(), admin.Paging{Limit: 5, After: after})
				if !errors.Is(err, errkind.ErrBadRequest) || len(rows) > 0 {
					r.T.Errorf("%s with a cursor from %s: got %d rows, %v; want a bad request", l.name, of.name, len(rows), err)
				}
			}
		}
	}
	if tried < 16*15 {
		r.T.Errorf("got %d pairs; want all lists with the cursors of all others", tried)
	}
}

// An invalid query returns a one-line error.
func TestInvalidQueries(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	ctx := t.Context()
	long, notText := strings.Repeat("x", 201), "\xff"
	for name, ask := range map[string]func() error{
		"queues, sort":      func() error { _, err := r.Queues(ctx, admin.QueueFilter{Paging: firstPage, Sort: "age"}); return err },
		"queues, long text": func() error { _, err := r.Queues(ctx, admin.QueueFilter{Paging: firstPage, Text: long}); return err },
		"queues, no text":   func() error { _, err := r.Queues(ctx, admin.QueueFilter{Paging: firstPage, Text: notText}); return err },
		"shares, no target": func() error { _, err := r.Shares(ctx, admin.ShareFilter{Paging: firstPage}); return err },
		"items, kind":       func() error { _, err := r.Items(ctx, admin.ItemFilter{Paging: firstPage, Kind: "mail"}); return err },
		"items, long id": func() error {
			_, err := r.Items(ctx, admin.ItemFilter{Paging: firstPage, ID: strings.Repeat("x", 301)})
			return err
		},
		"items, id":       func() error { _, err := r.Items(ctx, admin.ItemFilter{Paging: firstPage, ID: notText}); return err },
		"item, no target": func() error { _, err := r.Item(ctx, relay.ItemRef{Seq: 1}); return err },
		"item, no seq":    func() error { _, err := r.Item(ctx, relay.ItemRef{Target: key("beta")}); return err },
		"enrolments, state": func() error {
			_, err := r.Enrolments(ctx, admin.EnrolmentFilter{Paging: firstPage, State: "dead"})
			return err
		},
		"enrolments, text": func() error {
			_, err := r.Enrolments(ctx, admin.EnrolmentFilter{Paging: firstPage, Text: long})
			return err
		},
		"enrolments, account": func() error {
			_, err := r.Enrolments(ctx, admin.EnrolmentFilter{Paging: firstPage, Account: long})
			return err
		},
		"enrolment, no key":   func() error { _, err := r.Enrolment(ctx, wire.PublicKey{}); return err },
		"sender list, no key": func() error { _, err := r.SenderList(ctx, wire.PublicKey{}); return err },
		"resolve nothing":     func() error { _, err := r.Resolve(ctx, " \n"); return err },
		"resolve a long text": func() error { _, err := r.Resolve(ctx, long); return err },
		"denials, fingerprint": func() error {
			_, err := r.Denials(ctx, admin.DenialFilter{Paging: firstPage, HostFP: "beta"})
			return err
		},
		"quarantine, kind": func() error {
			_, err := r.Quarantine(ctx, admin.QuarantineFilter{Paging: firstPage, Kind: "poison"})
			return err
		},
		"log, no limit":  func() error { _, err := r.Log(ctx, admin.LogFilter{}); return err },
		"log, long text": func() error { _, err := r.Log(ctx, admin.LogFilter{Limit: 1, Text: long}); return err },
		"log, long op":   func() error { _, err := r.Log(ctx, admin.LogFilter{Limit: 1, Op: long}); return err },
	} {
		if err := ask(); !errors.Is(err, errkind.ErrBadRequest) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v; want a bad request in one line", name, err)
		}
	}
	items, err := r.Items(ctx, admin.ItemFilter{Paging: admin.Paging{Limit: 1}})
	if err != nil || items.Next == "" {
		t.Fatalf("got %+v, %v; want more than one item", items, err)
	}
	other := key("beta")
	if items.Items[0].Target == other {
		other = key("gamma")
	}
	if _, err := r.Items(ctx, admin.ItemFilter{Paging: admin.Paging{Limit: 1, After: items.Next}, Target: other}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("a cursor of another target: got %v; want a bad request", err)
	}
}
