package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminLog(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "List the relay log: who did what, and why",
		Long: `List the relay log, newest first: starts, crashes, problems, backups, restores, drills,
sweeps and admin actions. Each entry is summarised in one line; --json prints it in full.
The log keeps the last 1000 entries of each kind, and filters search all of them.

--follow prints the last entries oldest first, then new ones as they are written, also
across restarts of the relay. With --json it prints one object per line.`,
		Example: `  agentmbx relay admin log --since 12h
  agentmbx relay admin log --since "yesterday 22:00" --until "today 06:00" --all
  agentmbx relay admin log --actor token:deploy --host laptop
  agentmbx relay admin log --op hold --json
  agentmbx relay admin log --follow`,
	}
	connect.LogCommand(e, cmd, cmdutil.BindListing(cmd, "before"))
	cmd.MarkFlagsMutuallyExclusive("follow", "before")
	return cmd
}
