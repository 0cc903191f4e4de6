package kit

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

// Matches reports whether each term matches one of a row's texts.
func (q Query) Matches(texts ...string) bool {
	return !slices.ContainsFunc(q.Terms, func(term string) bool { return !newPattern(term).matchesAny(texts...) })
}

// Search returns the text for the admin API's substring search of hosts: the longest fragment
// of any term, with a key as its fingerprint.
func (q Query) Search() (longest string) {
	for _, term := range q.Terms {
		if key, err := wire.ParsePublicKey(term); err == nil {
			return key.Fingerprint()
		}
		for _, part := range newPattern(term) {
			if len(part) > len(longest) {
				longest = part
			}
		}
	}
	return longest
}

// Matching filters the pages of f to the rows whose texts match q. Pages may come back short or
// empty; the list then continues the search.
func Matching[T any](f Fetch[T], q Query, texts func(T) []string) Fetch[T] {
	if len(q.Terms) == 0 {
		return f
	}
	return func(ctx context.Context, p admin.Paging) (admin.Page[T], error) {
		p.Limit = admin.MaxPage
		page, err := f(ctx, p)
		page.Looked = max(page.Looked, int64(len(page.Items)))
		page.Items = slices.DeleteFunc(slices.Clone(page.Items), func(v T) bool { return !q.Matches(texts(v)...) })
		return page, err
	}
}
