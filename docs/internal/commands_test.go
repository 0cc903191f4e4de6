// Package docs_test checks the documentation against the program: its commands run, its
// configurations work and its links resolve.
package docs_test

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// replaced lists every program that these tests imitate with a script in testdata/bin. All
// other programs are real.
var replaced = []struct{ what, by, why string }{
	{"go", "the binary that the test built, and a package that only names its commit; a run of all tests is left out", "`make test` runs this test"},
	{"agentmbx", "the binary that the test built; `demo` with 14 messages, a daemon's LAN on a free port of loopback, the service's files in a temporary folder", "half a minute; tests run beside each other"},
	{"apt", "a file that marks the service as installed", "a test cannot install packages"},
	{"systemctl", "background processes: the relay with its unit's environment file, and Caddy", "a test has no service manager"},
	{"claude", "a client that starts the MCP server and lists its tools", "make test needs only Go"},
	{"codex", "the same client", "make test needs only Go"},
	{"gemini", "the same client", "make test needs only Go"},
}

// run lists the pages whose every command is run.
var run = []string{
	"README.md", "docs/start/agents.md", "docs/start/relay.md", "docs/start/routine.md", "docs/start/tutorial.md",
	"docs/deploy/agentmbx-0.5.md", "docs/deploy/upgrade.md",
	"docs/operate/access.md", "docs/operate/admin.md", "docs/operate/alerts.md", "docs/operate/backups.md",
	"docs/operate/configuration.md", "docs/operate/contexts.md", "docs/operate/monitor.md", "docs/operate/move.md",
	"docs/operate/offsite.md", "docs/operate/queues.md", "docs/operate/relay-key.md", "docs/operate/restore.md", "docs/operate/stolen-laptop.md",
	"docs/troubleshoot/README.md", "docs/troubleshoot/bucket.md", "docs/troubleshoot/disk.md", "docs/troubleshoot/two-relays.md",
}

// languages lists the code block languages allowed on those pages, and how each is tested.
// Any other language fails, so that no command goes untested.
var languages = map[string]string{
	"sh":      "run as it stands",
	"console": "lines that begin with $ are run, what they print is compared",
	"crontab": "run by TestCrontabLines",
	"text":    "shown; no line of it may look like a command",
	"yaml":    "parsed",
	"json":    "parsed",
}

func TestNoCommandHides(t *testing.T) {
	t.Parallel()
	for _, name := range run {
		p := read(t, name)
		commands := 0
		for _, b := range p.blocks {
			if languages[b.lang] == "" {
				t.Errorf("%s:%d: a block in %q; want one of sh, console, crontab, text, yaml, json", name, b.line, b.lang)
			}
			for i, line := range strings.Split(b.text, "\n") {
				if isCommand(line) && b.lang != "sh" && b.lang != "console" {
					t.Errorf("%s:%d: %q is a command in a block that is not run", name, b.line+i, line)
				}
			}
			if b.lang == "sh" || b.lang == "console" {
				commands++
			}
			checkData(t, name, b)
		}
		for i, line := range strings.Split(p.prose, "\n") {
			if strings.HasPrefix(line, "    ") && isCommand(line) {
				t.Errorf("%s:%d: %q is outside a fence, so it is not run", name, i+1, line)
			}
		}
		if commands == 0 {
			t.Errorf("%s has no commands", name)
		}
	}
}

func checkData(t *testing.T, name string, b block) {
	t.Helper()
	var v any
	var err error
	switch b.lang {
	case "yaml":
		err = yaml.Unmarshal([]byte(b.text), &v)
	case "json":
		err = json.Unmarshal([]byte(b.text), &v)
	}
	if err != nil {
		t.Errorf("%s:%d: %v", name, b.line, err)
	}
}

func TestReplacedIsListed(t *testing.T) {
	t.Parallel()
	files, err := os.ReadDir("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	var stubs, listed []string
	for _, f := range files {
		stubs = append(stubs, f.Name())
	}
	for _, r := range replaced {
		listed = append(listed, r.what)
	}
	slices.Sort(listed)
	if !slices.Equal(stubs, listed) {
		t.Errorf("got the scripts %v; want those that are listed: %v", stubs, listed)
	}
}
