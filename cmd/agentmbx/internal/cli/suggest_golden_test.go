package cli

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/suggest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var update = flag.Bool("update", false, "rewrite "+suggestionsFile)

const (
	suggestionsFile   = "testdata/suggestions.golden"
	updateSuggestions = "go test ./cmd/agentmbx/internal/cli -run TestSuggestionsGolden -update"

	suggestionsHeader = `# Each line of the program's strings that has a command. «--flag» shows where package suggest adds
# the flag that selects the target. A command without one is printed as it is.
# To update this file, run: ` + updateSuggestions + "\n\n"
)

var (
	// everyTarget selects each kind of target. A command that has got --context gets no --store-dir.
	everyTarget = []string{
		"status --home ADDED",
		"relay status --context ADDED",
		"relay status --store-dir ADDED",
		"evidence status --file ADDED",
		"accounts hosts --dir ADDED",
	}
	addedFlag = regexp.MustCompile(`(--[a-z-]+) ADDED`)

	// notProgram matches the folders of the packages that only tests and benchmarks use.
	notProgram = regexp.MustCompile(`(^|/)(test[^/]*|[^/]*test|bench|docs)(/|$)`)
)

// The words around a command decide whether it gets the target's flags, so a rewording can make it
// act on another relay. Go's test cache notices a changed string, because the test opens every source file.
func TestSuggestionsGolden(t *testing.T) {
	t.Parallel()
	lines := linesWithCommands(t)
	for _, commandLine := range everyTarget {
		target := recordTarget(t, commandLine, "")
		for i := range lines {
			lines[i] = target.Apply(lines[i])
		}
	}
	got := []byte(suggestionsHeader + addedFlag.ReplaceAllString(strings.Join(lines, "\n"), "«$1»") + "\n")
	if *update {
		testkit.NoError(t, os.WriteFile(suggestionsFile, got, 0o644))
	}
	want, err := os.ReadFile(suggestionsFile)
	testkit.NoError(t, err)
	if changes := diff.Diff(suggestionsFile, want, "the program", got); changes != nil {
		t.Errorf("the suggested commands have changed:\n%s\nIf each «--flag» is where it belongs, run: %s", changes, updateSuggestions)
	}
}

// linesWithCommands returns the lines of the program's strings that have a command, sorted.
// Package suggest looks no further than a command's own line.
func linesWithCommands(t *testing.T) (lines []string) {
	names := []string{"%"} // a verb may stand for the name
	for _, cmd := range Tree().Commands() {
		names = append(names, cmd.Name()+`\b`)
	}
	command := regexp.MustCompile(`agentmbx (` + strings.Join(names, "|") + `)`)
	for position, text := range programTexts(t, false) {
		if notProgram.MatchString(filepath.Dir(position.Filename)) {
			continue
		}
		for line := range strings.Lines(text) {
			if command.MatchString(line) {
				lines = append(lines, strings.TrimSpace(line))
			}
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// recordTarget returns the target of a command line, whose context fills in the flags in resolved.
func recordTarget(t *testing.T, line, resolved string) *suggest.Target {
	t.Helper()
	cmd, flags, err := Tree().Find(strings.Fields(line))
	testkit.NoError(t, err)
	testkit.NoError(t, cmd.ParseFlags(flags))
	target := suggest.New(Tree)
	target.Record(cmd)
	testkit.NoError(t, cmd.ParseFlags(strings.Fields(resolved)))
	return target
}
