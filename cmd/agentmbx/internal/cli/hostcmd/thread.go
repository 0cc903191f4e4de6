package hostcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

func NewThread(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "thread ID",
		Short: "Show a conversation",
		Long: `Show the sent and received messages of a thread with their bodies, oldest first. ID is
that of the thread or of any message in it. No message is marked read.`,
		Example: `  agentmbx thread 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx thread 01JAZ0Q8B3 --mailbox reviewer --json`,
		Args: cmdutil.NArgs(1, 1, "the ID of a thread or message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	mailbox := bindMailbox(e, cmd, elseAll)
	after := bindAfter(cmd)
	limit := cmdutil.LimitFlag(cmd, 50, "maximum number of messages to show")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		view, err := mailbox.orAll(ctx, h)
		if err != nil {
			return nil, err
		}
		thread, err := view.Thread(ctx, args[0], *after, *limit)
		return cmdutil.Render(thread, printThread), err
	})
}

func printThread(e cmdutil.Streams, thread host.Thread) error {
	for _, m := range thread.Messages {
		if err := printHeader(e.Out, m); err != nil {
			return err
		}
		// Bodies are quoted, so that none can pass for the header of another sender's message.
		body := strings.TrimSuffix(filterBody(e, m, "use --json"), "\n")
		if _, err := fmt.Fprintf(e.Out, "\n> %s\n\n", strings.ReplaceAll(body, "\n", "\n> ")); err != nil {
			return err
		}
	}
	return noteMore(e, thread.Page)
}
