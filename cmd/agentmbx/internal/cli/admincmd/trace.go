package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminTrace(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "trace [ID]",
		Short: "Find a message and show what happened to it",
		Long: `Show the state of a message for each of its targets, the receipts relayed for it,
and a diagnosis. "agentmbx sent" on the sender shows the ID. Its start is enough, if
no other ID starts in the same way.

Without an ID, list the messages that match --sender, --target, --since and --until,
newest first. On a busy relay, a short period makes the search faster.

  queued     waiting for the target to fetch it
  held       in the quarantine
  fetched    collected by the target host, but maybe not read; "acked" in JSON
  expired    not fetched within the retention
  discarded  dropped by an operator
  rejected   not accepted; the sender received the reason shown
  unknown    left the queue before an upgrade or import, so the outcome is not stored

The relay remembers a message for the retention plus 7 days, and about the last
1,000 rejected items of a sender. The exit code is 4 if it has no record of the ID.`,
		Example: `  agentmbx relay admin trace 01JB8Z5K3M9Q2W7X4T6V0N1R8C
  agentmbx relay admin trace 01JB8Z5K3M9Q --json
  agentmbx relay admin trace --sender desktop --target laptop --since 12h`,
		Args: cmdutil.NArgs(0, 1, "ID"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	var f admin.MessageFilter
	cmdutil.Word.FlagVar(cmd, &f.Sender, "sender", "", "only messages from this `host`")
	cmdutil.Word.FlagVar(cmd, &f.Target, "target", "", "only messages to this `host`")
	cmdutil.BindPeriod(cmd, "messages pushed", &f.Since, &f.Until)
	listing := cmdutil.BindListing(cmd, "after")
	cmdutil.Check(cmd, func(args []string) error {
		searches := f != admin.MessageFilter{} || slices.ContainsFunc([]string{"limit", "all", "after", "json-lines"}, cmd.Flags().Changed)
		if searches == (len(args) > 0) {
			return errkind.Usage(errors.New("give either an ID or the flags of a search, such as --sender, --target and --since"))
		}
		return nil
	})
	return onRelay(e, cmd).Run(func(ctx context.Context, svc admin.API, args []string) error {
		if len(args) == 0 {
			return printMessages(ctx, e, svc, f, listing)
		}
		t, err := svc.Trace(ctx, admin.TraceQuery{ID: args[0]})
		if err != nil {
			return err
		}
		r := cmdutil.Render(t, func(e cmdutil.Streams, t admin.Trace) error { return printTrace(e, t, args[0]) })
		if !t.Found() {
			r.FailWith(errkind.NotFound(errors.New("message not found")))
		}
		return r.Write(e, listing.JSON)
	})
}

func printMessages(ctx context.Context, e cmdutil.Streams, svc admin.API, f admin.MessageFilter, listing *cmdutil.Listing) error {
	const reportEvery = 500_000 // the total is unknown, so there is no progress bar
	var searched int64
	return cmdutil.PrintList(e, listing, cmdutil.List[admin.TracedItem]{
		One: "message", Many: "messages",
		Heading: "PUSHED\tID\tSENDER\tTARGET\tSTATE",
		Cells: func(it admin.TracedItem) []string {
			facts, pushed := cmdutil.RowDescriber().Traced(it), "accepted"
			if it.Rejection != nil {
				pushed = "first rejected"
			}
			return []string{facts.Value(pushed), it.ID, describe.HostLabel(it.Sender), describe.RouteTarget(it.Route), facts.Value("state")}
		},
		Page: func(p admin.Paging) (admin.Page[admin.TracedItem], error) {
			f.Paging = p
			page, err := svc.Messages(ctx, f)
			searched += page.Looked
			if searched%reportEvery < page.Looked {
				fmt.Fprintf(e.Err, "searched %s records so far; --since and --until shorten the search\n", humanize.Comma(searched))
			}
			return page, err
		},
	})
}

// printTrace prints a block for each copy and receipt: a table would not fit 80 columns.
func printTrace(e cmdutil.Streams, t admin.Trace, asked string) error {
	if note := describe.CompletedID(t, asked); note != "" {
		if err := cmdutil.PrintLines(e.Out, note, ""); err != nil {
			return err
		}
	}
	for _, it := range slices.Concat(t.Targets, t.Receipts) {
		if err := cmdutil.PrintFacts(e.Out, cmdutil.Describer().Traced(it)); err != nil {
			return err
		}
		fmt.Fprintln(e.Out) // a failure shows below
	}
	if t.Truncated {
		return cmdutil.PrintLines(e.Out, "More copies or receipts exist than are shown.", "", e.Suggest(t.Diagnosis))
	}
	return cmdutil.PrintLines(e.Out, e.Suggest(t.Diagnosis))
}

func newAdminRejections(e cmdutil.Streams) *cobra.Command {
	list := listRejections(e, &cobra.Command{
		Use:     "list",
		Short:   "List rejected pushes, last rejected first",
		Example: `  agentmbx relay admin rejections list --target laptop --json-lines`,
	})
	return listRejections(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "rejections",
		Short: "List rejected pushes by sender, target and reason",
		Long: `List rejected pushes by sender, target and reason, last rejected first. COUNT
includes retries, and rejections before --since. Pass LAST ID to
"agentmbx relay admin trace" for a diagnosis.

An entry is kept for the retention plus 7 days after its last rejection. If there are
too many, the senders with the most entries lose their oldest. Counts are saved every
30 seconds and when the relay stops.`,
		Example: `  agentmbx relay admin rejections --since 12h
  agentmbx relay admin rejections --kind quota --target laptop --json`,
	}, list))
}

func listRejections(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.RejectionFilter
	var sender, target string
	cmdutil.Word.FlagVar(cmd, &sender, "sender", "", "only pushes from this `host`")
	cmdutil.Word.FlagVar(cmd, &target, "target", "", "only pushes to this `host`")
	kinds := cmdutil.Choice(relay.RefusedReasons...)
	kinds.FlagVar(cmd, &f.Kind, "kind", "", "only this `kind` of reason: "+strings.Join(relay.RefusedReasons, ", "))
	cmdutil.BindSince(cmd, "entries with a rejection", &f.Since)
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (_ cmdutil.Pager, err error) {
		if f.Sender, err = findKey(ctx, e, svc, sender); err != nil {
			return nil, err
		}
		if f.Target, err = findKey(ctx, e, svc, target); err != nil {
			return nil, err
		}
		return cmdutil.List[admin.Rejection]{
			One: "rejection", Many: "rejections",
			Heading: "SENDER\tTARGET\tCOUNT\tLAST\tLAST ID\tREASON",
			Cells: func(r admin.Rejection) []string {
				return []string{describe.HostLabel(r.Sender), describe.RouteTarget(r.Route), fmt.Sprint(r.Count), cmdutil.AgeOrTime(e.Out, r.LastAt), cmp.Or(r.LastID, "-"), r.Reason}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Rejection], error) {
				f.Paging = p
				return svc.Rejections(ctx, f)
			},
		}, nil
	})
}
