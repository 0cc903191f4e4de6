package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// everyAdminCommand calls each for `relay admin` and all of its subcommands.
func everyAdminCommand(t *testing.T, each func(path []string, c *cobra.Command)) {
	t.Helper()
	if n := everyCommand(t, []string{"relay", "admin"}, each); n < 25 {
		t.Fatalf("got %d commands; want all of them", n)
	}
}

// everyCommand calls each for every runnable command at or below path, and returns their number.
func everyCommand(t *testing.T, path []string, each func(path []string, c *cobra.Command)) (n int) {
	t.Helper()
	var walk func(path []string, c *cobra.Command)
	walk = func(path []string, c *cobra.Command) {
		if c.Runnable() {
			n++
			each(path, c)
		}
		for _, sub := range c.Commands() {
			walk(append(path[:len(path):len(path)], sub.Name()), sub)
		}
	}
	c, _, err := newRoot(cmdutil.Streams{}).Find(path)
	if err != nil {
		t.Fatal(err)
	}
	walk(path, c)
	return n
}

// In every admin command, an empty flag value is a usage error. It is never treated as an
// omitted flag.
//
//test:slow
func TestEmptyFlagsAreRefused(t *testing.T) {
	t.Parallel()
	everyAdminCommand(t, func(path []string, c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			for _, value := range []string{"", " "} {
				var out, errw bytes.Buffer
				root := newRoot(cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &errw})
				cmd, _, err := root.Find(path)
				if err != nil {
					t.Fatal(err)
				}
				cmd.Args = cobra.ArbitraryArgs
				root.SetArgs(append(path[:len(path):len(path)], "--"+f.Name+"="+value))
				err = root.ExecuteContext(t.Context())
				if cmdutil.ExitCode(err) != cmdutil.CodeUsage || !strings.Contains(err.Error(), "--"+f.Name) || out.Len() > 0 {
					t.Errorf("%s --%s=%q: got %v, %q; want a usage error that names the flag", c.CommandPath(), f.Name, value, err, out.String())
				}
				if f.Value.Type() == "string" && err != nil && !strings.HasPrefix(err.Error(), "--"+f.Name+" is empty: give it a value or omit it; see agentmbx relay admin") {
					t.Errorf("%s --%s=%q: got %v; want an error that says it is empty", c.CommandPath(), f.Name, value, err)
				}
			}
		})
	})
}

// Invalid UTF-8 would be altered when it is written to the relay log.
func TestReasonMustBeUTF8(t *testing.T) {
	t.Parallel()
	n := 0
	everyCommand(t, []string{"relay"}, func(path []string, c *cobra.Command) {
		if c.Flags().Lookup("reason") == nil {
			return
		}
		n++
		var out, errw bytes.Buffer
		root := newRoot(cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &errw})
		cmd, _, err := root.Find(path)
		if err != nil {
			t.Fatal(err)
		}
		cmd.Args = cobra.ArbitraryArgs
		root.SetArgs(append(path[:len(path):len(path)], "x", "1", "--store-dir", t.TempDir(), "--reason", "caf\xe9"))
		if err := root.ExecuteContext(t.Context()); cmdutil.ExitCode(err) != cmdutil.CodeUsage || !strings.HasPrefix(err.Error(), "--reason must be valid UTF-8") {
			t.Errorf("%s: got %v; want a usage error", c.CommandPath(), err)
		}
	})
	if n < 8 {
		t.Errorf("got %d commands with a reason; want all of them", n)
	}
}
