package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host"
)

// cancelOutput is what `cancel --json` prints.
type cancelOutput struct {
	Cancelled []host.Waiting `json:"cancelled"`
	TooLate   int            `json:"too_late"` // stopped waiting after the plan was made
	DryRun    bool           `json:"dry_run,omitempty"`
}

func NewCancel(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel {ID... | --to ADDRESS | --all}",
		Short: "Stop sending mail that waits in the outbox",
		Long: `Stop sending mail that is queued, or that the relay has accepted and the recipient has
not confirmed. Select it by ID, with --to or with --all. The daemon can keep running.

A copy that has left this host cannot be recalled: only the relay's operator can discard
it. The plan says how much mail may still be delivered. Recipients on the same host
share one copy, so a message is cancelled for all of them.

If an ID or the recipient has no waiting mail, nothing changes and the exit code is 4.`,
		Example: `  agentmbx cancel --all --dry-run
  agentmbx cancel --to reviewer@desktop --yes
  agentmbx cancel 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB`,
		Args: cobra.ArbitraryArgs,
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	f := &cmdutil.ActionFlags{}
	to := cmdutil.Word.Flag(cmd, "to", "", "only mail for this host, or for this `address` as given to send")
	all := cmd.Flags().Bool("all", false, "all waiting mail")
	mailbox := bindMailbox(e, cmd, elseAll)
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, "show what would change without changing it")
	cmd.MarkFlagsMutuallyExclusive("yes", "dry-run")
	cmdutil.Check(cmd, func(ids []string) error {
		hasSelection := len(ids) > 0 || *to != ""
		emptyTo := cmd.Flags().Changed("to") && *to == ""
		if *all == hasSelection || emptyTo {
			return errkind.Usage(errors.New("pass message IDs or --to ADDRESS, or --all alone"))
		}
		return nil
	})
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, ids []string) (*cmdutil.Result, error) {
		view, err := mailbox.orAll(ctx, h)
		if err != nil {
			return nil, err
		}
		mail, err := selectWaiting(ctx, view, ids, *to)
		if err != nil {
			return nil, err
		}
		planned := len(mail)
		if planned > 0 && !f.DryRun {
			if err := errors.Join(cmdutil.PrintLines(e.Err, describeCancel("cancel", mail)...), f.Ask(e)); err != nil {
				return nil, err
			}
			show, finish := cmdutil.ProgressBar(e, "cancel")
			defer finish()
			if mail, err = h.Cancel(ctx, mail, func(done int) { show("messages", int64(done), int64(planned)) }); err != nil {
				return nil, fmt.Errorf("stopped after %d of %d messages: %w", len(mail), planned, err)
			}
		}
		out := cancelOutput{append([]host.Waiting{}, mail...), planned - len(mail), f.DryRun}
		if out.TooLate > 0 {
			err = fmt.Errorf("%s arrived or failed meanwhile: see agentmbx sent", display.Plural(out.TooLate, "message"))
		}
		return cmdutil.Lines(out, describeCancel(f.Would("cancelled", "cancel"), mail)...).FailWith(err), nil
	})
}

// selectWaiting returns the waiting mail that has one of ids and is for to. Either may be empty.
func selectWaiting(ctx context.Context, view host.View, ids []string, to string) ([]host.Waiting, error) {
	for i, prefix := range ids {
		id, err := view.SentID(ctx, prefix)
		if err != nil && !errors.Is(err, host.ErrNoMessage) {
			return nil, err
		}
		ids[i] = cmp.Or(id, prefix)
	}
	mail, err := view.WaitingMail(ctx)
	if err != nil {
		return nil, err
	}
	isTo := func(name string) bool { return to == "" || strings.EqualFold(name, to) }
	mail = slices.DeleteFunc(mail, func(w host.Waiting) bool {
		matchesID := len(ids) == 0 || slices.Contains(ids, w.ID)
		matchesAddress := isTo(w.Host) || slices.ContainsFunc(w.To, isTo)
		return !matchesID || !matchesAddress
	})
	for _, id := range ids {
		if !slices.ContainsFunc(mail, func(w host.Waiting) bool { return w.ID == id }) {
			return nil, errkind.NotFound(fmt.Errorf("message %s is not waiting: nothing was done; see agentmbx sent", cmdutil.QuoteValue(id)))
		}
	}
	if to != "" && len(mail) == 0 {
		return nil, errkind.NotFound(fmt.Errorf("no mail is waiting for %.100q: see agentmbx sent", to))
	}
	return mail, nil
}

// describeCancel counts mail by its recipients and stage.
func describeCancel(verb string, mail []host.Waiting) []string {
	counts := map[string]int{}
	for _, w := range mail {
		counts[fmt.Sprintf("to %s, %s", strings.Join(w.To, " and "), w.Stage.Effect())]++
	}
	lines := []string{verb + " " + display.Plural(len(mail), "message")}
	for _, group := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, fmt.Sprintf("  %d %s", counts[group], group))
	}
	return lines
}
