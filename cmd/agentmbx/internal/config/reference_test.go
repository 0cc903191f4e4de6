package config

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every setting has a description and a syntax, and every variable that the program reads
// is on the page.
func TestSettingsPageIsComplete(t *testing.T) {
	page := string(Page())
	for _, st := range append(new(Settings).Table(), new(EvidenceSettings).Table()...) {
		if st.doc == "" || st.value.syntax().expected == "" || strings.ContainsAny(st.doc, "\n\r") {
			t.Errorf("%s: got doc %q, want %q; want a line of each", st.Key, st.doc, st.value.syntax().expected)
		}
		for _, name := range append([]string{st.name()}, st.variableNames()...) {
			if n := strings.Count(page, "| `"+name+"`") + strings.Count(page, "<br>`"+name+"`"); n != 1 {
				t.Errorf("%s: got %d rows of it; want one", name, n)
			}
		}
	}
	var files []string
	err := filepath.WalkDir("..", func(file string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(file, ".go") && !strings.Contains(file, "clitest") {
			files = append(files, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	read := regexp.MustCompile(`"(MBX_[A-Z0-9_]+)"`)
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range read.FindAllStringSubmatch(string(text), -1) {
			if name := m[1]; !strings.HasSuffix(name, "_") && !strings.Contains(page, "`"+name+"`") {
				t.Errorf("%s reads %s, which is not on the page: add it to otherVariables", file, name)
			}
		}
	}
}
