package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wordingReport names the file to which a script's commands append the faults in their own output.
const wordingReport = "WORDING_REPORT"

// collectWordingFaults makes a script fail at its end if any of its commands has reported a fault.
func collectWordingFaults(env *testscript.Env) {
	t := env.T().(testing.TB)
	report := filepath.Join(t.TempDir(), "faults")
	writeFile(t, report, "")
	env.Setenv(wordingReport, report)
	env.Defer(func() {
		if faults := readFile(t, report); faults != "" {
			t.Errorf("faults in the output:\n%s", faults)
		}
	})
}

// runCheckedMain is runMain for a script's command. It checks each line as it is printed, because
// the process may be killed.
func runCheckedMain(args []string) int {
	report := os.Getenv(wordingReport)
	if report == "" {
		return runMain(args, os.Stdin, os.Stdout, os.Stderr)
	}
	check := wordingCheck{args}
	return runMain(args, os.Stdin, &checkedStream{to: os.Stdout, faults: check.resultFaults, report: report},
		&checkedStream{to: os.Stderr, faults: check.faults, report: report})
}

type checkedStream struct {
	to     io.Writer
	faults func(line string) []string
	report string

	mu   sync.Mutex
	rest []byte // the start of a line
}

func (s *checkedStream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rest = append(s.rest, p...)
	end := bytes.LastIndexByte(s.rest, '\n') + 1
	for line := range strings.Lines(string(s.rest[:end])) {
		for _, fault := range s.faults(strings.TrimSuffix(line, "\n")) {
			f, err := os.OpenFile(s.report, os.O_WRONLY|os.O_APPEND, 0)
			if err != nil {
				return 0, err
			}
			_, err = fmt.Fprintln(f, fault)
			if err := errors.Join(err, f.Close()); err != nil {
				return 0, err
			}
		}
	}
	s.rest = s.rest[end:]
	return s.to.Write(p)
}

// wordingCheck finds wrong plurals, and suggested commands that would not work as printed, in the
// output of one command line. It shares no code with package suggest.
type wordingCheck struct{ args []string }

var (
	// wrongPlural matches "(s)", and 1 before a plural noun or verb, with up to two words between.
	wrongPlural = regexp.MustCompile(`[a-z]\(e?s\)|(?:^|[^\w.,:/=+-])1 ((?:[a-z0-9-]+ ){0,2}?)([a-z]{2,}[^\Wsui]s|are|were|have|do)(?:$|[^\w-])`)
	// notCounted matches a 1 that numbers something, or that begins or ends a range.
	notCounted = regexp.MustCompile(`\b(line|item|entry|run|seq|denial|event|schema|version|attempt|rotation|recipient|code|status|policy|number|push) 1\b|\b1 (to|of|or|and|in|for|is|has|was|at|on|by|with|from|that|more than)\b`)

	// forAnotherMachine matches the advice that must not get this machine's target.
	forAnotherMachine = regexp.MustCompile(`(?:On [^,]+, run|machine(?: with|, run)|ssh --|sudo) agentmbx [^,;]*|` +
		`agentmbx (?:[^\s,;]+ )+?(?:there|on (?:the|it|every|each|a|your|[a-z0-9-]+(?: for |[.,;:]?$)))[^,;]*|^there +agentmbx join \S+`)
	// mention matches a command's name where nothing is suggested.
	mention = regexp.MustCompile(`for "agentmbx[^"]*"|(?:since|before) agentmbx |^agentmbx (?:relay |accounts |evidence relay )?v?\d.*`)

	// reason matches the operator's reason for an action, which is never rewritten.
	reason = regexp.MustCompile(`, because: .*|reason="[^"]*"|, by .*cli:\S+: .*`)

	// These commands print what users or the relay have stored, or documents, on stdout.
	printsData = regexp.MustCompile(`^(read|next|thread|inbox|mcp|log|help|completion|generate|demo|__complete\w*|relay (admin )?log|relay admin alerts show)\b`)
	isJSON     = regexp.MustCompile(`^\s*["{\[]`)
)

// resultFaults is like faults for a line of stdout.
func (c wordingCheck) resultFaults(line string) []string {
	isData := printsData.MatchString(strings.Join(c.args, " ")) || isJSON.MatchString(line)
	if isData || c.printsHelp(line) {
		return pluralFaults(line)
	}
	return c.faults(line)
}

