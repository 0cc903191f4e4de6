package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewSend(e cmdutil.Streams) *cobra.Command {
	var d host.Draft
	cmd := &cobra.Command{
		Use:   "send TO... --subject TEXT",
		Short: "Send mail to mailboxes here and at paired hosts",
		Long: `Send mail. TO is name@host, a bare name, role:NAME, or * for everyone. A bare
name means the mailbox on this host or, if there is none, on any paired host.
The body comes from --body, --body-file or standard input.

Exit code 0 means that the mail is stored. The daemon then delivers it over the
LAN or the relay; agentmbx sent shows its progress. If delivery fails, or no host
has the name, the sending mailbox gets an alert. The command warns if the daemon is
not running, if TO is the name of a host, or if the body is empty.

With --wait-sent, the command succeeds only once the relay or the recipient's host
has the message. It needs no daemon, so it suits a CI job. On a host that is joining a
group, it first waits for the member list if the recipients may depend on it. If that
times out, it takes up to 30 more seconds to send the message to the hosts that it
knows, and exits with 6. If TO names an unknown host, nothing is sent.

With --wait-reply, the command prints the first reply that is not a progress note
(--kind status). It then acks the reply, unless that asks for an answer itself. It
exits with 1 if the reply is marked as failed, or if nobody can answer any more. With
both flags, it needs no daemon either.

Both exit with 6 after --timeout. A message that was stored is not withdrawn, and
"agentmbx next --thread" gets a late reply.`,
		Example: `  agentmbx send reviewer@studio --subject "Ready" --body "The branch is pushed."
  git diff | agentmbx send role:reviewer --subject "Please review" --kind request --wait-reply
  agentmbx send owner@laptop --subject "Build passed" --body-file report.txt --wait-sent --timeout 1m`,
		Args: recipientArgs,
	}
	cmdutil.Takes(cmd, cmdutil.Mailbox)
	f := cmd.Flags()
	f.StringVar(&d.Subject, "subject", "", "subject, up to 200 characters")
	from := &mailboxChoice{}
	cmdutil.Mailbox.FlagVar(cmd, &from.given, "from", "", "`mailbox` on this host to send from (default MBX_AGENT, else owner)")
	cmdutil.ID.FlagVar(cmd, &d.Thread, "thread", "", "`id` of the thread (default that of --reply-to, else a new one)")
	cmdutil.ID.FlagVar(cmd, &d.ReplyTo, "reply-to", "", "`id` of the message to reply to")
	cmdutil.Require(cmd, "subject")
	cmdutil.Check(cmd, func(args []string) error {
		d.To = args
		return nil
	})
	return sendCommand(e, cmd, &d, "message", func(ctx context.Context, h *host.Host, _ []string) (host.Agent, host.Sent, error) {
		name, err := from.name()
		if err != nil {
			return host.Agent{}, host.Sent{}, err
		}
		a := h.Agent(cmp.Or(name, "owner"))
		s, err := a.Send(ctx, d)
		return a, s, err
	})
}

// recipientArgs requires a recipient. Several words without --subject probably include the text.
func recipientArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 1 && !cmd.Flags().Changed("subject") {
		return errors.New("--subject is required, and every argument is a recipient: pass the text with --subject and --body")
	}
	return cmdutil.NArgs(1, -1, "a recipient")(cmd, args)
}

// replyArgs requires the ID of a message. A further word is probably the text.
func replyArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 1 {
		return errors.New("reply takes one argument, the ID of a message: pass the text with --body")
	}
	return cmdutil.NArgs(1, 1, "the ID of a message")(cmd, args)
}

