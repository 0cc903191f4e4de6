package lint

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var evidence = regexp.MustCompile("`([a-z0-9/]+) (Test\\w+|\\w+\\.txtar)`")

// TestThreatsAreTested checks that every threat names a test, and that each of those
// tests exists in the named package.
func TestThreatsAreTested(t *testing.T) {
	t.Parallel()
	sources := make(map[string]string) // test source, by package folder
	threats := 0
	for _, cells := range read(t, "docs/reference/threat-model.md").tableRows() {
		if len(cells) != 4 || strings.TrimSpace(cells[0]) == "Threat" {
			continue
		}
		threats++
		found := evidence.FindAllStringSubmatch(cells[3], -1)
		if len(found) == 0 {
			t.Errorf("%q names no test", strings.TrimSpace(cells[0]))
		}
		for _, m := range found {
			dir := m[1]
			if strings.HasSuffix(m[2], ".txtar") {
				if _, err := os.Stat(filepath.Join(root, dir, "testdata", "script", m[2])); err != nil {
					t.Errorf("%q: %v", strings.TrimSpace(cells[0]), err)
				}
				continue
			}
			if _, known := sources[dir]; !known {
				sources[dir] = testSource(t, dir)
			}
			if !strings.Contains(sources[dir], "\nfunc "+m[2]+"(") {
				t.Errorf("%q: %s has no %s", strings.TrimSpace(cells[0]), m[1], m[2])
			}
		}
	}
	if threats < 40 {
		t.Errorf("got %d threats; want all of them", threats)
	}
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
