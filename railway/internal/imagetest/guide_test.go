//go:build integration && linux

package imagetest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// guidePages are the pages whose blocks the tests run. Earlier releases lack some of them.
var guidePages = []string{"docs/deploy/railway.md", "docs/deploy/railway-recovery.md", "docs/reference/railway.md"}

// changelogPage has the section newVariablesSection. The tests use nothing else from it.
const changelogPage = "docs/CHANGELOG.md"

func readPages(t *testing.T, source string) (text string) {
	for _, page := range guidePages {
		content, err := os.ReadFile(filepath.Join(source, page))
		if source == repository || !errors.Is(err, fs.ErrNotExist) {
			testkit.NoError(t, err)
		}
		text += string(content)
	}
	return text
}

var headingOrBlock = regexp.MustCompile("(?ms)^#+ ([^\n]+)$|^( *)```\\w*\n(.*?)^ *```$")

// A guide holds the code blocks under each heading of a version of the Railway guide.
type guide map[string][]string

func readGuide(t *testing.T, source string) guide {
	g := parseGuide(readPages(t, source))
	g[newVariablesSection] = parseGuide(readFile(t, source, changelogPage))[newVariablesSection]
	return g
}

func parseGuide(markdown string) guide {
	g := guide{}
	var section string
	for _, match := range headingOrBlock.FindAllStringSubmatch(markdown, -1) {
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
		t.Fatalf("got %d blocks under %q in the guide; want %d", got, section, want)
	}
	return g[section]
}

// quoted returns a command or message that the guide gives in a sentence, or as part of a block.
func quoted(t *testing.T, command string) string {
	t.Helper()
	if !strings.Contains(readPages(t, repository), command) {
		t.Fatalf("the guide lacks %q", command)
	}
	return command
}
