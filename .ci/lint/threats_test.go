package lint

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	evidence   = regexp.MustCompile("`([a-z0-9/]+) (Test\\w+|\\w+\\.txtar)`")
	linkMarkup = regexp.MustCompile(`\[|\]\([^)]*\)`)
)

// TestThreatsAreTested checks that the threat model and the table of tests list the same
// threats, that every threat names a test, and that each test exists in the named package.
func TestThreatsAreTested(t *testing.T) {
	t.Parallel()
	threats := threatRows(t, "docs/reference/threat-model.md")
	tested := threatRows(t, "docs/develop/threat-tests.md")
	for threat := range tested {
		if _, ok := threats[threat]; !ok {
			t.Errorf("%q is not in the threat model", threat)
		}
	}
	sources := make(map[string]string) // test source, by package folder
	for threat := range threats {
		found := evidence.FindAllStringSubmatch(tested[threat], -1)
		if len(found) == 0 {
			t.Errorf("%q has no test in docs/develop/threat-tests.md", threat)
		}
		for _, m := range found {
			dir := m[1]
			if strings.HasSuffix(m[2], ".txtar") {
				if _, err := os.Stat(filepath.Join(root, dir, "testdata", "script", m[2])); err != nil {
					t.Errorf("%q: %v", threat, err)
				}
				continue
			}
			if _, known := sources[dir]; !known {
				sources[dir] = testSource(t, dir)
			}
			if !strings.Contains(sources[dir], "\nfunc "+m[2]+"(") {
				t.Errorf("%q: %s has no %s", threat, m[1], m[2])
			}
		}
	}
	if len(threats) < 40 {
		t.Errorf("got %d threats; want all of them", len(threats))
	}
}

// threatRows returns the rows of a page's threat tables, by "heading: threat".
func threatRows(t *testing.T, page string) map[string]string {
	t.Helper()
	rows := make(map[string]string)
	for section := range strings.SplitSeq(read(t, page).text, "\n## ") {
		heading, _, _ := strings.Cut(section, "\n")
		_, table, _ := strings.Cut(section, "\n| Threat |")
		for _, cells := range (file{text: table}).tableRows() {
			threat := heading + ": " + linkMarkup.ReplaceAllString(strings.TrimSpace(cells[0]), "")
			rows[threat] += strings.Join(cells[1:], "|")
		}
	}
	return rows
}

// testSource returns the concatenated test files in dir.
func testSource(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	for _, f := range readAll(t, func(name string) bool { return isTest(name) && path.Dir(name) == dir }) {
		b.WriteString(f.text)
	}
	return b.String()
}