// printsHelp reports whether the command line asks for help, or names only a group of commands.
func (c wordingCheck) printsHelp(line string) bool {
	if !strings.Contains(line, "agentmbx ") { // building the tree is slow
		return false
	}
	if slices.Contains(c.args, "-h") || slices.Contains(c.args, "--help") {
		return true
	}
	cmd, _, err := cli.Tree().Find(c.args)
	return err == nil && cmd.HasSubCommands() && cmd.Flag("json") == nil
}

func pluralFaults(line string) []string {
	for _, m := range wrongPlural.FindAllStringSubmatch(notCounted.ReplaceAllString(line, "-"), -1) {
		isSingularVerb := m[1] != "" && slices.Contains(singularVerbs, m[2])
		if !isSingularVerb {
			return []string{fmt.Sprintf("wrong plural %q, use display.Plural: %s", m[0], line)}
		}
	}
	return nil
}

// singularVerbs may follow a singular noun, and look like plurals.
var singularVerbs = strings.Fields("does matches needs remains requires stays waits")

func (c wordingCheck) faults(line string) []string {
	faults := pluralFaults(line)
	text := line
	var failure struct{ Error string }
	if json.Unmarshal([]byte(line), &failure) == nil && failure.Error != "" {
		text = failure.Error
	}
	text = reason.ReplaceAllString(text, "")
	for _, advice := range forAnotherMachine.FindAllString(text, -1) {
		for _, name := range targetFlags {
			if c.value(name) != "" && strings.Contains(advice, c.flag(name)) {
				faults = append(faults, fmt.Sprintf("a command for another machine has --%s: %s", name, line))
			}
		}
	}
	text = mention.ReplaceAllString(forAnotherMachine.ReplaceAllString(text, ""), "")
	for _, words := range clitest.FindHints(text) {
		cmd, given, err := clitest.ParseHint(cli.Tree(), words)
		if err == nil {
			err = c.checkTarget(cmd, given, text)
		}
		if err != nil {
			faults = append(faults, fmt.Sprintf("agentmbx %s suggests %q, but %v: %s", strings.Join(c.args, " "), words, err, line))
		}
	}
	return faults
}

var targetFlags = []string{"home", "context", "url", "token-file", "ca-file", "store-dir", "config"}

// checkTarget returns an error unless a suggested command has the target flags of the command line.
func (c wordingCheck) checkTarget(suggested *cobra.Command, given []string, text string) error {
	selectsNothing := slices.Contains(c.args, "bench") || slices.Contains(c.args, "context")
	if selectsNothing || slices.Contains(given, "help") || suggested.Parent().Name() == "context" {
		return nil
	}
	for _, name := range targetFlags {
		hasStoreDir := c.value("store-dir") != "" || slices.Contains(given, "store-dir")
		isOverridden := name == "context" && hasStoreDir
		isForRelaysMachine := c.value("url") != "" && suggested.Flag("url") == nil
		switch {
		case c.value(name) == "", suggested.Flag(name) == nil, isOverridden, isForRelaysMachine:
		case !slices.Contains(given, name):
			return fmt.Errorf("it lacks --%s: use Streams.Suggest", name)
		case name == "home" && !strings.Contains(text, c.flag(name)) && !strings.Contains(text, "--home DIR"):
			return errors.New("it names another home")
		}
	}
	return nil
}

// value returns the value of a flag on the command line, or "".
func (c wordingCheck) value(name string) (value string) {
	for i, arg := range c.args {
		if arg == "--" {
			break
		}
		if attached, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			value = attached
		} else if arg == "--"+name && i+1 < len(c.args) {
			value = c.args[i+1]
		}
	}
	return value
}

func (c wordingCheck) flag(name string) string {
	return "--" + name + " " + input.ShellQuote(c.value(name))
}

func TestWordingCheckFindsFaults(t *testing.T) {
	t.Parallel()
	check := wordingCheck{[]string{"send", "--home", "my home"}}
	for line, faults := range map[string]int{
		"1 host, 21 items, 0.1 seconds, 1 to 40 letters, 1 push, 1 host waits": 0,
		"before  1 hosts":                          1,
		"merged 1 sequence floors":                 1,
		"1 item are queued":                        1,
		"accepts 1 arg(s)":                         1,
		"see agentmbx sent --home 'my home', then": 0,
		"see agentmbx sent":                        1,
		"see agentmbx sent --home other":           1,
		"see agentmbx outgoing --home 'my home'":   1,
		"see agentmbx sent --new --home 'my home'": 1,
		"run agentmbx doctor on the peer":          0,
		"run agentmbx pair --home 'my home' there": 1,
		"ask for agentmbx relay status":            0,
	} {
		testkit.Equal(t, "the faults in "+line, len(check.faults(line)), faults)
	}
}
