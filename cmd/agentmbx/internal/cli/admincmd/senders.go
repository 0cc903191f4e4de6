package admincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminSenders(e cmdutil.Streams) *cobra.Command {
	list := listSenders(e, &cobra.Command{
		Use:     "list",
		Short:   "List the published sender lists",
		Example: `  agentmbx relay admin senders list --all --json-lines`,
	})
	return listSenders(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "senders",
		Short: "List the senders that hosts accept mail from",
		Long: `List the sender lists that hosts have published. If a host has a sender list, the
relay accepts mail for it only from the senders on that list.`,
		Example: `  agentmbx relay admin senders --store-dir ./data
  agentmbx relay admin senders show laptop`,
	}, list, newAdminSendersShow(e)))
}

func listSenders(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[admin.SenderList]{
			One: "sender list", Many: "sender lists",
			Heading: "HOST\tFINGERPRINT\tSENDERS\tISSUED",
			Cells: func(s admin.SenderList) []string {
				return []string{cmp.Or(s.Target.Name, "-"), s.Target.Fingerprint, fmt.Sprint(s.Count), cmdutil.TimeOrDash(s.IAT)}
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
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		key, err := findKey(ctx, e, svc, args[0])
		if err != nil {
			return nil, err
		}
		s, err := svc.SenderList(ctx, key)
		return cmdutil.Render(s, printSenders), err
	})
}

func printSenders(e cmdutil.Streams, s admin.SenderList) error {
	err := cmdutil.PrintFields(e.Out, [2]string{"host", describe.HostLabel(s.Target)}, [2]string{"issued", cmdutil.TimeOrDash(s.IAT)}, [2]string{"senders", fmt.Sprint(s.Count)})
	if err != nil || len(s.Senders) == 0 {
		return err
	}
	return cmdutil.PrintTable(e.Out, "\nSENDER\tFINGERPRINT", s.Senders, func(h admin.Host) []string {
		return []string{cmp.Or(h.Name, "-"), h.Fingerprint}
	})
}
