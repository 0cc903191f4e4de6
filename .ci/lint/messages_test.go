package lint

import (
	"regexp"
	"strings"
	"testing"
)

var (
	quoted = regexp.MustCompile("`([^`]+)`")
	verb   = regexp.MustCompile(`%[-+#0-9.]*[a-z]`)
)

// Every message quoted in a troubleshooting table must appear verbatim in the source. In a
// quotation, "…" matches a fmt verb.
func TestQuotedMessages(t *testing.T) {
	t.Parallel()
	source := programText(t)
	checkQuotedMessages(t, source, read(t, "docs/troubleshoot/README.md"), 15)
	checkQuotedMessages(t, source, read(t, "docs/troubleshoot/conditions.md"), 0)
	checkQuotedMessages(t, source, read(t, "docs/troubleshoot/tasks.md"), 5)

	replicas := read(t, "docs/operate/replicas.md")
	_, section, _ := strings.Cut(replicas.text, "\n## Troubleshoot\n")
	replicas.text, _, _ = strings.Cut(section, "\n## ")
	checkQuotedMessages(t, source, replicas, 5)
}

// checkQuotedMessages checks the messages in the first column of a page's tables.
func checkQuotedMessages(t *testing.T, source string, page file, atLeast int) {
	t.Helper()
	found := 0
	for _, cells := range page.tableRows() {
		for _, m := range quoted.FindAllStringSubmatch(cells[0], -1) {
			message := strings.TrimPrefix(m[1], "503 ")
			if strings.HasPrefix(message, "/") || strings.HasPrefix(message, "agentmbx ") || !strings.ContainsAny(message, " _") {
				continue // a path, command or name, not a message
			}
			found++
			if !sourceHasMessage(source, message) {
				t.Errorf("%s: the program says nothing like %q", page.name, message)
			}
		}
	}
	if found < atLeast {
		t.Errorf("%s: got %d messages in its tables; want at least %d", page.name, found, atLeast)
	}
}

// sourceHasMessage reports whether source contains message, ignoring any "…" at its ends.
func sourceHasMessage(source, message string) bool {
	for _, known := range []string{"backup", "drill"} { // job names are filled in by a fmt verb
		if strings.Contains(source, strings.ReplaceAll(message, known, "…")) {
			return true
		}
	}
	return strings.Contains(source, message) || strings.Contains(source, strings.Trim(message, "… "))
}

// programText returns the program's source, with each fmt verb replaced by ….
func programText(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	for _, f := range readAll(t, isCode) {
		b.WriteString(f.text)
	}
	return verb.ReplaceAllString(b.String(), "…")
}
