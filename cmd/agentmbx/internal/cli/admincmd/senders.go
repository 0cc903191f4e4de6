package admincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminSenders(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "senders",
		Short: "List the senders that hosts accept mail from",
		Long: `List the sender lists that hosts have published. If a host has a sender list, the
relay accepts mail for it only from the senders on that list.`,
		Example: `  agentmbx relay admin senders --store-dir ./data
  agentmbx relay admin senders show laptop`,
	}, newAdminSendersList(e), newAdminSendersShow(e))
	listSenders(e, cmd)
	return cmd
}

func newAdminSendersList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the published sender lists",
		Example: `  agentmbx relay admin senders list --all --json-lines`,
	}
	listSenders(e, cmd)
	return cmd
}

// listSenders makes cmd list them.
func listSenders(e cmdutil.Streams, cmd *cobra.Command) {
	listCommand(e, cmd, "after", nil, func(ctx context.Context, svc admin.Service) (cmdutil.List[admin.SenderList], error) {
		return cmdutil.List[admin.SenderList]{
			One: "sender list", Many: "sender lists",
			Heading: "HOST\tFINGERPRINT\tSENDERS\tISSUED",
			Cells: func(s admin.SenderList) []string {
				return []string{cmp.Or(s.Target.Name, "-"), s.Target.Fingerprint, fmt.Sprint(s.Count), cmdutil.TimeOr(s.IAT)}
			},
			Page: func(p admin.Paging) (admin.Page[admin.SenderList], error) { return svc.SenderLists(ctx, p) },
		}, nil
	})
}

func newAdminSendersShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show HOST",
		Short: "Show the senders that a host accepts mail from",
		Long: `Show the senders that a host accepts mail from. The exit code is 4 if the host has not
published a sender list.`,
		Example: `  agentmbx relay admin senders show laptop --json`,
		Args:    cmdutil.NArgs(1, 1, "the name, fingerprint or key of a host"),
	}
	at := connect.Bind(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			key, err := findKey(cmd.Context(), svc, args[0])
			if err != nil {
				return err
			}
			s, err := svc.SenderList(cmd.Context(), key)
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, s)
			}
			return printSenders(e, s)
		})
	}
	return cmd
}

func printSenders(e cmdutil.Streams, s admin.SenderList) error {
	if err := cmdutil.Facts(e.Out, [2]string{"host", named(s.Target)}, [2]string{"issued", cmdutil.TimeOr(s.IAT)}, [2]string{"senders", fmt.Sprint(s.Count)}); err != nil {
		return err
	}
	if len(s.Senders) == 0 {
		return nil
	}
	w := cmdutil.NewTable(e.Out)
	fmt.Fprintln(w, "\nSENDER\tFINGERPRINT")
	for _, h := range s.Senders {
		fmt.Fprintln(w, cmdutil.Tabbed(cmp.Or(h.Name, "-"), h.Fingerprint))
	}
	return w.Flush()
}
