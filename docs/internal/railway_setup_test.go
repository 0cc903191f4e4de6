package docs_test

import (
	"slices"
	"strings"
	"testing"
)

// The count includes the questions about accounts, alerts and the heartbeat, which one command asks.
func TestRailwaySetupTakesAtMost13Commands(t *testing.T) {
	t.Parallel()
	var commands []string
	separators := strings.NewReplacer("\\\n", " ", ";", "\n", "&&\n", "\n", "&&", "\n")
	for _, b := range read(t, "docs/deploy/railway.md").blocks {
		if b.section == "Deploy a relay" {
			for line := range strings.Lines(separators.Replace(b.text)) {
				commands = append(commands, strings.TrimSpace(line))
			}
		}
	}
	if len(commands) > 13 {
		t.Errorf("got %d commands; want at most 13: %q", len(commands), commands)
	}
	// A deploy must follow the deletion, or the running deployment could still start empty.
	for _, want := range []string{"railway login", "agentmbx relay init --railway", "railway up --ci", "railway variable delete MBX_RELAY_INIT",
		"railway up --ci", "railway ssh -- agentmbx relay drill", "railway ssh -- agentmbx railway check"} {
		i := slices.Index(commands, want)
		if i < 0 {
			t.Fatalf("got the remaining commands %q; want %q among them", commands, want)
		}
		commands = commands[i+1:]
	}
}

// A pasted block must not go on after a command has failed.
func TestRailwayBlocksStopAtTheFirstFailure(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"docs/deploy/railway.md", "docs/deploy/railway-recovery.md", "docs/reference/railway.md", "docs/CHANGELOG.md"} {
		for _, b := range read(t, name).blocks {
			joined := strings.NewReplacer("\\\n", " ", "&&\n", " ").Replace(strings.TrimSpace(b.text))
			if b.lang == "sh" && strings.Contains(joined, "\n") {
				t.Errorf("%s: join the commands under %q with &&", name, b.section)
			}
		}
	}
}
