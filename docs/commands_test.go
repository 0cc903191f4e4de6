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
	{"go", "the binary that the test built; a run of all tests is left out", "`make test` runs this test"},
	{"agentmbx", "the binary that the test built; `demo` with 14 messages, a daemon's LAN on a free port of loopback", "half a minute; tests run beside each other"},
	{"sudo", "the command, run as the test's user", "a test cannot change user"},
	{"systemctl", "start, stop, restart and enable of the relay's unit: a background process with the unit's environment file", "a test has no service manager"},
	{"claude", "a client that starts the MCP server and lists its tools", "make test needs only Go"},
	{"codex", "the same client", "make test needs only Go"},
	{"railway", "a folder for the volume, a file for each service variable, a process for the service: SIGTERM, SIGKILL at once, start", "a test has no platform"},
}

// run lists the pages whose every command is run.
var run = []string{"README.md", "docs/operate/access.md", "docs/operate/admin.md", "docs/operate/backups.md", "docs/operate/offsite.md", "docs/operate/queues.md",
	"docs/operate/relay-key.md", "docs/operate/restore.md", "docs/troubleshoot/README.md", "docs/start/agents.md", "docs/troubleshoot/disk.md", "docs/start/tutorial.md", "docs/deploy/upgrade.md"}

// languages lists the code block languages allowed on those pages, and how each is tested.
// Any other language fails, so that no command goes untested.
var languages = map[string]string{
	"sh":      "run as it stands",
	"console": "lines that begin with $ are run, what they print is compared",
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
				t.Errorf("%s:%d: a block in %q; want one of sh, console, text, yaml, json", name, b.line, b.lang)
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

func TestREADMECommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "make", "awk")
	s := newSession(t)
	s.add(read(t, "README.md"))
	s.run()
}

// Each machine of the tutorial has its own home. The reader copies the links and the ID from
// the output of earlier commands.
func TestTutorialCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "grep")
	s := newSession(t)
	s.add(read(t, "docs/start/tutorial.md"),
		scene{"At home", "the reader has copied the invite", `
newest() { grep -ohE "$1" "${@:2}" | tail -n 1; }
INVITE=$(newest '^mbxlink1.*' "$DOCS_ROOT/out/log")
export MBX_HOME=$HOME/home`},
		scene{"At work", "the reader has copied the link", `
LINK=$(newest '^mbxlink1.*' "$DOCS_ROOT/out/log")
export MBX_HOME=$HOME/work DOCS_LAN_PORT=0`},
		scene{"Back at home", "the reader has gone home", "export MBX_HOME=$HOME/home"},
		scene{"Read and reply", "the reader has copied the ID", `ID=$(newest '^[0-9A-Z]{26}' "$DOCS_ROOT"/out/command-*)`})
	s.script.WriteString(`[[ $(MBX_HOME=$HOME/work agentmbx inbox --wait --timeout 5m) == *"Re: Ready"* ]]` + "\n")
	s.run()
}
