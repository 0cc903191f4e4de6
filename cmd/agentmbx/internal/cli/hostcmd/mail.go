package hostcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host"
)

// inboxPage is what `inbox --json` prints.
type inboxPage struct {
	Mailbox  string         `json:"mailbox"`
	Messages []host.Message `json:"messages"`
	More     bool           `json:"more"` // continue with --after and the last ID
}

func NewInbox(e cmdutil.Streams) *cobra.Command {
	var after, timeoutText string
	var all, notify, wait bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "inbox [MAILBOX]",
		Short: "List a mailbox's messages that are not acked yet",
		Long: `List the messages in a mailbox (owner by default) that are not acked yet, oldest first,
without bodies. --notify marks them as notified, which their senders can see.

With --wait, if there is nothing to list, the command waits until a message arrives. To
wait for the next one, ack the earlier ones or pass the last ID to --after. The mailbox
must exist, and mail from other hosts arrives only while the daemon runs. The command
warns if the daemon is stopped or cannot use its relay.
The exit code is 6 if --timeout passes without mail, and 1 after an interrupt.`,
		Example: `  agentmbx inbox
  agentmbx inbox reviewer --notify --json
  agentmbx inbox reviewer --wait --timeout 10m`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, cmdutil.Mailbox)
	f := cmd.Flags()
	f.BoolVar(&all, "all", false, "include acked messages")
	cmdutil.ID.FlagVar(cmd, &after, "after", "", "start after the message with this `id`")
	limit := cmdutil.LimitFlag(cmd, 50, "maximum number of messages to list")
	f.BoolVar(&notify, "notify", false, "mark the listed messages as notified")
	f.BoolVar(&wait, "wait", false, "wait until there is a message to list")
	cmdutil.Word.FlagVar(cmd, &timeoutText, "timeout", "", "with --wait, give up after this `duration`, such as 30s (default no limit)")
	asJSON := cmdutil.JSONFlag(cmd)
	cmdutil.Check(cmd, func([]string) (err error) {
		if !f.Changed("timeout") {
			return nil
		}
		if !wait {
			return errkind.Usage(fmt.Errorf("--timeout requires --wait: see %s -h", cmd.CommandPath()))
		}
		timeout, err = cmdutil.Duration("--timeout", timeoutText, false)
		return err
	})
	return onHost(e, cmd).Run(func(ctx context.Context, h *host.Host, args []string) error {
		page := inboxPage{Mailbox: "owner"}
		if len(args) == 1 {
			page.Mailbox = args[0]
		}
		isListAlias := page.Mailbox == "list" || page.Mailbox == "ls"
		if isListAlias && errkind.Of(checkMailboxExists(ctx, h, page.Mailbox)) == errkind.KindNotFound {
			page.Mailbox = "owner" // "inbox list", unless a mailbox has that name
		}
		list := func() ([]host.Message, error) { return h.Inbox(ctx, page.Mailbox, after, all, *limit+1) }
		msgs, err := list()
		if err == nil && len(msgs) == 0 {
			err = checkMailboxExists(ctx, h, page.Mailbox)
		}
		if err == nil && len(msgs) == 0 && wait {
			msgs, err = waitForMail(ctx, e, h, timeout, list)
		}
		if err != nil {
			return err
		}
		if len(msgs) == 0 && wait {
			return errkind.With(errkind.KindTimeout, fmt.Errorf("no mail arrived for %s within %s", page.Mailbox, timeoutText))
		}
		page.Messages, page.More = msgs[:min(len(msgs), *limit)], len(msgs) > *limit
		err = cmdutil.Render(page, printInbox).Write(e, *asJSON)
		for _, m := range page.Messages {
			if err == nil && notify && m.State == host.StateDelivered { // the message has now been shown
				err = h.Notify(ctx, page.Mailbox, m.ID)
			}
		}
		return err
	})
}

