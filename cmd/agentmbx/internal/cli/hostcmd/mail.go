package hostcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host"
)

// inboxPage is what `inbox --json` prints.
type inboxPage struct {
	Mailbox  string         `json:"mailbox"`
	Messages []host.Message `json:"messages"`
	More     bool           `json:"more"` // ask again with --after the last id
}

func NewInbox(e cmdutil.Streams) *cobra.Command {
	var after string
	var all, notify bool
	var limit int
	cmd := &cobra.Command{
		Use:   "inbox [MAILBOX]",
		Short: "List a mailbox's messages that are not acked yet",
		Long: `List the messages in a mailbox (owner by default) that are not acked yet, oldest first,
without bodies. --notify marks them as notified, which their senders can see.`,
		Example: `  agentmbx inbox
  agentmbx inbox reviewer --notify --json`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	at := bindHome(cmd)
	f := cmd.Flags()
	f.BoolVar(&all, "all", false, "include acked messages")
	f.StringVar(&after, "after", "", "start after the message with this `id`")
	f.IntVar(&limit, "limit", 50, "maximum number of messages to list")
	f.BoolVar(&notify, "notify", false, "mark the listed messages as notified")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cmdutil.LimitFlag(limit); err != nil {
			return err
		}
		page := inboxPage{Mailbox: "owner"}
		if len(args) == 1 {
			page.Mailbox = args[0]
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			if (page.Mailbox == "list" || page.Mailbox == "ls") && cmdutil.ExitCode(mustHaveMailbox(cmd.Context(), here, page.Mailbox)) == cmdutil.CodeNotFound {
				page.Mailbox = "owner" // "inbox list", unless a mailbox has that name
			}
			msgs, err := here.Inbox(cmd.Context(), page.Mailbox, after, all, limit+1)
			if err != nil {
				return err
			}
			if len(msgs) == 0 {
				if err := mustHaveMailbox(cmd.Context(), here, page.Mailbox); err != nil {
					return err
				}
			}
			page.Messages, page.More = msgs[:min(len(msgs), limit)], len(msgs) > limit
			if *asJSON {
				err = cmdutil.PrintJSON(e.Out, page)
			} else {
				err = printInbox(e, page)
			}
			for _, m := range page.Messages {
				if err != nil {
					return err
				}
				if notify && m.State == host.StateDelivered { // it has been shown now
					err = here.Notify(cmd.Context(), page.Mailbox, m.ID)
				}
			}
			return err
		})
	}
	return cmd
}

// mustHaveMailbox is an error when this host has no such mailbox.
func mustHaveMailbox(ctx context.Context, here *host.Host, name string) error {
	boxes, err := here.Mailboxes(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(boxes, func(b host.Mailbox) bool { return b.Name == name }) {
		return cmdutil.NotFound(fmt.Errorf("no mailbox %s here: see agentmbx mailbox", name))
	}
	return nil
}

func printInbox(e cmdutil.Streams, page inboxPage) error {
	if len(page.Messages) == 0 {
		_, err := fmt.Fprintf(e.Err, "no messages for %s\n", page.Mailbox)
		return err
	}
	w := cmdutil.NewTable(e.Out)
	fmt.Fprintln(w, "ID\tSTATE\tKIND\tFROM\tSUBJECT")
	for _, m := range page.Messages {
		kind := m.Kind
		if m.NeedsReply {
			kind += " (reply)"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", m.ID, m.State, kind, cmdutil.Printable(m.From), cmdutil.Printable(m.Subject))
	}
	if err := w.Flush(); err != nil || !page.More {
		return err
	}
	_, err := fmt.Fprintf(e.Err, "more messages: continue with --after %s\n", page.Messages[len(page.Messages)-1].ID)
	return err
}

func NewRead(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "read ID",
		Short: "Show a message and mark it read",
		Example: `  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB
  agentmbx read 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --mailbox reviewer --json`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	at := bindHome(cmd)
	mailbox := mailboxFlag(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.with(cmd.Context(), func(here *host.Host) error {
			box, err := whoseMail(cmd.Context(), here, args[0], *mailbox)
			if err != nil {
				return err
			}
			m, err := here.Read(cmd.Context(), box, args[0])
			if err != nil {
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, m)
			}
			return printMessage(e.Out, m)
		})
	}
	return cmd
}

// ackFacts is what `ack --json` prints.
type ackFacts struct {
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
	at := bindHome(cmd)
	mailbox := mailboxFlag(cmd)
	note := cmd.Flags().String("note", "", "a note for the sender, up to 500 characters")
	did := cmd.Flags().String("did", "", "summary of what you did, up to 200 characters")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.with(cmd.Context(), func(here *host.Host) error {
			box, err := whoseMail(cmd.Context(), here, args[0], *mailbox)
			if err != nil {
				return err
			}
			m, err := here.Ack(cmd.Context(), box, args[0], *note, *did)
			if err != nil {
				return err
			}
			if m.Note != *note || m.Did != *did {
				fmt.Fprintln(e.Err, "the message was already acked: nothing was changed")
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, ackFacts{m.ID, m.Mailbox, m.State, m.Note, m.Did})
			}
			_, err = fmt.Fprintf(e.Out, "%s  %s by %s\n", m.ID, m.State, m.Mailbox)
			return err
		})
	}
	return cmd
}

func mailboxFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("mailbox", "", "the `mailbox` to use (default owner, else the only one that has the message)")
}

// whoseMail finds the mailbox whose copy of a message is meant.
func whoseMail(ctx context.Context, here *host.Host, id, mailbox string) (string, error) {
	if mailbox != "" {
		return mailbox, nil
	}
	boxes, err := here.MailboxesWith(ctx, id)
	switch {
	case err != nil:
		return "", err
	case len(boxes) == 0:
		return "", cmdutil.NotFound(fmt.Errorf("no message %s here: see agentmbx inbox --all", id))
	case slices.Contains(boxes, "owner"):
		return "owner", nil
	case len(boxes) > 1:
		return "", cmdutil.Usage(fmt.Errorf("%s is in %s: choose one with --mailbox", id, strings.Join(boxes, " and ")))
	}
	return boxes[0], nil
}

func printMessage(out io.Writer, m host.Message) error {
	w := cmdutil.NewTable(out)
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
	_, err := fmt.Fprintf(out, "\n%s\n", strings.TrimRight(display.Lines(m.Body), "\n"))
	return err
}
