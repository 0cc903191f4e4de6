package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func traceCommands(e cmdutil.Streams) []*cobra.Command { return nil }
