package e2e

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// terminalOutput runs a command on a terminal, and returns its output once that has reached lastText.
func terminalOutput(t *testing.T, lastText string, args ...string) string {
	t.Helper()
	cmd, _ := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, args...)
	testkit.Equal(t, "the exit code", cmd.Wait(), 0)
	cmd.awaitShown(lastText)
	return cmd.Output.String()
}

func TestAgesOnATerminalAndTimesInAPipe(t *testing.T) {
	t.Parallel()
	p, dir, _, _ := serveWithBackup(t)
	newClient("build-7").enrol(t, p.url)
	age := regexp.MustCompile(`\d+ (second|minute)s? ago`)
	for list, lastText := range map[string]string{"hosts": " hosts", "jobs": "purge"} {
		args := []string{"relay", "admin", list, "--store-dir", dir}
		if got := terminalOutput(t, lastText, args...); !age.MatchString(got) {
			t.Errorf("%s: got\n%s\nwant an age", list, got)
		}
		if code, got, _ := command(t, nil, args...); code != 0 || age.MatchString(got) {
			t.Errorf("%s in a pipe: got exit %d and\n%s\nwant no age", list, code, got)
		}
	}
}

func TestBothLogCommandsAreAlikeOnATerminal(t *testing.T) {
	t.Parallel()
	_, dir, _, _ := serveWithBackup(t)
	show := func(path string) string {
		return terminalOutput(t, "1 line\r\n", append(strings.Fields(path), "--op", "start", "--all", "--store-dir", dir)...)
	}
	testkit.Equal(t, "relay log", show("relay log"), show("relay admin log"))
}
