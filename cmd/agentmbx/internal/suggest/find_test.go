package suggest

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A command must end inside its text and after its start, and have only flags that the text names.
func FuzzParseCommand(f *testing.F) {
	root, peers := &cobra.Command{Use: "agentmbx"}, &cobra.Command{Use: "peers"}
	remove := &cobra.Command{Use: "remove NAME", Args: cobra.ExactArgs(1), Run: func(*cobra.Command, []string) {}}
	remove.Flags().Bool("yes", false, "")
	remove.Flags().String("home", "", "")
	peers.AddCommand(remove)
	root.AddCommand(peers)
	for _, rest := range []string{"", "peers -h", "peers remove a --yes, then agentmbx peers there", "peers remove --home 'a b' x.", `peers --home="a" -- b`, "--home"} {
		f.Add("run ", rest)
	}
	f.Fuzz(func(t *testing.T, before, rest string) {
		text := before + program + rest
		c := parseCommand(root, text, len(before))
		line := text[len(before):c.end]
		testkit.HasPrefix(t, "command", line, c.cmd.CommandPath())
		for name := range c.flags {
			isNamed := name == "help" || strings.Contains(line, " --"+name)
			testkit.Equal(t, "the command has --"+name, isNamed, true)
		}
		end := 0
		for _, c := range findCommands(root, text) {
			testkit.Equal(t, "the commands are in order", c.end > end, true)
			end = c.end
		}
	})
}
