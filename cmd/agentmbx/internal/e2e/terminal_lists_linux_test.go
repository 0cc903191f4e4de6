package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// fittedList runs a list on a terminal of 80 columns, checks that it fits and has no timestamps, and returns it with its titles.
func fittedList(t *testing.T, lastText string, args ...string) (list, titles string) {
	t.Helper()
	list = testkit.WithoutSlowNotices(strings.ReplaceAll(terminalOutput(t, lastText, args...), "\r", ""))
	for line := range strings.Lines(list) {
		if ansi.StringWidth(line) > 80 {
			t.Errorf("got the line %q; want at most 80 cells", line)
		}
	}
	if regexp.MustCompile(`T\d\d:\d\d`).MatchString(list) {
		t.Errorf("got\n%s\nwant ages in place of timestamps", list)
	}
	titles = titlesOf(list)
	lacksTimes := strings.HasSuffix(titles, "VERSION ITEMS") // a long host name leaves no space for them
	if !lacksTimes && !strings.Contains(list, " ago") {
		t.Errorf("got\n%s\nwant an age", list)
	}
	return list, titles
}

func titlesOf(list string) string {
	heading, _, _ := strings.Cut(list, "\n")
	return strings.Join(strings.Fields(heading), " ")
}

func pipedTitles(t *testing.T, args ...string) string {
	t.Helper()
	code, list, _ := command(t, nil, args...)
	testkit.Equal(t, "the exit code", code, 0)
	return titlesOf(list)
}

func TestHostsFitATerminal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p, host := serve(t, dir), newClient(strings.Repeat("a", 60)+"-07")
	host.enrol(t, p.url)
	wantPull(t, host, p, 0)
	args := []string{"relay", "admin", "hosts", "--store-dir", dir}
	list, titles := fittedList(t, "1 host", args...)
	testkit.Equal(t, "the titles", titles, "HOST FINGERPRINT STATE PRESENCE VERSION ITEMS")
	if !strings.Contains(list, "a-07 ") || strings.Count(list, "…") != 1 {
		t.Errorf("got\n%s\nwant only the name shortened, in its middle", list)
	}
	testkit.Equal(t, "the titles in a pipe", pipedTitles(t, args...), "HOST FINGERPRINT STATE ACCOUNT ENROLLED LAST SEEN SENDERS ITEMS BYTES PRESENCE VERSION WATCH")
}

func TestQueuesAndBackupsFitATerminal(t *testing.T) {
	t.Parallel()
	_, dir, _, _ := serveWithBackup(t)
	queues := []string{"relay", "admin", "queues", "--store-dir", dir}
	_, titles := fittedList(t, "1 queue", queues...)
	testkit.Equal(t, "the titles of queues", titles, "HOST FINGERPRINT STATE PRESENCE ITEMS BYTES HELD OLDEST")
	testkit.Equal(t, "those in a pipe", pipedTitles(t, queues...), "HOST FINGERPRINT STATE ITEMS BYTES HELD OLDEST ACCOUNT PRESENCE")

	code, _, _ := command(t, nil, "relay", "backup", "--store-dir", dir)
	testkit.Equal(t, "the exit code", code, 0)
	backups := []string{"relay", "backups", "--store-dir", dir}
	_, titles = fittedList(t, ".db", backups...)
	titles = strings.Replace(titles, " BYTES", "", 1) // whether it fits depends on the age
	testkit.Equal(t, "the titles of backups", titles, "TAKEN STATUS COPIES ITEMS NAME")
	testkit.Equal(t, "those in a pipe", pipedTitles(t, backups...), "N TAKEN AGE BYTES ITEMS VERIFIED ENCRYPTED FILE PROBLEM")
}
