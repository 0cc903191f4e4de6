package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// bindResponseWait adds --timeout to a command that asks a peer.
func bindResponseWait(cmd *cobra.Command, usage string) *waitFlags {
	w := &waitFlags{untilSent: true}
	cmdutil.Word.FlagVar(cmd, &w.timeoutText, "timeout", "30s", usage)
	cmdutil.Check(cmd, func([]string) (err error) {
		w.timeout, err = cmdutil.Duration("--timeout", w.timeoutText, false)
		if w.timeout > maxResponseWait {
			return cmdutil.BadValue("--timeout", w.timeoutText, errors.New("must be at most 24h"))
		}
		return err
	})
	return w
}

const maxResponseWait = 24 * time.Hour

// awaitResponse returns the wait for the response of some hosts.
func (w *waitFlags) awaitResponse(e cmdutil.Streams, hosts string) host.Wait {
	return *w.start(e, func() (string, error) { return "the response of " + hosts, nil })
}

func explainInterrupt(err error) error {
	if errors.Is(err, context.Canceled) {
		return errors.New("interrupted while waiting for a response; the request may have been sent")
	}
	return err
}

func newPeersMailboxes(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mailboxes NAME",
		Short: "Ask a paired host for its mailboxes and roles",
		Long: `Ask a paired host for its mailboxes and their roles. Unlike mail to *, this reaches no
mailbox and starts no worker. The other host's daemon must be running, and so must this
host's if it has no relay.

The exit code is 3 if the host declines. It is 6 if no response arrives, because the host
is offline or ignores the request, as AgentMBX 0.5.x does.`,
		Example: `  agentmbx peers mailboxes studio
  agentmbx peers mailboxes studio --timeout 2m --json`,
		Args: cmdutil.NArgs(1, 1, "the name of a host"),
	}
	wait := bindResponseWait(cmd, "give up after this `duration`")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		if strings.Contains(args[0], "@") || wire.FoldName(args[0]) == wire.FoldName(h.Name()) {
			return nil, errkind.Usage(errors.New("name another host, without a mailbox: see agentmbx peers, or agentmbx mailbox for this host"))
		}
		listing, err := h.View().PeerMailboxes(ctx, args[0], wait.awaitResponse(e, args[0]))
		if err != nil {
			return nil, explainInterrupt(err)
		}
		return cmdutil.Render(listing, printListing), nil
	})
}

func printListing(e cmdutil.Streams, l host.MailboxListing) error {
	err := cmdutil.PrintTable(e.Out, "ADDRESS\tROLES", l.Mailboxes, func(b host.PeerMailbox) []string {
		return []string{b.Name + "@" + l.Host, strings.Join(b.Roles, ", ")}
	})
	if err != nil || l.Omitted == 0 {
		return err
	}
	return cmdutil.PrintLines(e.Err, "the response has no space for "+display.PluralOf(l.Omitted, "further mailbox", "further mailboxes"))
}

// listingOutput is what `mailbox listing --json` prints.
type listingOutput struct {
	Listing bool `json:"listing"`
}

func newMailboxListing(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "listing [on|off]",
		Short: "Show or set whether peers may list this host's mailboxes",
		Long: `Show or set whether this host lists its mailboxes and their roles to a peer that runs
"agentmbx peers mailboxes". The default is on. Mail is delivered either way, and the
receipts for mail to * still name the mailboxes that it has reached.`,
		Example: `  agentmbx mailbox listing off`,
		Args:    cmdutil.NArgs(0, 1, "on or off"),
	}
	cmdutil.Takes(cmd, cmdutil.Choice("on", "off"))
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		if len(args) > 0 {
			if err := h.SetListsMailboxes(ctx, args[0] == "on"); err != nil {
				return nil, err
			}
		}
		lists, err := h.ListsMailboxes(ctx)
		line := "off: this host declines to list its mailboxes"
		if lists {
			line = "on: paired hosts may list this host's mailboxes and roles"
		}
		return cmdutil.Lines(listingOutput{lists}, line), err
	})
}

