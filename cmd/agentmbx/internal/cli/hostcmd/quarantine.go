package hostcmd

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const quarantinedItem = "an item in quarantine: see agentmbx relay quarantine"

func NewQuarantine(e cmdutil.Streams) *cobra.Command {
	list := listQuarantine(e, &cobra.Command{
		Use:     "list",
		Short:   "List quarantined items, oldest first",
		Example: `  agentmbx relay quarantine list --after 20 --json`,
	})
	return listQuarantine(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "quarantine",
		Short: "Manage items from the relay that this host could not accept",
		Long: `List, retry or discard items from the relay that this host could not accept. They are
never deleted automatically. Items from a host that was not paired are retried
automatically once you pair with it.

This is the quarantine of the host in --home. For the mail that a relay's operator holds,
see agentmbx relay admin quarantine.`,
		Example: `  agentmbx relay quarantine
  agentmbx relay quarantine show 3
  agentmbx relay quarantine retry 3`,
		PersistentPreRun: noteSelectedRelay,
	}, list, newQuarantineShow(e), newQuarantineRetry(e), newQuarantineDiscard(e)))
}

// noteSelectedRelay keeps an operator from taking this host's quarantine for the selected relay's.
func noteSelectedRelay(cmd *cobra.Command, _ []string) {
	if connect.HasSelection() {
		connect.PrintNote(cmd, "this command works on this host's quarantine; for the selected relay's, run agentmbx relay admin quarantine")
	}
}

// quarantinePage is what `relay quarantine --json` prints.
type quarantinePage struct {
	Items []host.Quarantined `json:"items"`
	More  bool               `json:"more"` // continue with --after and the last ID
}

func listQuarantine(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	after := cmd.Flags().Int64("after", 0, "start after the item with this `number`")
	limit := cmdutil.LimitFlag(cmd, 50, "maximum number of items to list")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		items, err := h.Quarantine(ctx, *after, *limit+1)
		return cmdutil.Render(quarantinePage{items[:min(len(items), *limit)], len(items) > *limit}, printQuarantine), err
	})
}

func printQuarantine(e cmdutil.Streams, page quarantinePage) error {
	if len(page.Items) == 0 {
		return cmdutil.PrintLines(e.Err, "nothing is in this host's quarantine")
	}
	if err := cmdutil.PrintLines(e.Err, "in this host's quarantine:"); err != nil {
		return err
	}
	err := cmdutil.PrintTable(e.Out, "NUMBER\tSINCE\tKIND\tCLAIMS TO BE FROM\tREASON", page.Items, func(q host.Quarantined) []string {
		return []string{fmt.Sprint(q.ID), cmdutil.AgeOnTerminal(e.Out, q.At, wire.FormatTime), q.Kind, q.Claims, q.Reason}
	})
	if err != nil || !page.More {
		return err
	}
	_, err = fmt.Fprintf(e.Err, "more items: continue with --after %d\n", page.Items[len(page.Items)-1].ID)
	return err
}

func newQuarantineShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show a quarantined item and its raw content",
		Example: `  agentmbx relay quarantine show 3
  agentmbx relay quarantine show 3 --raw > item.json`,
		Args: cmdutil.NArgs(1, 1, "the number of an item"),
	}
	raw := cmd.Flags().Bool("raw", false, "write only the item's bytes, exactly as received")
	ids := cmdutil.IDArgs(cmd, quarantinedItem)
	onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		q, err := h.Quarantined(ctx, (*ids)[0])
		if *raw {
			return cmdutil.Textf(q, "%s", q.Wire), err
		}
		return cmdutil.Render(q, printQuarantined), err
	})
	cmd.MarkFlagsMutuallyExclusive("raw", "json")
	return cmd
}

func printQuarantined(e cmdutil.Streams, q host.Quarantined) error {
	return cmdutil.PrintFields(e.Out, [][2]string{
		{"number", fmt.Sprint(q.ID)}, {"since", wire.FormatTime(q.At)}, {"reason", q.Reason},
		{"kind", q.Kind}, {"item", q.ItemID}, {"claims from", q.Claims}, {"pushed by", q.Sender},
		{"relay", q.Relay}, {"epoch", q.Epoch}, {"seq", fmt.Sprint(q.Seq)},
		{"wire", base64.StdEncoding.EncodeToString(q.Wire)},
	}...)
}

// retryOutput is what `relay quarantine retry --json` prints.
type retryOutput struct {
	ID     int64  `json:"id"`
	Result string `json:"result"`
	Gone   bool   `json:"released"` // the item left quarantine
}

func newQuarantineRetry(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Try again to accept a quarantined item",
		Long: `Check a quarantined item again. If it passes, it is delivered and leaves quarantine.
Otherwise it stays, its reason is updated, and the exit code is 1.`,
		Example: `  agentmbx relay quarantine retry 3`,
		Args:    cmdutil.NArgs(1, 1, "the number of an item"),
	}
	ids := cmdutil.IDArgs(cmd, quarantinedItem)
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		id := (*ids)[0]
		result, err := h.RetryQuarantined(ctx, id)
		f := retryOutput{id, result, !strings.HasPrefix(result, "rejected:")} // a result code, not a message
		if !f.Gone {
			return cmdutil.Lines(f).FailWith(fmt.Errorf("item %d stays in quarantine: %s", id, result)), err
		}
		return cmdutil.Textf(f, "%d  %s\n", id, result), err
	})
}

// discardOutput is what `relay quarantine discard --json` prints.
type discardOutput struct {
	Discarded []int64 `json:"discarded"`
}

func newQuarantineDiscard(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "discard ID...",
		Short:   "Delete quarantined items permanently",
		Example: `  agentmbx relay quarantine discard 3 4`,
		Args:    cmdutil.NArgs(1, -1, "the number of an item"),
	}
	ids := cmdutil.IDArgs(cmd, quarantinedItem)
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		for _, id := range *ids { // check every ID before discarding any
			if _, err := h.Quarantined(ctx, id); err != nil {
				return nil, err
			}
		}
		for _, id := range *ids {
			if err := h.DiscardQuarantined(ctx, id); err != nil {
				return nil, err
			}
		}
		return cmdutil.Lines(discardOutput{*ids}, "discarded "+strings.Join(args, ", ")), nil
	})
}
