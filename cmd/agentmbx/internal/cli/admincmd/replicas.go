package admincmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminReplicas(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replicas",
		Short: "List the processes that serve the store",
		Long: `List the processes that serve the store, oldest first. The leader runs the scheduled
jobs. A silent replica has stopped reporting, and the leader soon removes it from the
list. A relay on SQLite is a single process.`,
		Example: `  agentmbx relay admin replicas
  agentmbx relay admin replicas --url https://relay.example:7375 --token-file admin.token --json`,
	}
	at, asJSON := connect.Bind(cmd), cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			list, err := admin.ListReplicas(cmd.Context(), svc)
			switch {
			case err != nil:
				return cmdutil.AdminError(err)
			case *asJSON:
				return cmdutil.PrintJSON(e.Out, list)
			case len(list) == 0:
				_, err := fmt.Fprintln(e.Out, "no replica is running")
				return err
			}
			w := cmdutil.NewTable(e.Out)
			fmt.Fprintln(w, "NAME\tROLE\tVERSION\tSTARTED\tLAST SEEN\tLONG POLLS")
			for _, r := range list {
				fmt.Fprintln(w, cmdutil.Tabbed(r.Name, r.Role(), r.Version, cmdutil.TimeOr(r.StartedAt), cmdutil.TimeOr(r.LastSeen), fmt.Sprint(r.LongPolls)))
			}
			return w.Flush()
		})
	}
	return cmd
}
