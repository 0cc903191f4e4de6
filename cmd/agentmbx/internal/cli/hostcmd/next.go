package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewNext(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "next",
		Short: "Take the oldest open message, and show it",
		Long: `Show the oldest message that is not acked, with its body, and mark it read. Finish it
with "agentmbx reply --ack" or "agentmbx ack".

The message is leased, so the mailbox's other workers skip it. If nobody acks it before
the lease ends, for example because its worker died, it is offered again. To extend or
end a lease, use "agentmbx read ID --lease".

The exit code is 6 if there is no message, or none arrives within --timeout. With --wait
and the --thread of a message that you sent, it is 1 once nobody can answer that message.`,
		Example: `  MBX_AGENT=reviewer agentmbx next --wait
  agentmbx next --mailbox reviewer --lease 1h --json
  agentmbx next --thread 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --wait --timeout 10m`,
	}
	mailbox := bindMailbox(e, cmd, elseOwner)
	thread := cmdutil.ID.Flag(cmd, "thread", "", "only mail in the thread of this `id`")
	lease := bindLease(cmd, host.DefaultLease, "keep the message from other workers for this `duration`")
	wait := bindWait(cmd, "wait", "wait until there is a message")
	format := bindMessageFormat(cmd, "print the exact body, and the header on standard error")
	cmdutil.Check(cmd, func([]string) error {
		if cmd.Flags().Changed("thread") && *thread == "" {
			return errkind.Usage(errors.New("--thread is empty: expected the ID of a thread or message"))
		}
		return nil
	})
	return onHost(e, cmd).Run(func(ctx context.Context, h *host.Host, _ []string) error {
		a, err := mailbox.orOwner(ctx, h)
		if err != nil {
			return err
		}
		if err := wait.prepareJSON(*format.json); err != nil {
			return err
		}
		describe := func() (string, error) { return describeWait(ctx, a, *thread) }
		m, err := a.Next(ctx, host.NextQuery{Thread: *thread, Lease: *lease, Wait: wait.start(e, describe)})
		if errors.Is(err, host.ErrNoMail) && !wait.on {
			what, err := describe()
			return cmp.Or(err, errkind.With(errkind.ErrTimeout, errors.New("no "+what)))
		}
		if err != nil {
			return wait.explain(err, "no mail arrived for "+a.Mailbox())
		}
		return printClaimed(ctx, a, []host.Message{m}, func() error {
			if *format.raw {
				if err := printHeader(e.Err, m); err != nil {
					return err
				}
			}
			return format.print(e, m)
		})
	})
}

// describeWait names the mail that a command is waiting for, with any known reason for its absence.
func describeWait(ctx context.Context, a host.Agent, thread string) (string, error) {
	text := "mail for " + a.Mailbox()
	if thread != "" {
		text += " in the thread " + thread
	}
	reason, err := a.ExplainNoMail(ctx, thread)
	if reason != "" {
		text += " (" + reason + ")"
	}
	return text, err
}

// printClaimed calls print, and gives the messages back if it fails. That happens when a worker is
// killed and its waiting command is not.
func printClaimed(ctx context.Context, a host.Agent, claimed []host.Message, print func() error) error {
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE) // the write then fails instead of ending the process
	defer signal.Stop(brokenPipe)
	if err := print(); err != nil {
		return errors.Join(err, a.Unclaim(context.WithoutCancel(ctx), claimed...))
	}
	return nil
}

// bindLease adds --lease to cmd. It accepts zero only if that is the default.
func bindLease(cmd *cobra.Command, def time.Duration, usage string) *time.Duration {
	lease := cmd.Flags().Duration("lease", def, usage)
	cmdutil.Check(cmd, func([]string) error {
		if *lease == def {
			return nil
		}
		if *lease < time.Millisecond || *lease > host.MaxLease {
			return cmdutil.BadValue("--lease", lease.String(), errors.New("must be from 1ms to 24h"))
		}
		return nil
	})
	return lease
}
