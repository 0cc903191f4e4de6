package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var resolutions = []string{string(alert.AsDelivered), string(alert.AsResend), string(alert.AsDiscard)}

func newAdminDeliveries(e cmdutil.Streams) *cobra.Command {
	list := listDeliveries(e, &cobra.Command{
		Use:   "list",
		Short: "List alert deliveries, newest first",
		Example: `  agentmbx relay admin alerts list --state failed --json
  agentmbx relay admin alerts list --channel ops --all --json-lines`,
	})
	return listDeliveries(e, cmdutil.NewGroup(&cobra.Command{
		Use:     "alerts",
		Aliases: []string{"deliveries"},
		Short:   "List and resolve alert deliveries, or test a channel",
		Long: `List alert deliveries, newest first. An alert that is known not to have been sent is
retried for a day and then fails. One that may have arrived needs review: it is not
sent again until you check the channel and run "resolve".

To add a channel, list it under alerts.channels in agentmbx.yaml and run "agentmbx relay
config reload", or set MBX_ALERTS and restart the relay. See docs/operate/alerts.md.`,
		Example: `  agentmbx relay admin alerts --since 12h
  agentmbx relay admin alerts --state needs-review
  agentmbx relay admin alerts resolve 01JH0K3V5M8Q2R7T9W4X6Y1Z0A --as delivered --yes
  agentmbx relay admin alerts test ops`,
	}, list, newAdminDeliveriesShow(e), newAdminDeliveriesResolve(e), newAdminDeliveriesTest(e)))
}

func listDeliveries(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.DeliveryFilter
	states := cmdutil.Choice(store.DeliveryStates...)
	states.FlagVar(cmd, &f.State, "state", "", "list only deliveries in this `state`: "+strings.Join(store.DeliveryStates, ", "))
	cmdutil.Word.FlagVar(cmd, &f.Channel, "channel", "", "list only deliveries to the channel with this exact `name`")
	cmdutil.BindSince(cmd, "deliveries created, tried or ended", &f.Since)
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[admin.Delivery]{
			One: "delivery", Many: "deliveries",
			Heading: "ID\tSTATE\tCHANNEL\tKIND\tPARTS\tTRIED\tTO\tERROR\tTEXT",
			Cells: func(d admin.Delivery) []string {
				return []string{d.ID, d.State, d.Channel, d.Kind, cmdutil.RowDescriber().Alert(d).Value("confirmed"), cmdutil.TimeOrDash(d.StartedAt), wire.TruncateUTF16(d.To, 30), cmp.Or(wire.TruncateUTF16(d.Error, 60), "-"), d.Text}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Delivery], error) {
				f.Paging = p
				page, err := svc.Deliveries(ctx, f)
				if err == nil && len(page.Items) == 0 && p.After+page.Next+f.State+f.Channel == "" {
					connect.PrintNote(cmd, e.Suggest("only alerts for a configured channel are listed; for all problems, see agentmbx relay admin log"))
				}
				return page, err
			},
		}, nil
	})
}

func newAdminDeliveriesShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show an alert delivery",
		Long: `Show an alert delivery: its recipient, text, state and last error. If it needs review,
check whether the recipient received it at about the time of the last attempt.`,
		Example: `  agentmbx relay admin alerts show 01JH0K3V5M8Q2R7T9W4X6Y1Z0A
  agentmbx relay admin alerts show 01JH0K3V5M8Q2R7T9W4X6Y1Z0A --json`,
		Args: cmdutil.NArgs(1, 1, "the ID of a delivery"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		d, err := svc.Delivery(ctx, args[0])
		return cmdutil.Render(d, printDelivery), err
	})
}

func printDelivery(e cmdutil.Streams, d admin.Delivery) error {
	advice := describe.AlertAdvice(d)
	if err := cmdutil.PrintFacts(e.Out, cmdutil.Describer().Alert(d)); err != nil || advice == "" {
		return err
	}
	resolve := fmt.Sprintf("%s, then: agentmbx relay admin alerts resolve %s --as OUTCOME (%s)", advice, d.ID, strings.Join(resolutions, ", "))
	return cmdutil.PrintLines(e.Err, e.Suggest(resolve))
}

// resolveOutput is what `relay admin alerts resolve --json` prints.
type resolveOutput struct {
	Deliveries []admin.Delivery `json:"deliveries"`
	DryRun     bool             `json:"dry_run,omitempty"`
}

