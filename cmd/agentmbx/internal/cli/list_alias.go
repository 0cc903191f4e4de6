package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// listNouns are the commands that print a list and define no list subcommand.
var listNouns = []string{"accounts hosts", "log", "mailbox", "peers", "sent", "relay backups", "relay log",
	"relay admin backups", "relay admin hosts pending", "relay admin jobs", "relay admin jobs runs", "relay admin log",
	"relay admin maintenance", "relay admin stats"}

// addListAlias makes "NOUN list" and "NOUN ls" work if cmd prints a list, and "maintenance
// status". The new subcommand shares cmd's flags and hooks.
func addListAlias(cmd *cobra.Command) {
	if cmd.Name() == "list" {
		cmd.Aliases = []string{"ls"}
	}
	if !slices.Contains(listNouns, strings.TrimPrefix(cmd.CommandPath(), "agentmbx ")) {
		return
	}
	list := &cobra.Command{
		Use:     "list",
		Short:   cmd.Short,
		Example: "  " + cmd.CommandPath() + " list --json",
		Hidden:  true, // it is only another spelling of cmd
		Args: func(list *cobra.Command, args []string) error {
			cmd.SetContext(list.Context()) // the hooks, which run later, may have captured cmd
			return cmdutil.NoArgs(list, args)
		},
		PreRunE: cmd.PreRunE,
		RunE:    func(list *cobra.Command, args []string) error { return cmd.RunE(list, args) },
	}
	if cmd.Name() == "maintenance" {
		list.Use, list.Example = "status", "  "+cmd.CommandPath()+" status --json"
	}
	list.Flags().AddFlagSet(cmd.Flags())
	cmd.AddCommand(list)
}
