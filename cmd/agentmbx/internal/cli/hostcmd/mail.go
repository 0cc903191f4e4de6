package hostcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

func NewRead(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "read ID",
		Short: "Show a message and mark it read",
		Long: `Show a message and mark it read. Like every mail command, it accepts a unique prefix of
the ID. Carriage returns and control characters are filtered from the body, with a
warning. Use --raw to pass the exact body to a file or another program.`,
		Example: `  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx read 01JAZ0Q8B3 --raw | git apply
  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --mailbox reviewer --json`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	mailbox := bindMailbox(e, cmd, elseHolder)
	lease := bindLease(cmd, 0, "keep the message from other workers for this `duration` from now; 0 releases it")
	format := bindMessageFormat(cmd, "print only the exact body")
	return onHost(e, cmd).Run(func(ctx context.Context, h *host.Host, args []string) error {
		a, err := mailbox.orHolder(ctx, h, args[0])
		if err == nil && cmd.Flags().Changed("lease") {
			err = a.SetLease(ctx, args[0], *lease)
		}
		if err != nil {
			return err
		}
		m, err := a.Read(ctx, args[0])
		if err != nil {
			return err
		}
		return format.print(e, m)
	})
}

// ackOutput is what `ack --json` prints.
type ackOutput struct{ host.Acked }

func NewAck(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ack ID",
		Short: "Mark a message as done",
		Long: `Mark a message as done. The sender gets a receipt, which includes --note and --did.
A message can be acked only once: a second ack reports that it changed nothing.`,
		Example: `  agentmbx ack 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx ack 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --did merged --note "thanks"`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	mailbox := bindMailbox(e, cmd, elseHolder)
	note := cmd.Flags().String("note", "", "a note for the sender, up to 500 characters")
	did := cmd.Flags().String("did", "", "summary of what you did, up to 200 characters")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		a, err := mailbox.orHolder(ctx, h, args[0])
		if err != nil {
			return nil, err
		}
		m, err := a.Ack(ctx, args[0], *note, *did)
		if err == nil && !m.Changed {
			fmt.Fprintln(e.Err, "the message was already acked: nothing was changed")
		}
		return cmdutil.Textf(ackOutput{m}, "%s  %s by %s\n", m.ID, m.State, m.Mailbox), err
	})
}
