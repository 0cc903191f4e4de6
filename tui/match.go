package tui

import (
	"context"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
)

// pattern is a filter text, split into the fragments that must occur in order. An
// ellipsis separates fragments, so a shortened name or ID matches as it is displayed.
type pattern []string

// ellipses are the ways to type the mark of shortened text; ASCII terminals show "~".
var ellipses = strings.NewReplacer("...", "…", "~", "…")

func newPattern(text string) pattern {
	return strings.FieldsFunc(ellipses.Replace(strings.ToLower(text)), func(r rune) bool { return r == '…' })
}

// matches reports whether any of the texts matches, ignoring case, either as it is
// stored, as it is displayed, or without the dashes of a fingerprint.
func (p pattern) matches(texts ...string) bool {
	return len(p) == 0 || slices.ContainsFunc(texts, func(s string) bool {
		return p.in(s) || p.in(clean(s)) || p.in(strings.ReplaceAll(s, "-", ""))
	})
}

func (p pattern) in(s string) (found bool) {
	s = strings.ToLower(s)
	for _, part := range p {
		if _, s, found = strings.Cut(s, part); !found {
			return false
		}
	}
	return true
}

// matching filters the pages of f to the rows for which one of texts matches. Pages
// may come back short or empty; the list then continues the search.
func matching[T any](f fetch[T], text string, texts func(T) []string) fetch[T] {
	want := newPattern(text)
	if len(want) == 0 {
		return f
	}
	return func(ctx context.Context, p admin.Paging) (admin.Page[T], error) {
		p.Limit = admin.MaxPage
		page, err := f(ctx, p)
		page.Looked = max(page.Looked, int64(len(page.Items)))
		page.Items = slices.DeleteFunc(slices.Clone(page.Items), func(v T) bool { return !want.matches(texts(v)...) })
		return page, err
	}
}
