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
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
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

For each task that may have left this host, the command also queues a stop, and does not
wait for it. The task's host then closes it with a failed reply, and stops a worker's
command. Every message counts as a task, except replies and notices that ask for no reply.
With --no-stop, all mail that has left is still delivered and stays open.

Recipients on the same host share one copy, so a message is cancelled for all of them. The
ID of an expired message also selects the message with which "agentmbx resend" has replaced
it. If an ID or the recipient has no waiting mail, nothing changes and the exit code is 4.

With --stop, the command also takes tasks that have been delivered, and waits for each host
to report whether the task was stopped or had finished. A task that has had no reply gets a
failed one. The exit code is 6 if a host does not respond within --timeout, and 5 if an
agent could not be interrupted. An AgentMBX 0.5.x host ignores all stops.`,
		Example: `  agentmbx cancel --all --dry-run
  agentmbx cancel --to reviewer@desktop --yes
  agentmbx cancel 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx cancel 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --stop --yes`,
		Args: cobra.ArbitraryArgs,
	}
	stop := bindStop(e, cmd)
	noStop := cmd.Flags().Bool("no-stop", false, "do not stop the tasks that may have left")
	cmd.MarkFlagsMutuallyExclusive("stop", "no-stop")
	return outboxCommand{
		verb: "cancel", past: "cancelled", state: "waiting", confirmsIDs: true, stop: stop,
		tooLate: "arrived or failed", find: findWaiting,
		apply: func(h *host.Host, ctx context.Context, mail []host.Waiting, progress func(int)) ([]host.Waiting, error) {
			if *noStop {
				return h.CancelWithoutStops(ctx, mail, progress)
			}
			return h.Cancel(ctx, mail, progress)
		},
		countStops: func(h *host.Host, ctx context.Context, mail []host.Waiting) (int, error) {
			if *noStop {
				return 0, nil
			}
			return h.CountStops(ctx, mail)
		},
		effect: func(w host.Waiting) string { return w.Stage.Effect() },
		result: func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result {
			return cmdutil.Lines(cancelOutput{mail, tooLate, dryRun}, lines...)
		},
	}.bind(e, cmd)
}

// outboxCommand is a command that selects sent mail, shows a plan and changes that mail.
type outboxCommand struct {
	verb, past  string
	state       string // describes the mail that it can change
	tooLate     string // what may have happened to planned mail that it could not change
	confirmsIDs bool   // it asks for confirmation even if each message is named
	queuesMail  bool   // its result depends on the daemon

	// These are nil unless the command stops tasks.
	stop       *stopCommand
	countStops func(*host.Host, context.Context, []host.Waiting) (int, error)

	find   func(context.Context, host.View, selection) ([]host.Waiting, error)
	apply  func(*host.Host, context.Context, []host.Waiting, func(done int)) ([]host.Waiting, error)
	effect func(host.Waiting) string
	result func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result
}

func (c outboxCommand) bind(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	cmdutil.Takes(cmd, cmdutil.ID)
	to := cmdutil.Word.Flag(cmd, "to", "", "only mail for this host, or for this `address` as given to send")
	all := cmd.Flags().Bool("all", false, "all "+c.state+" mail")
	mailbox, f := bindMailbox(e, cmd, elseAll), cmdutil.BindConfirmation(cmd)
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
		if err := expandSentIDs(ctx, view, ids); err != nil {
			return nil, err
		}
		mail, err := c.find(ctx, view, selection{ids, *to})
		if err != nil {
			return nil, err
		}
		planned := len(mail)
		if planned > 0 && !f.DryRun {
			if c.confirmsIDs || len(ids) == 0 {
				stops, err := c.describeStops(ctx, h, "queue", mail)
				if err != nil {
					return nil, err
				}
				if err := errors.Join(cmdutil.PrintLines(e.Err, append(c.describeMail(c.verb, mail), stops...)...), f.Ask(e)); err != nil {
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
		stops, err := c.describeStops(ctx, h, f.Would("queued", "queue"), mail)
		if err != nil {
			return nil, err
		}
		if len(stops) > 0 && !f.DryRun {
			warnOfUnsentStops(ctx, e, h)
		}
		tooLate := planned - len(mail)
		if tooLate > 0 {
			err = fmt.Errorf("%s %s meanwhile: see agentmbx sent", display.Plural(tooLate, "message"), c.tooLate)
		}
		lines := append(c.describeMail(f.Would(c.past, c.verb), mail), stops...)
		return c.result(append([]host.Waiting{}, mail...), tooLate, f.DryRun, lines).FailWith(err), nil
	})
}

// expandSentIDs replaces each prefix of a sent message's ID with that ID.
func expandSentIDs(ctx context.Context, view host.View, ids []string) error {
	for i, prefix := range ids {
		id, err := view.SentID(ctx, prefix)
		if err != nil && !errors.Is(err, host.ErrNoMessage) {
			return err
		}
		ids[i] = cmp.Or(id, prefix)
	}
	return nil
}

// selection is the mail that has one of ids and is for the host or address to. Either may be empty.
type selection struct {
	ids []string
	to  string
}

func (s selection) isFor(hostName string, addresses []string) bool {
	isTo := func(name string) bool { return strings.EqualFold(name, s.to) }
	return s.to == "" || isTo(hostName) || slices.ContainsFunc(addresses, isTo)
}

func (s selection) filter(mail []host.Waiting) []host.Waiting {
	return slices.DeleteFunc(mail, func(w host.Waiting) bool {
		return len(s.ids) > 0 && !slices.Contains(s.ids, w.ID) || !s.isFor(w.Host, w.To)
	})
}

// routesOf returns the selected routes of a message.
func (s selection) routesOf(ctx context.Context, view host.View, id string) ([]host.Route, error) {
	routes, err := view.Routes(ctx, id)
	return slices.DeleteFunc(routes, func(r host.Route) bool { return !s.isFor(r.Host, r.To) }), err
}

// requireMail returns an error if s names a recipient and mail is empty. state describes the mail that was looked for.
func (s selection) requireMail(mail []host.Waiting, state string) error {
	if s.to == "" || len(mail) > 0 {
		return nil
	}
	return errkind.NotFound(fmt.Errorf("no mail is %s for %.100q: see agentmbx sent", state, s.to))
}

func hasAnyID(mail []host.Waiting, ids ...string) bool {
	return slices.ContainsFunc(mail, func(w host.Waiting) bool { return slices.Contains(ids, w.ID) })
}

// findWaiting returns the selected mail that can be cancelled, including the replacements of named messages.
func findWaiting(ctx context.Context, view host.View, s selection) ([]host.Waiting, error) {
	mail, err := view.WaitingMail(ctx)
	if err != nil {
		return nil, err
	}
	mail = selection{to: s.to}.filter(mail)
	for _, id := range s.ids {
		routes, err := s.routesOf(ctx, view, id)
		if err != nil && !errors.Is(err, host.ErrNoMessage) {
			return nil, err
		}
		var replacements []string
		for _, r := range routes {
			if r.ResentAs != "" {
				replacements = append(replacements, r.ResentAs)
			}
		}
		if !hasAnyID(mail, id) && !hasAnyID(mail, replacements...) {
			const advice = "see agentmbx sent, or add --stop if it is a task that has been delivered"
			return nil, errkind.NotFound(fmt.Errorf("message %s is not waiting: nothing was done; %s", cmdutil.QuoteValue(id), advice))
		}
		s.ids = append(slices.Clip(s.ids), replacements...)
	}
	mail = s.filter(mail)
	return mail, s.requireMail(mail, "waiting")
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

// describeStops returns a line that counts the stops for mail, or none if it needs no stop.
func (c outboxCommand) describeStops(ctx context.Context, h *host.Host, verb string, mail []host.Waiting) ([]string, error) {
	if c.countStops == nil {
		return nil, nil
	}
	n, err := c.countStops(h, ctx, mail)
	if err != nil || n == 0 {
		return nil, err
	}
	return []string{verb + " a stop for " + display.Plural(n, "task") + " that may have left"}, nil
}

func warnOfUnsentStops(ctx context.Context, e cmdutil.Streams, h *host.Host) {
	switch daemon, err := h.DaemonStatus(ctx); {
	case err != nil:
		e.Advise("warning: cannot check the daemon: " + display.OneLine(err))
	case !daemon.Runs:
		e.Advise("warning: " + daemonStopped + ", so no task is stopped yet: run agentmbx daemon")
	}
}
