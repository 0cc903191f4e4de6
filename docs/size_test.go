package docs_test

import (
	"regexp"
	"strings"
	"testing"
)

// reference matches the pages that do not count towards the manual's size.
var reference = regexp.MustCompile(`^docs/(cli/|adr/|(settings|tui|protocol)\.md$)`)

func TestSizeLimits(t *testing.T) {
	t.Parallel()
	const maxLines, maxWords = 120, 30000
	if lines := strings.Count(read(t, "README.md").text, "\n"); lines > maxLines {
		t.Errorf("README.md has %d lines; want at most %d", lines, maxLines)
	}
	words := 0
	for _, p := range pages(t) {
		if p.name != "README.md" && !reference.MatchString(p.name) {
			words += len(strings.Fields(p.text))
		}
	}
	if words > maxWords {
		t.Errorf("the manual has %d words; want at most %d", words, maxWords)
	}
}