// checkMailboxExists returns an error if the host has no such mailbox.
func checkMailboxExists(ctx context.Context, h *host.Host, name string) error {
	boxes, err := h.Mailboxes(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(boxes, func(b host.Mailbox) bool { return b.Name == name }) {
		return errkind.NotFound(fmt.Errorf("no mailbox %s here: see agentmbx mailbox", name))
	}
	return nil
}

func printInbox(e cmdutil.Streams, page inboxPage) error {
	if len(page.Messages) == 0 {
		return cmdutil.PrintLines(e.Err, "no messages for "+page.Mailbox)
	}
	err := cmdutil.PrintTable(e.Out, "ID\tSTATE\tKIND\tFROM\tSUBJECT", page.Messages, func(m host.Message) []string {
		if m.NeedsReply {
			m.Kind += " (reply)"
		}
		return []string{m.ID, m.State, m.Kind, m.From, m.Subject}
	})
	if err != nil || !page.More {
		return err
	}
	return cmdutil.PrintLines(e.Err, "more messages: continue with --after "+page.Messages[len(page.Messages)-1].ID)
}

func NewRead(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "read ID",
		Short: "Show a message and mark it read",
		Example: `  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --mailbox reviewer --json`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	mailbox := mailboxFlag(cmd)
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		box, err := resolveMailbox(ctx, h, args[0], *mailbox)
		if err != nil {
			return nil, err
		}
		m, err := h.Read(ctx, box, args[0])
		return cmdutil.Render(m, printMessage), err
	})
}

// ackOutput is what `ack --json` prints.
type ackOutput struct {
	ID      string `json:"id"`
	Mailbox string `json:"mailbox"`
	State   string `json:"state"`
	Note    string `json:"note,omitempty"`
	Did     string `json:"did,omitempty"`
}

func NewAck(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ack ID",
		Short: "Mark a message as done",
		Long: `Mark a message as done. The sender gets a receipt, which includes --note and --did.
A message can be acked only once: a second ack changes nothing.`,
		Example: `  agentmbx ack 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx ack 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --did merged --note "thanks"`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	mailbox := mailboxFlag(cmd)
	note := cmd.Flags().String("note", "", "a note for the sender, up to 500 characters")
	did := cmd.Flags().String("did", "", "summary of what you did, up to 200 characters")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		box, err := resolveMailbox(ctx, h, args[0], *mailbox)
		if err != nil {
			return nil, err
		}
		m, err := h.Ack(ctx, box, args[0], *note, *did)
		keptEarlierAck := m.Note != *note || m.Did != *did
		if err == nil && keptEarlierAck {
			fmt.Fprintln(e.Err, "the message was already acked: nothing was changed")
		}
		return cmdutil.Textf(ackOutput{m.ID, m.Mailbox, m.State, m.Note, m.Did}, "%s  %s by %s\n", m.ID, m.State, m.Mailbox), err
	})
}

func mailboxFlag(cmd *cobra.Command) *string {
	return cmdutil.Mailbox.Flag(cmd, "mailbox", "", "the `mailbox` to use (default owner, else the only one that has the message)")
}

// resolveMailbox returns mailbox if it is set, or else the mailbox that holds message id.
// If several do, it prefers "owner".
func resolveMailbox(ctx context.Context, h *host.Host, id, mailbox string) (string, error) {
	if mailbox != "" {
		return mailbox, nil
	}
	boxes, err := h.MailboxesWith(ctx, id)
	switch {
	case err != nil:
		return "", err
	case len(boxes) == 0:
		return "", errkind.NotFound(fmt.Errorf("no message %s here: see agentmbx inbox --all", id))
	case slices.Contains(boxes, "owner"):
		return "owner", nil
	case len(boxes) > 1:
		return "", errkind.Usage(fmt.Errorf("%s is in %s: choose one with --mailbox", id, strings.Join(boxes, " and ")))
	}
	return boxes[0], nil
}

func printMessage(e cmdutil.Streams, m host.Message) error {
	w := cmdutil.NewTable(e.Out)
	line := func(what, text string) {
		if text != "" {
			fmt.Fprintf(w, "%s\t%s\n", what, cmdutil.Printable(text))
		}
	}
	line("id", m.ID)
	line("from", m.From)
	line("to", strings.Join(m.To, ", "))
	line("subject", m.Subject)
	line("kind", m.Kind)
	if m.NeedsReply {
		line("reply", "requested")
	}
	line("reply to", m.ReplyTo)
	line("thread", m.Thread)
	line("refs", strings.Join(m.Refs, ", "))
	line("sent", m.SentAt)
	line("mailbox", m.Mailbox)
	line("state", m.State)
	line("did", m.Did)
	line("note", m.Note)
	if err := w.Flush(); err != nil || m.Body == "" {
		return err
	}
	_, err := fmt.Fprintf(e.Out, "\n%s\n", strings.TrimRight(display.Lines(m.Body), "\n"))
	return err
}
