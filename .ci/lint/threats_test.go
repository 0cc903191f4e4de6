package docs_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	evidence = regexp.MustCompile("`([a-z0-9/]+) (Test\\w+|\\w+\\.txtar)`")
	tableRow = regexp.MustCompile(`(?m)^\| .* \|$`)
)

// TestThreatsAreTested checks that every threat names a test, and that each of those
// tests exists in the named package.
func TestThreatsAreTested(t *testing.T) {
	t.Parallel()
	p := read(t, "docs/threat-model.md")
	sources := make(map[string]string) // test source, by package folder
	threats := 0
	for _, row := range tableRow.FindAllString(p.prose, -1) {
		cells := strings.Split(strings.Trim(row, "|"), "|")
		if len(cells) != 4 || strings.TrimSpace(cells[0]) == "Threat" {
			continue
		}
		threats++
		found := evidence.FindAllStringSubmatch(cells[3], -1)
		if len(found) == 0 {
			t.Errorf("%q names no test", strings.TrimSpace(cells[0]))
		}
		for _, m := range found {
			dir := filepath.Join(root, filepath.FromSlash(m[1]))
			if strings.HasSuffix(m[2], ".txtar") {
				if _, err := os.Stat(filepath.Join(dir, "testdata", "script", m[2])); err != nil {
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
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, f := range files {
		src, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		b.Write(src)
	}
	return b.String()
}
