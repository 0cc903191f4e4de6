package config

import (
	"strings"
	"testing"
)

// Every setting has a description, a syntax and one row on the page.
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
}
