package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The table of docs/evidence.md is that of the program.
func TestEvidenceSettingsPage(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/evidence.md")
	if err != nil {
		t.Fatal(err)
	}
	table := new(EvidenceSettings).Table()
	for _, st := range table {
		def := "none"
		if st.def != "" {
			def = "`" + st.def + "`"
		}
		doc := st.doc
		if st.secret {
			doc += " (*secret*)"
		}
		if row := "| `" + st.Env[0] + "` | " + def + " | " + st.want + " | " + doc + " |\n"; !strings.Contains(string(page), row) {
			t.Errorf("docs/evidence.md lacks the line\n%s", row)
		}
	}
	_, settings, _ := strings.Cut(string(page), "\n## Settings\n")
	if n := len(regexp.MustCompile("(?m)^\\| `(IBEX|MBX)_[A-Z_]+` \\|").FindAllString(settings, -1)); n != len(table) {
		t.Errorf("got %d variables in the table; want %d", n, len(table))
	}
}

// Every row of the table says what it is for and what it takes; every variable that
// the program reads is on the page.
func TestSettingsPageIsWhole(t *testing.T) {
	page := string(Page())
	for _, st := range new(Settings).Table() {
		if st.doc == "" || st.want == "" || strings.ContainsAny(st.doc, "\n\r") {
			t.Errorf("%s: got doc %q, want %q; want a line of each", st.Key, st.doc, st.want)
		}
		for _, name := range append([]string{st.Key}, st.Env...) {
			if n := strings.Count(page, "| `"+name+"`") + strings.Count(page, "<br>`"+name+"`"); n != 1 {
				t.Errorf("%s: got %d rows of it; want one", name, n)
			}
		}
	}
	files, err := filepath.Glob("*.go")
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
