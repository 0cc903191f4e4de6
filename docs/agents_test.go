package docs_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestAgentCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "jq", "tr", "mkfifo")
	const name = "docs/start/agents.md"
	s := newSession(t)
	s.follow([]procedure{{page: name, scenes: []scene{
		{"Say who you are", "the daemon has started", `
until [ "$(agentmbx status --json | jq .daemon_runs)" = true ]; do kill -0 $!; sleep 0.1; done`},
		{"Connect Claude Code or Codex", "two loops get a message to everyone, and come to rest after one reply", `
[ "$(cat body.txt)" = "The branch is pushed." ]
MBX_AGENT=lead bash worker.sh >lead.log 2>&1 &
id=$(agentmbx send '*' --from lead --subject Status --body '$(touch injected)' --json | jq -r .id)
until [ "$(agentmbx status --json | jq -c '[.mailboxes[].open]')" = "[0,1,0]" ]; do kill -0 $!; sleep 0.1; done
[ "$(agentmbx thread "$id" --json | jq -c '[.messages[].from]')" = '["lead@laptop","reviewer@laptop"]' ]
[ ! -e injected ]
# An answer that is too large to send still ends the sender's wait.
[ "$(printf %262144s x | agentmbx send reviewer --from lead --subject Large --wait-reply --timeout 1m --raw)" = "The task failed." ]`},
	}}})
	text := testkit.Must(os.ReadFile(filepath.Join(root, name)))
	documented := regexp.MustCompile(`mbx_\w+`).FindAllString(string(text), -1)
	slices.Sort(documented)
	for _, client := range []string{"claude", "codex"} {
		served := testkit.Must(os.ReadFile(filepath.Join(s.dir, "state", client+".tools")))
		testkit.EqualSlices(t, client+"'s tools", strings.Fields(string(served)), slices.Compact(documented))
	}
}
