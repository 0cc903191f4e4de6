package relaycmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
)

func NewLog(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show the relay log: backups, restores, drills, epochs, sweeps",
		Long: `Show the relay log, newest first. Prefer "agentmbx relay admin log", which has the
same entries and filters, and can also page through them.`,
		Example: `  agentmbx relay log --store-dir ./data --limit 20
  agentmbx relay log --op rotate-epoch --json
  agentmbx relay log --since 12h --follow`,
	}
	listing := &cmdutil.Listing{Bare: true}
	cmd.Flags().IntVar(&listing.Limit, "limit", 50, "maximum `number` of entries, newest first")
	cmd.Flags().BoolVar(&listing.JSON, "json", false, "print JSON")
	cmdutil.Check(cmd, func([]string) error {
		if listing.Limit < 1 || listing.Limit > admin.MaxLog {
			return errkind.Usage(fmt.Errorf("--limit is %d: must be from 1 to %d", listing.Limit, admin.MaxLog))
		}
		return nil
	})
	return connect.LogCommand(e, cmd, listing)
}
