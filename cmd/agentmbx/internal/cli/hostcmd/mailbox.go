package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// mailboxList is what `mailbox --json` prints.
type mailboxList struct {
	Mailboxes []host.Mailbox `json:"mailboxes"`
}

func NewMailbox(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "mailbox",
		Short: "List the mailboxes of this host",
		Example: `  agentmbx mailbox
  agentmbx mailbox add reviewer --role review`,
	}, newMailboxAdd(e), newMailboxListing(e), newMailboxRemove(e))
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		boxes, err := h.Mailboxes(ctx)
		return cmdutil.Render(mailboxList{boxes}, printMailboxes), err
	})
}

func printMailboxes(e cmdutil.Streams, l mailboxList) error {
	return cmdutil.PrintTable(e.Out, "NAME\tOPEN\tROLES", l.Mailboxes, func(b host.Mailbox) []string {
		return []string{b.Name, describeOpen(b), strings.Join(b.Roles, ", ")}
	})
}

func describeOpen(b host.Mailbox) string {
	if b.Withheld > 0 {
		return fmt.Sprintf("%d (%d withheld)", b.Open, b.Withheld)
	}
	return fmt.Sprint(b.Open)
}

func newMailboxAdd(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a mailbox or change its roles",
		Long: `Create a mailbox, or change the roles of an existing one. It then receives mail that
this host or a paired host sends to its bare name, or to role:NAME for one of its
roles. Mail sent to name@thishost creates the mailbox automatically.

--role replaces the mailbox's roles. Without --role they are kept, so you cannot
remove the last role.`,
		Example: `  agentmbx mailbox add reviewer --role review --role triage`,
		Args:    cmdutil.NArgs(1, 1, "the name of a mailbox"),
	}
	roles := cmd.Flags().StringArray("role", nil, "role to give the mailbox; may be repeated")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		if err := h.AddMailbox(ctx, args[0], *roles); err != nil {
			return nil, err
		}
		boxes, err := h.Mailboxes(ctx)
		i := slices.IndexFunc(boxes, func(b host.Mailbox) bool { return b.Name == args[0] })
		if err != nil || i < 0 {
			return nil, err
		}
		line := "mailbox " + args[0]
		if roles := boxes[i].Roles; len(roles) > 0 {
			line += ", roles " + strings.Join(roles, ", ")
		}
		return cmdutil.Lines(boxes[i], line), nil
	})
}

// removedMailbox is what `mailbox remove --json` prints.
type removedMailbox struct {
	Removed  string `json:"removed"`
	Messages int64  `json:"messages"`
	MovedTo  string `json:"moved_to,omitempty"`
}

func newMailboxRemove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove MAILBOX",
		Short: "Remove a mailbox",
		Long: `Remove a mailbox with its roles and its acked messages. agentmbx prune frees their disk
space. If a message is not acked, the command changes nothing and exits with 3: ack
it first, or use --move-to to keep all the messages.

The mailbox owner cannot be removed. Mail sent to name@thishost creates a removed
mailbox again.`,
		Example: `  agentmbx mailbox remove reviewer
  agentmbx mailbox remove reviwer --move-to reviewer`,
		Args: cmdutil.NArgs(1, 1, "the name of a mailbox"),
	}
	cmdutil.Takes(cmd, cmdutil.Mailbox)
	moveTo := cmdutil.Mailbox.Flag(cmd, "move-to", "", "move its messages to this `mailbox`")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		n, err := h.RemoveMailbox(ctx, args[0], *moveTo)
		switch {
		case errors.Is(err, host.ErrNoMailbox):
			return nil, errkind.NotFound(fmt.Errorf("%w: see agentmbx mailbox", err))
		case errors.Is(err, host.ErrMailboxInUse):
			return nil, errkind.Refused(fmt.Errorf("%w: see %s -h", err, cmd.CommandPath()))
		}
		line := "removed " + args[0] + " with " + display.Plural(n, "acked message")
		if *moveTo != "" {
			line = "removed " + args[0] + "; moved " + display.Plural(n, "message") + " to " + *moveTo
		}
		return cmdutil.Lines(removedMailbox{args[0], n, *moveTo}, line), err
	})
}
