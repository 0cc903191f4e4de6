package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func approvalCommands(e cmdutil.Streams) []*cobra.Command { return nil }

// approvalSubcommands are added to "enrolments".
func approvalSubcommands(e cmdutil.Streams) []*cobra.Command { return nil }
