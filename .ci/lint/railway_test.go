package lint

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// badRailwayCommands match Railway CLI commands that are deprecated, fail or expose a secret.
var badRailwayCommands = []struct {
	pattern      *regexp.Regexp
	example, fix string
}{
	{regexp.MustCompile("railway var(iable)?s?\\b[^`\n]* --set\\b"),
		"railway variables --skip-deploys \\\n  --set A=1", "use railway variable set"},
	{regexp.MustCompile("(?m)railway variables? set\\b[^`\n]* [\"']?\\w+=(\"\"|'')?[\"']?( |`|$)"),
		`railway variable set "A=" --skip-deploys`, "use railway variable delete: an empty value fails before CLI 5.34.1"},
	{regexp.MustCompile("railway variables? set\\b[^`\n]*(_KEY|_IDENTITY|_DSN|MBX_ALERTS)=[^'\n]"),
		`railway variable set "MBX_RELAY_KEY=$key"`, "pass a secret with --stdin"},
	{regexp.MustCompile("railway variables? delete\\b[^`\n]* --skip-deploys"),
		"railway variable delete A --skip-deploys", "delete has no --skip-deploys"},
	{regexp.MustCompile(`railway volume files (download|upload|list|delete|rename)\b`),
		"railway volume files download /a ./a --volume v", "put --volume NAME before the subcommand"},
}

func joinContinuedLines(text string) string { return strings.ReplaceAll(text, "\\\n", " ") }

func TestRailwayCommandsAreCurrent(t *testing.T) {
	t.Parallel()
	for _, bad := range badRailwayCommands {
		if !bad.pattern.MatchString(joinContinuedLines(bad.example)) {
			t.Errorf("%s does not match %q", bad.pattern, bad.example)
		}
	}
	scanned := 0
	for _, f := range readAll(t, mayQuoteCommands) {
		if !strings.Contains(f.text, "railway ") {
			continue
		}
		scanned++
		text := joinContinuedLines(f.text)
		for _, bad := range badRailwayCommands {
			for _, command := range bad.pattern.FindAllString(text, -1) {
				t.Errorf("%s: %q: %s", f.name, command, bad.fix)
			}
		}
	}
	if scanned < 10 {
		t.Errorf("scanned %d files; want every file that mentions railway", scanned)
	}
}

func mayQuoteCommands(name string) bool {
	if name == ".ci/lint/railway_test.go" { // it quotes the old forms
		return false
	}
	return slices.Contains([]string{".go", ".md", ".sh", ".toml", ".ts", ".txtar", ".golden"}, path.Ext(name))
}

func TestRailwaySSHNeedsAKey(t *testing.T) {
	t.Parallel()
	if !strings.Contains(read(t, "docs/deploy/railway.md").text, "railway ssh keys add") {
		t.Error("docs/deploy/railway.md uses railway ssh but does not say how to register a key")
	}
}
