package docs_test

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// generatedPages lists the pages and folders that make docs writes in full.
var generatedPages = []string{"docs/reference/cli/", "docs/reference/settings.md", "docs/reference/tui.md"}

// contributorPages lists the pages and folders under docs that are not a part of the user's manual.
var contributorPages = []string{
	"docs/CONTRIBUTING.md", "docs/develop/", "docs/reference/protocol.md", "docs/reference/lan.md",
	"docs/reference/benchmarks.md", "docs/reference/load-test.md",
}

// isAmong reports whether the page is in the list, or in one of its folders.
func (p page) isAmong(list []string) bool {
	return slices.ContainsFunc(list, func(prefix string) bool { return strings.HasPrefix(p.name, prefix) })
}

// wordsExcept counts the words under docs as wc -w does, without the listed pages.
func wordsExcept(t *testing.T, omitted []string) int {
	words := 0
	for _, p := range pages(t) {
		if strings.HasPrefix(p.name, "docs/") && !p.isAmong(omitted) {
			words += len(strings.Fields(p.text))
		}
	}
	return words
}

func TestUserManualIsShort(t *testing.T) {
	t.Parallel()
	const limit = 62_000
	words := wordsExcept(t, slices.Concat(contributorPages, []string{"docs/reference/cli/", "docs/CHANGELOG.md"}))
	t.Logf("the user's manual has %d words", words)
	if words > limit {
		t.Errorf("got %d words; want at most %d: remove what is said twice, and rules that no user acts on", words, limit)
	}
}

// Moving text out of the user's manual does not make the documentation shorter.
func TestAllDocumentsAreShort(t *testing.T) {
	t.Parallel()
	const limit = 103_000
	words := wordsExcept(t, generatedPages)
	t.Logf("the pages that are not generated have %d words", words)
	if words >= limit {
		t.Errorf("got %d words; want under %d: explain a package's details in its comments", words, limit)
	}
}

// Only the indexes and the contributors' pages may link to docs/develop.
func TestUserManualNeedsNoInternals(t *testing.T) {
	t.Parallel()
	for _, p := range pages(t) {
		if !strings.HasPrefix(p.name, "docs/") || p.name == "docs/README.md" || p.isAmong(contributorPages) {
			continue
		}
		for _, to := range p.links() {
			if strings.HasPrefix(path.Join(path.Dir(p.name), to), "docs/develop/") {
				t.Errorf("%s links to %s; state there what a user needs", p.name, to)
			}
		}
	}
}
