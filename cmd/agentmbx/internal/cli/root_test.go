package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// eachCommand calls f for every command of the tree, cobra's own included.
func eachCommand(t *testing.T, f func(t *testing.T, cmd *cobra.Command)) {
	t.Helper()
	root := newRoot(cmdutil.Streams{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		t.Run(cmd.CommandPath(), func(t *testing.T) { f(t, cmd) })
		for _, c := range cmd.Commands() {
			walk(c)
		}
	}
	walk(root)
}

func TestEveryCommandHasHelp(t *testing.T) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		if cmd.Short == "" || strings.HasSuffix(cmd.Short, ".") {
			t.Errorf("Short: got %q; want a line without full stop", cmd.Short)
		}
		if !strings.Contains(cmd.Example, "agentmbx ") {
			t.Fatalf("Example: got %q; want a command line", cmd.Example)
		}
		for _, args := range [][]string{{"-h"}, {"--help"}} {
			var out, errw bytes.Buffer
			args = append(strings.Fields(cmd.CommandPath())[1:], args...)
			code := Main(t.Context(), args, strings.NewReader(""), &out, &errw)
			if code != 0 || errw.Len() > 0 || !strings.Contains(out.String(), cmd.Example) {
				t.Errorf("%v: got code %d, stderr %q, stdout %q; want 0 and the example on stdout", args, code, errw.String(), out.String())
			}
			if !strings.Contains(out.String(), "-h, --help  ") || strings.Contains(out.String(), "[=true") {
				t.Errorf("%v: got %q; want boolean flags listed by their names alone", args, out.String())
			}
		}
	})
}

func TestHelpIsTheSameInAPartialTree(t *testing.T) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		args := append(strings.Fields(cmd.CommandPath())[1:], "-h")
		var got, want bytes.Buffer
		for _, root := range []*cobra.Command{newRoot(cmdutil.Streams{Out: &got}, args...), newRoot(cmdutil.Streams{Out: &want})} {
			root.SetArgs(args)
			if err := root.Execute(); err != nil {
				t.Fatal(err)
			}
		}
		if got.String() != want.String() {
			t.Errorf("got\n%s\nwant\n%s", &got, &want)
		}
	})
}

func TestMailCommandsBuildLittleOfTheTree(t *testing.T) {
	allocations := func(args ...string) float64 {
		return testing.AllocsPerRun(1, func() { Main(t.Context(), args, strings.NewReader(""), io.Discard, io.Discard) })
	}
	limit := allocations("-h") / 4
	for _, name := range []string{"send", "inbox", "ack"} {
		if got := allocations(name, "-h"); got > limit {
			t.Errorf("%s: got %.0f allocations; want at most %.0f, a quarter of those for the whole tree", name, got, limit)
		}
	}
}

// An invalid command line exits with 2 and prints one line.
func TestUsageErrors(t *testing.T) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		for _, bad := range []string{"--no-such-flag", "no-such-word"} {
			if bad == "no-such-word" && cmd.Args != nil && cmd.Args(cmd, []string{bad}) == nil && cmd.Name() != "help" {
				continue // takes an argument
			}
			var out, errw bytes.Buffer
			code := Main(t.Context(), append(strings.Fields(cmd.CommandPath())[1:], bad), strings.NewReader(""), &out, &errw)
			msg := errw.String()
			if code != 2 || out.Len() > 0 || strings.Count(msg, "\n") != 1 || !strings.HasPrefix(msg, "agentmbx: ") || !strings.Contains(msg, bad) {
				t.Errorf("%s: got code %d, stdout %q, stderr %q; want 2 and one line that names it", bad, code, out.String(), msg)
			}
		}
	})
}
