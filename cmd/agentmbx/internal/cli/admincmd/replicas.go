package admincmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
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
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		list, err := svc.Replicas(ctx)
		return cmdutil.Render(list, printReplicas), err
	})
}

func printReplicas(e cmdutil.Streams, list []admin.Replica) error {
	if len(list) == 0 {
		return cmdutil.PrintLines(e.Out, "no replica is running")
	}
	return cmdutil.PrintTable(e.Out, "NAME\tROLE\tVERSION\tSTARTED\tLAST SEEN\tLONG POLLS", list, func(r admin.Replica) []string {
		return []string{r.Name, describe.ReplicaRole(r), r.Version, cmdutil.TimeOrDash(r.StartedAt), cmdutil.AgeOrTime(e.Out, r.LastSeen), fmt.Sprint(r.LongPolls)}
	})
}