func NewReply(e cmdutil.Streams) *cobra.Command {
	var d host.Draft
	cmd := &cobra.Command{
		Use:   "reply ID",
		Short: "Reply to the sender of a message",
		Long: `Reply to the sender of a message, from the mailbox that received it and in the same
thread. The body comes from --body, --body-file or standard input.

With --ack, the message is answered and acked in one step. That is safe to repeat
after a crash: it sends no second reply. If the sender is no longer paired, it acks the
message and warns that nothing was sent. Without --ack, the message is marked as read
and stays in the inbox.`,
		Example: `  agentmbx reply 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --ack --body "Merged."
  go test ./... | agentmbx reply 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --mailbox reviewer`,
		Args: replyArgs,
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	cmd.Flags().StringVar(&d.Subject, "subject", "", `subject, up to 200 characters (default "Re: " and the message's subject)`)
	mailbox := bindMailbox(e, cmd, elseHolder)
	ack := cmd.Flags().Bool("ack", false, "also mark the message as done")
	cmd.Flags().BoolVar(&d.Failed, "failed", false, "report that the task failed, so that the sender's --wait-reply exits with 1")
	return sendCommand(e, cmd, &d, "reply", func(ctx context.Context, h *host.Host, args []string) (host.Agent, host.Sent, error) {
		a, err := mailbox.orHolder(ctx, h, args[0])
		if err != nil {
			return a, host.Sent{}, err
		}
		s, err := a.Reply(ctx, args[0], d, *ack)
		return a, s, err
	})
}

// A sendFunc sends a command's draft, and returns the agent that sent it.
type sendFunc func(ctx context.Context, h *host.Host, args []string) (host.Agent, host.Sent, error)

// sendCommand completes a command that sends mail. It adds the flags for the content of d,
// with kind as the default kind, and calls send once d has its body.
func sendCommand(e cmdutil.Streams, cmd *cobra.Command, d *host.Draft, kind string, send sendFunc) *cobra.Command {
	f := cmd.Flags()
	f.StringVar(&d.Body, "body", "", "message body")
	bodyFile := cmdutil.File.Flag(cmd, "body-file", "", "`file` with the body, - for standard input")
	cmdutil.Choice(wire.MailKinds()...).FlagVar(cmd, &d.Kind, "kind", kind, "one of "+strings.Join(wire.MailKinds(), ", "))
	f.BoolVar(&d.NeedsReply, "needs-reply", false, "ask for a reply")
	f.StringArrayVar(&d.Refs, "ref", nil, "reference to related material, such as a URL; may be repeated")
	f.StringArrayVar(&d.Tags, "tag", nil, "tag to add to the message; may be repeated")
	cmd.MarkFlagsMutuallyExclusive("body", "body-file")
	wait := bindSendWaits(cmd)
	format := bindMessageFormat(cmd, "with --wait-reply, print only the reply's exact body")
	requireWith(cmd, "raw", "wait-reply", &wait.on)
	return onHost(e, cmd).Run(func(ctx context.Context, h *host.Host, args []string) (err error) {
		if !f.Changed("body") {
			if d.Body, err = readBody(e, *bodyFile); err != nil {
				return err
			}
		}
		if !utf8.ValidString(d.Subject) || !utf8.ValidString(d.Body) {
			return errkind.Usage(errors.New("subject and body must be UTF-8 text: share other data another way, and mention it with --ref"))
		}
		if !utf8.ValidString(strings.Join(slices.Concat(d.Refs, d.Tags, []string{d.Thread, d.ReplyTo}), " ")) {
			return errkind.Usage(errors.New("--ref, --tag, --thread and --reply-to must be UTF-8 text"))
		}
		lacksMembers, err := awaitMembers(ctx, e, h, d.To, wait)
		if err != nil {
			return err
		}
		d.NeedsReply = d.NeedsReply || wait.on
		d.AwaitReply = wait.on && !lacksMembers // a reservation would hide the late reply from next
		a, s, err := send(ctx, h, args)
		if lacksMembers && errors.Is(err, host.ErrNoPeer) {
			return fmt.Errorf("nothing was sent: %w", wait.missingListError())
		}
		if errors.Is(err, host.ErrBadSubject) {
			return errkind.Usage(fmt.Errorf("--%w", host.ErrBadSubject)) // names the flag
		}
		if err != nil {
			return err
		}
		for _, w := range s.Warnings {
			e.Advise("warning: " + cmdutil.Printable(w))
		}
		if isNew := !s.Repeated && !s.NotSent; isNew {
			warnOfEmptyBody(e, *d)
		}
		if s.Repeated {
			fmt.Fprintln(e.Err, "the message was already answered and acked: nothing was sent; for a further reply, omit --ack")
		}
		switch {
		case s.NotSent && wait.on:
			return fmt.Errorf("no reply can arrive: %w", host.ErrNoPeer)
		case s.NotSent && wait.untilSent:
			return fmt.Errorf("the reply was not sent: %w", host.ErrNoPeer)
		case s.NotSent:
			return cmdutil.Lines(s).Write(e, *format.json)
		case lacksMembers:
			failure := sentWait{e, h, a, s.ID, wait}.sendToKnownHosts(ctx, s)
			return cmdutil.Lines(s).FailWith(failure).Write(e, *format.json)
		case wait.on:
			return sentWait{e, h, a, s.ID, wait}.printReply(ctx, format)
		case wait.untilSent:
			if err := (sentWait{e, h, a, s.ID, wait}).awaitDeparture(ctx); err != nil {
				return err
			}
			return cmdutil.Lines(s, s.ID+"  "+destinationText(s, "sent to")).Write(e, *format.json)
		}
		if len(s.Hosts) > 0 && !s.Repeated {
			warnOfDelay(ctx, e, h)
		}
		return cmdutil.Lines(s, s.ID+"  "+destinationText(s, "queued for")).Write(e, *format.json)
	})
}

// destinationText lists the hosts and local mailboxes that a message was sent to.
func destinationText(s host.Sent, stage string) string {
	if s.Repeated {
		return "was sent earlier"
	}
	var parts []string
	if len(s.Hosts) > 0 {
		parts = append(parts, stage+" "+strings.Join(s.Hosts, ", "))
	}
	if len(s.Local) > 0 {
		parts = append(parts, "delivered here to "+strings.Join(s.Local, ", "))
	}
	return cmdutil.Printable(strings.Join(parts, "; "))
}
