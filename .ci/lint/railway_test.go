package docs_test

import (
	"io/fs"
	"os"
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
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "node_modules"}, d.Name()):
			return fs.SkipDir
		case name == "docs/railway_test.go" || name == "docs/CHANGELOG.md": // both quote the old forms
			return nil
		case !slices.Contains([]string{".go", ".md", ".sh", ".toml", ".ts", ".txtar", ".golden"}, path.Ext(name)):
			return nil
		}
		b, err := fs.ReadFile(os.DirFS(root), name)
		if !strings.Contains(string(b), "railway ") {
			return err
		}
		scanned++
		text := joinContinuedLines(string(b))
		for _, bad := range badRailwayCommands {
			for _, command := range bad.pattern.FindAllString(text, -1) {
				t.Errorf("%s: %q: %s", name, command, bad.fix)
			}
		}
		return nil
	})
	if err != nil || scanned < 10 {
		t.Errorf("scanned %d files, %v; want every file that mentions railway", scanned, err)
	}
}

func TestRailwaySSHNeedsAKey(t *testing.T) {
	t.Parallel()
	if !strings.Contains(read(t, "docs/railway.md").text, "railway ssh keys add") {
		t.Error("docs/railway.md uses railway ssh but does not say how to register a key")
	}
}
