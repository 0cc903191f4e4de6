package tui

import (
	"context"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// pattern is a filter text, split into the fragments that must occur in order. An
// ellipsis separates fragments, so a shortened name or ID matches as it is displayed.
type pattern []string

// ellipses are the ways to type the mark of shortened text; ASCII terminals show "~".
var ellipses = strings.NewReplacer("...", "…", "~", "…")

func newPattern(text string) pattern {
	return strings.FieldsFunc(ellipses.Replace(strings.ToLower(text)), func(r rune) bool { return r == '…' })
}

// matchesAny reports whether any of the texts matches, ignoring case, either as it is
// stored, as it is displayed, or without the dashes of a fingerprint.
func (p pattern) matchesAny(texts ...string) bool {
	return len(p) == 0 || slices.ContainsFunc(texts, func(s string) bool {
		return p.occursIn(s) || p.occursIn(widget.Sanitise(s)) || p.occursIn(strings.ReplaceAll(s, "-", ""))
	})
}

func (p pattern) occursIn(s string) (found bool) {
	s = strings.ToLower(s)
	for _, part := range p {
		if _, s, found = strings.Cut(s, part); !found {
			return false
		}
	}
	return true
}

// filterByText filters the pages of f to the rows for which one of texts matches. Pages
// may come back short or empty; the list then continues the search.
func filterByText[T any](f fetchFunc[T], text string, texts func(T) []string) fetchFunc[T] {
	want := newPattern(text)
	if len(want) == 0 {
		return f
	}
	return func(ctx context.Context, p admin.Paging) (admin.Page[T], error) {
		p.Limit = admin.MaxPage
		page, err := f(ctx, p)
		page.Looked = max(page.Looked, int64(len(page.Items)))
		page.Items = slices.DeleteFunc(slices.Clone(page.Items), func(v T) bool { return !want.matchesAny(texts(v)...) })
		return page, err
	}
}

// searchHosts filters a list of hosts with the admin API's substring search. A key is
// searched for as its fingerprint. For a shortened text, the API searches for the longest
// fragment and filterByText does the rest.
func searchHosts[T any](text string, search func(ctx context.Context, text string, p admin.Paging) (admin.Page[T], error), texts func(T) []string) fetchFunc[T] {
	if key, err := wire.ParsePublicKey(text); err == nil {
		text = key.Fingerprint()
	}
	parts, longest := newPattern(text), ""
	if len(parts) > 0 {
		longest = slices.MaxFunc(parts, func(a, b string) int { return len(a) - len(b) })
	}
	f := func(ctx context.Context, p admin.Paging) (admin.Page[T], error) { return search(ctx, longest, p) }
	if len(parts) > 1 {
		return filterByText(f, text, texts)
	}
	return f
}

// matchingRows returns the rows of a table that match a filter text.
func matchingRows(rows []widget.Row, text string) []widget.Row {
	want := newPattern(text)
	return slices.DeleteFunc(rows, func(r widget.Row) bool { return !want.matchesAny(r.Cells...) && !want.matchesAny(r.ID) })
}
