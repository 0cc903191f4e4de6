package cli

import (
	"bytes"
	"os"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/clidoc"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// manDate is the date on the man pages. It is fixed so that builds are reproducible.
const manDate = "January 2027"

// newGenerate returns the hidden command with which make and packagers generate the
// reference documentation.
func newGenerate(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:    "generate",
		Short:  "Generate the reference documentation",
		Hidden: true,
		Example: `  agentmbx generate man ./man1
  agentmbx generate cli docs/reference/cli`,
	})
	cmd.AddCommand(
		cmdutil.Takes(&cobra.Command{
			Use:     "cli FOLDER",
			Short:   "Write a Markdown page for each command",
			Example: `  agentmbx generate cli docs/reference/cli`,
			Args:    cmdutil.NArgs(1, 1, "the folder to write to"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return clidoc.Write(args[0], cliPages())
			},
		}, cmdutil.Folder),
		cmdutil.Takes(&cobra.Command{
			Use:     "man FOLDER",
			Short:   "Write a section 1 man page for each command",
			Example: `  agentmbx generate man ./man1`,
			Args:    cmdutil.NArgs(1, 1, "the folder to write to"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return clidoc.Write(args[0], manPages())
			},
		}, cmdutil.Folder),
		cmdutil.Takes(&cobra.Command{
			Use:     "settings FILE",
			Short:   "Write the reference page for the relay's settings",
			Example: `  agentmbx generate settings docs/reference/settings.md`,
			Args:    cmdutil.NArgs(1, 1, "the file to write"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return os.WriteFile(args[0], config.Page(), 0o644)
			},
		}, cmdutil.File),
	)
	return cmd
}

// Tree returns the whole tree of commands, for reading and not for running.
func Tree() *cobra.Command {
	var in bytes.Buffer
	return newRoot(cmdutil.Streams{In: &in, Out: &in, Err: &in})
}

func cliPages() []clidoc.Page { return clidoc.Markdown(Tree(), config.GeneratedMark) }

func manPages() []clidoc.Page {
	return clidoc.Man(Tree(), clidoc.About{
		Source: "agentmbx " + cmdutil.Version, Manual: "agentmbx manual", Date: manDate, Exit: cmdutil.ExitCodes,
	})
}
