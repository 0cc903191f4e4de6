package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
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

The exit code is 6 if there is no message, or none arrives within --timeout.`,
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
		where := a.Mailbox()
		if *thread != "" {
			where += " in the thread " + *thread
		}
		describe := func() (string, error) { return describeWanted(ctx, a, where) }
		m, err := a.Next(ctx, host.NextQuery{Thread: *thread, Lease: *lease, Wait: wait.start(e, describe)})
		if errors.Is(err, host.ErrNoMail) && !wait.on {
			wanted, err := describe()
			return cmp.Or(err, errkind.With(errkind.KindTimeout, errors.New("no "+wanted)))
		}
		if err != nil {
			return wait.explain(err, "no mail arrived for "+where)
		}
		if *format.raw {
			err = printHeader(e.Err, m)
		}
		return releaseIfFailed(ctx, a, cmp.Or(err, format.print(e, m)), m)
	})
}

// describeWanted describes the mail that a worker lacks. It mentions a lease on the oldest open
// message, which would otherwise seem to be lost after a crash.
func describeWanted(ctx context.Context, a host.Agent, where string) (string, error) {
	page, err := a.Inbox(ctx, host.InboxQuery{Limit: 1})
	if err != nil || len(page.Messages) == 0 || page.Messages[0].LeasedUntil.IsZero() {
		return "mail for " + where, err
	}
	m := page.Messages[0]
	return fmt.Sprintf("mail for %s (%s is leased until %s)", where, m.ID, wire.FormatTime(m.LeasedUntil)), nil
}

// releaseIfFailed ends the leases on messages that could not be printed, and returns printErr.
func releaseIfFailed(ctx context.Context, a host.Agent, printErr error, leased ...host.Message) error {
	if printErr == nil {
		return nil
	}
	for _, m := range leased {
		if err := a.SetLease(ctx, m.ID, 0); err != nil {
			return errors.Join(printErr, err)
		}
	}
	return printErr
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
