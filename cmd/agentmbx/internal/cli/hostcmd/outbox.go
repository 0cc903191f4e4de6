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
		Short: "Stop sending mail, or stop a task that has been delivered",
		Long: `Stop sending mail that is queued, or that the relay has accepted and the recipient has
not confirmed. Select it by ID, with --to or with --all. The daemon can keep running.

A copy that has left this host cannot be recalled: only the relay's operator can discard
it. The plan says how much mail may still be delivered. Recipients on the same host
share one copy, so a message is cancelled for all of them.

If an ID or the recipient has no waiting mail, nothing changes and the exit code is 4.

With --stop, the command also asks each host that may have one of the messages to close it
with a failed reply, which stops a worker's command. It reports whether the task was stopped
or had finished, and says if its agent could not be interrupted. The exit code is 6 if a host
does not respond within --timeout.`,
		Example: `  agentmbx cancel --all --dry-run
  agentmbx cancel --to reviewer@desktop --yes
  agentmbx cancel 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx cancel 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --stop --yes`,
		Args: cobra.ArbitraryArgs,
	}
	return outboxCommand{
		verb: "cancel", past: "cancelled", state: "waiting", confirmsIDs: true, stop: bindStop(e, cmd),
		list: host.View.WaitingMail, apply: (*host.Host).Cancel,
		effect: func(w host.Waiting) string { return w.Stage.Effect() },
		result: func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result {
			return cmdutil.Lines(cancelOutput{mail, tooLate, dryRun}, lines...)
		},
	}.bind(e, cmd)
}

// resendOutput is what `resend --json` prints.
type resendOutput struct {
	Resent  []host.Waiting `json:"resent"`
	TooLate int            `json:"too_late"` // changed its state after the plan was made
	DryRun  bool           `json:"dry_run,omitempty"`
}

func NewResend(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resend {ID... | --to ADDRESS | --all}",
		Short: "Send failed mail again, as after a host was replaced",
		Long: `Send mail again that a host had not acked when it was replaced or removed, or that
never reached the relay. It keeps its ID, and is sealed for the machine that has the host's
name now. The former machine may have received it too.

Mail that was acked, cancelled or discarded is not eligible. If an ID or the recipient
has no eligible mail, nothing changes and the exit code is 4.`,
		Example: `  agentmbx resend --to laptop --dry-run
  agentmbx resend --to laptop --mailbox builder --yes
  agentmbx resend 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB`,
		Args: cobra.ArbitraryArgs,
	}
	return outboxCommand{
		verb: "resend", past: "queued", state: "eligible", queuesMail: true,
		list: host.View.FailedMail, apply: (*host.Host).Resend,
		effect: func(w host.Waiting) string { return "sealed for the current key of " + w.Host },
		result: func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result {
			return cmdutil.Lines(resendOutput{mail, tooLate, dryRun}, lines...)
		},
	}.bind(e, cmd)
}

// outboxCommand is a command that selects sent mail, shows a plan and changes that mail.
type outboxCommand struct {
	verb, past  string
	state       string // describes the mail that list returns
	confirmsIDs bool   // it asks for confirmation even if each message is named
	queuesMail  bool   // its result depends on the daemon

	stop *stopCommand // nil unless the command has --stop

	list   func(host.View, context.Context) ([]host.Waiting, error)
	apply  func(*host.Host, context.Context, []host.Waiting, func(done int)) ([]host.Waiting, error)
	effect func(host.Waiting) string
	result func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result
}

func (c outboxCommand) bind(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	cmdutil.Takes(cmd, cmdutil.ID)
	to := cmdutil.Word.Flag(cmd, "to", "", "only mail for this host, or for this `address` as given to send")
	all := cmd.Flags().Bool("all", false, "all "+c.state+" mail")
	mailbox, f := bindMailbox(e, cmd, elseAll), bindConfirmation(cmd)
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
		if c.stop != nil && c.stop.on {
			return c.stop.run(ctx, view, ids, f)
		}
		mail, err := c.selectMail(ctx, view, ids, *to)
		if err != nil {
			return nil, err
		}
		planned := len(mail)
		if planned > 0 && !f.DryRun {
			if c.confirmsIDs || len(ids) == 0 {
				if err := errors.Join(cmdutil.PrintLines(e.Err, c.describeMail(c.verb, mail)...), f.Ask(e)); err != nil {
					return nil, err
				}
			}
			show, finish := cmdutil.ProgressBar(e, c.verb)
			defer finish()
			if mail, err = c.apply(h, ctx, mail, func(done int) { show("messages", int64(done), int64(planned)) }); err != nil {
				return nil, fmt.Errorf("stopped after %d of %s: %w", len(mail), display.Plural(planned, "message"), err)
			}
		}
		if c.queuesMail && len(mail) > 0 && !f.DryRun {
			warnOfDelay(ctx, e, h)
		}
		tooLate := planned - len(mail)
		if tooLate > 0 {
			err = fmt.Errorf("%s arrived or failed meanwhile: see agentmbx sent", display.Plural(tooLate, "message"))
		}
		return c.result(append([]host.Waiting{}, mail...), tooLate, f.DryRun, c.describeMail(f.Would(c.past, c.verb), mail)).FailWith(err), nil
	})
}

// selectMail returns the listed mail that has one of ids and is for to. Either may be empty.
func (c outboxCommand) selectMail(ctx context.Context, view host.View, ids []string, to string) ([]host.Waiting, error) {
	for i, prefix := range ids {
		id, err := view.SentID(ctx, prefix)
		if err != nil && !errors.Is(err, host.ErrNoMessage) {
			return nil, err
		}
		ids[i] = cmp.Or(id, prefix)
	}
	mail, err := c.list(view, ctx)
	if err != nil {
		return nil, err
	}
	isTo := func(name string) bool { return to == "" || strings.EqualFold(name, to) }
	mail = slices.DeleteFunc(mail, func(w host.Waiting) bool {
		matchesID := len(ids) == 0 || slices.Contains(ids, w.ID)
		matchesAddress := isTo(w.Host) || slices.ContainsFunc(w.To, isTo)
		return !matchesID || !matchesAddress
	})
	advice := "see agentmbx sent"
	if c.stop != nil {
		advice += ", or add --stop if it is a task that has been delivered"
	}
	for _, id := range ids {
		if !slices.ContainsFunc(mail, func(w host.Waiting) bool { return w.ID == id }) {
			return nil, errkind.NotFound(fmt.Errorf("message %s is not %s: nothing was done; %s", cmdutil.QuoteValue(id), c.state, advice))
		}
	}
	if to != "" && len(mail) == 0 {
		return nil, errkind.NotFound(fmt.Errorf("no mail is %s for %.100q: see agentmbx sent", c.state, to))
	}
	return mail, nil
}

// describeMail counts mail by its recipients and the effect on it.
func (c outboxCommand) describeMail(verb string, mail []host.Waiting) []string {
	counts := map[string]int{}
	for _, w := range mail {
		counts[fmt.Sprintf("to %s, %s", strings.Join(w.To, " and "), c.effect(w))]++
	}
	lines := []string{verb + " " + display.Plural(len(mail), "message")}
	for _, group := range slices.Sorted(maps.Keys(counts)) {
		lines = append(lines, fmt.Sprintf("  %d %s", counts[group], group))
	}
	return lines
}
