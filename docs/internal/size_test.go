package docs_test

import (
	"slices"
	"strings"
	"testing"
)

// outsideUserManual lists the pages and folders under docs that do not count towards its size.
var outsideUserManual = []string{
	"docs/reference/cli/", "docs/CHANGELOG.md", "docs/deploy/older-versions.md",
	// For contributors:
	"docs/CONTRIBUTING.md", "docs/develop/", "docs/reference/protocol.md", "docs/reference/lan.md",
	"docs/reference/benchmarks.md", "docs/reference/load-test.md",
}

// Words are counted as by wc -w.
func TestUserManualIsShort(t *testing.T) {
	t.Parallel()
	const limit = 80_000
	words := 0
	for _, p := range pages(t) {
		isOutside := slices.ContainsFunc(outsideUserManual, func(prefix string) bool { return strings.HasPrefix(p.name, prefix) })
		if strings.HasPrefix(p.name, "docs/") && !isOutside {
			words += len(strings.Fields(p.text))
		}
	}
	t.Logf("the user's manual has %d words", words)
	if words >= limit {
		t.Errorf("got %d words; want under %d: remove what is said twice, or move internals to docs/develop", words, limit)
	}
}
