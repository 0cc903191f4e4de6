//go:build integration && linux

package imagetest

import (
	"regexp"
	"strings"
	"testing"
)

const guidePage = "docs/deploy/railway.md"

var headingOrBlock = regexp.MustCompile("(?ms)^#+ ([^\n]+)$|^( *)```\\w*\n(.*?)^ *```$")

// A guide holds the code blocks under each heading of a version of the Railway guide.
type guide map[string][]string

func readGuide(t *testing.T, source string) guide {
	g := guide{}
	var section string
	for _, match := range headingOrBlock.FindAllStringSubmatch(readFile(t, source, guidePage), -1) {
		heading, indent, text := match[1], match[2], match[3]
		if heading != "" {
			section = heading
			continue
		}
		g[section] = append(g[section], strings.TrimSpace(strings.ReplaceAll(text, "\n"+indent, "\n")))
	}
	return g
}

// blocks returns a section's blocks. The caller states their number, so that a new one cannot go untested.
func (g guide) blocks(t *testing.T, section string, want int) []string {
	t.Helper()
	if got := len(g[section]); got != want {
		t.Fatalf("%s: got %d blocks under %q; want %d", guidePage, got, section, want)
	}
	return g[section]
}

// quoted returns a command or message that the guide gives in a sentence, or as part of a block.
func quoted(t *testing.T, command string) string {
	t.Helper()
	if !strings.Contains(readFile(t, repository, guidePage), command) {
		t.Fatalf("%s lacks %q", guidePage, command)
	}
	return command
}