func newAdminDeliveriesResolve(e cmdutil.Streams) *cobra.Command {
	var as string
	cmd := &cobra.Command{
		Use:   "resolve ID...",
		Short: "Mark alert deliveries as delivered, resend them or discard them",
		Long: `Resolve alert deliveries that need review, have failed or are pending:

  delivered   record that the alert arrived
  resend      send the unconfirmed parts now
  discard     do not send the alert

Each change is recorded in the relay log. The command stops at the first error and
keeps the changes made before it.`,
		Example: `  agentmbx relay admin alerts resolve 01JH0K3V5M8Q2R7T9W4X6Y1Z0A --as delivered --reason "it is in the channel" --yes
  agentmbx relay admin alerts resolve 01JH0K3V5M8Q2R7T9W4X6Y1Z0A --as resend --dry-run`,
		Args: cmdutil.NArgs(1, -1, "the ID of a delivery"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	f := cmdutil.BindAction(cmd, false)
	cmdutil.Choice(resolutions...).FlagVar(cmd, &as, "as", "", "the `resolution`, one of: "+strings.Join(resolutions, ", "))
	cmdutil.Check(cmd, func([]string) error {
		if !slices.Contains(resolutions, as) {
			return errkind.Usage(fmt.Errorf("--as is %s: use delivered, resend or discard", cmdutil.QuoteValue(as)))
		}
		return nil
	})
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, ids []string) (*cmdutil.Result, error) {
		if err := f.Confirm(e, fmt.Sprintf("resolve %s as %s", display.PluralOf(len(ids), "delivery", "deliveries"), as)); err != nil {
			return nil, err
		}
		done, err := applyEach(ids, func(id string) (admin.Delivery, error) {
			r, err := svc.ResolveDelivery(ctx, admin.DeliveryAction{Action: f.Action(), ID: id, As: as, DryRun: f.DryRun})
			return r.Delivery, err
		})
		if err != nil && len(done) == 0 {
			return nil, err
		}
		var lines []string
		for _, d := range done {
			lines = append(lines, fmt.Sprintf("%s %s, %s", f.Would("resolved", "resolve"), d.ID, d.State))
		}
		return cmdutil.Lines(resolveOutput{done, f.DryRun}, lines...).StoppedBy(err), nil
	})
}

// channelTestTimeout limits the wait for a test alert. It allows for one scheduler tick and
// one delivery attempt.
const channelTestTimeout = 30 * time.Second

func newAdminDeliveriesTest(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "test CHANNEL",
		Short: "Send a test alert to a channel",
		Long: `Send a test alert to a configured channel and report the result. The relay must be
running. The test ignores rules and quiet hours, and is retried like any other alert.

The exit code is 5 unless the channel accepted the test for every recipient.`,
		Example: `  agentmbx relay admin alerts test ops --store-dir ./data
  agentmbx relay admin alerts test mail --json`,
		Args: cmdutil.NArgs(1, 1, "the name of a channel"),
	}
	action := cmdutil.BindReason(cmd, "`reason` to record in the relay log")
	dryRun := cmd.Flags().Bool("dry-run", false, "check that the channel exists without sending")
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		r, err := svc.TestChannel(ctx, admin.ChannelAction{Action: *action, Channel: args[0], DryRun: *dryRun})
		if err == nil && !*dryRun {
			r.Delivery, err = followDelivery(ctx, svc, r.Delivery)
		}
		return channelTestResult(r), err
	})
}

// followDelivery polls d until it has been attempted or channelTestTimeout passes.
func followDelivery(ctx context.Context, svc admin.API, d admin.Delivery) (admin.Delivery, error) {
	timeout := time.NewTimer(channelTestTimeout)
	defer timeout.Stop()
	tick := time.NewTicker(connect.PollInterval)
	defer tick.Stop()
	for awaitsResult(d) {
		select {
		case <-ctx.Done():
			return d, fmt.Errorf("interrupted: the relay will still send the test; see: agentmbx relay admin alerts show %s", d.ID)
		case <-timeout.C:
			return d, nil
		case <-tick.C:
		}
		next, err := svc.Delivery(ctx, d.ID)
		if err != nil {
			return d, classify.Admin(err)
		}
		d = next
	}
	return d, nil
}

func channelTestResult(r admin.DeliveryResult) *cmdutil.Result {
	d := r.Delivery
	switch {
	case r.DryRun:
		return cmdutil.Lines(r, "would send a test to "+d.Channel+", "+d.To)
	case d.State == store.DeliveryDelivered && d.Error == "": // an error means that some recipients were missed
		return cmdutil.Lines(r, d.Channel+" accepted the test for "+d.To)
	}
	result := "is still pending"
	switch d.State {
	case store.DeliveryDelivered:
		result = "reached only some recipients"
	case store.DeliveryReview:
		result = "needs review"
	case store.DeliveryFailed:
		result = "failed"
	case store.DeliveryDiscarded:
		result = "was discarded"
	}
	return cmdutil.Lines(r).FailWith(errkind.Unhealthy(fmt.Errorf("the test %s: %s; see: agentmbx relay admin alerts show %s", result, cmp.Or(cmdutil.Printable(d.Error), "no result yet"), d.ID)))
}

// awaitsResult reports whether an alert delivery is being sent, or has not been tried yet.
func awaitsResult(d admin.Delivery) bool {
	if d.State == store.DeliveryPending {
		return d.Attempts == 0
	}
	return d.State == store.DeliverySending
}