// stopOutput is what `cancel --stop --json` prints.
type stopOutput struct {
	Tasks  []host.TaskStop `json:"tasks"`
	DryRun bool            `json:"dry_run,omitempty"`
}

// stopCommand is `cancel --stop`.
type stopCommand struct {
	streams cmdutil.Streams
	on      bool
	wait    *waitFlags
}

func bindStop(e cmdutil.Streams, cmd *cobra.Command) *stopCommand {
	c := &stopCommand{streams: e}
	cmd.Flags().BoolVar(&c.on, "stop", false, "also stop tasks that have been delivered")
	c.wait = bindResponseWait(cmd, "with --stop, wait this `duration` for the other hosts")
	requireWith(cmd, "timeout", "stop", &c.on)
	cmdutil.Check(cmd, func(ids []string) error {
		selectsOthers := cmd.Flags().Changed("to") || cmd.Flags().Changed("all")
		isValid := !selectsOthers && len(ids) > 0 && len(ids) <= host.MaxStoppedTasks
		if c.on && !isValid {
			return errkind.Usage(fmt.Errorf("--stop takes 1 to %d message IDs, without --to or --all: see agentmbx sent", host.MaxStoppedTasks))
		}
		return nil
	})
	return c
}

func (c *stopCommand) run(ctx context.Context, view host.View, ids []string, f *cmdutil.ActionFlags) (*cmdutil.Result, error) {
	planned, err := view.PlanStop(ctx, ids)
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, task := range planned {
		lines = append(lines, f.Would("stop", "stop")+" "+task.ID+" on "+task.Host+": "+task.Subject)
	}
	if f.DryRun {
		return cmdutil.Lines(stopOutput{planned, true}, lines...), nil
	}
	if err := errors.Join(cmdutil.PrintLines(c.streams.Err, lines...), f.Ask(c.streams)); err != nil {
		return nil, err
	}
	tasks, err := view.StopTasks(ctx, ids, c.wait.awaitResponse(c.streams, "each host that may have a task"))
	if err != nil {
		return nil, explainInterrupt(err)
	}
	lines = nil
	for _, task := range tasks {
		lines = append(lines, task.ID+"  "+describeStop(task))
	}
	return cmdutil.Advice(stopOutput{Tasks: tasks}, lines...).FailWith(checkStopped(tasks)), nil
}

// checkStopped returns an error if any task may go on. A missing outcome decides the exit code
// before an agent that was not interrupted, because another attempt may help.
func checkStopped(tasks []host.TaskStop) error {
	running := slices.DeleteFunc(slices.Clone(tasks), func(task host.TaskStop) bool { return task.Problem == "" })
	if len(running) == 0 {
		return nil
	}
	first, kind := running[0], errkind.ErrUnhealthy
	if i := slices.IndexFunc(running, func(task host.TaskStop) bool { return task.Err != nil }); i >= 0 {
		first, kind = running[i], errkind.Of(host.Classify(running[i].Err))
	}
	failure := fmt.Errorf("%s may still run on %s", first.ID, first.Host)
	if len(running) > 1 {
		failure = fmt.Errorf("%w, and so may %d more: see above", failure, len(running)-1)
	}
	return errkind.With(kind, failure)
}

func describeStop(task host.TaskStop) string {
	switch task.Outcome {
	case host.OutcomeStopped:
		if task.Problem != "" {
			return "stopped on " + task.Host + ", but " + task.Problem
		}
		return "stopped on " + task.Host
	case host.OutcomeFinished:
		return "had already finished on " + task.Host
	case host.OutcomeNotDelivered:
		return "has reached no mailbox on " + task.Host + ", and will not"
	}
	return "not confirmed by " + task.Host + ": " + task.Problem
}
