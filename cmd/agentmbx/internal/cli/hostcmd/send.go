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
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewSend(e cmdutil.Streams) *cobra.Command {
	var d host.Draft
	cmd := &cobra.Command{
		Use:   "send TO... --subject TEXT",
		Short: "Send mail to mailboxes here and at paired hosts",
		Long: `Send mail. TO is name@host, a bare name, role:NAME, or * for everyone. A bare
name means the mailbox on this host or, if there is none, on any paired host. The name
of a host is refused, unless a mailbox is known to have that name too.
The body comes from --body, --body-file or standard input.

Exit code 0 means that the mail is stored. The daemon then delivers it over the
LAN or the relay; agentmbx sent shows its progress. If delivery fails, or no host
has the name, the sending mailbox gets an alert. The command warns if the daemon is
not running, or if the body is empty. Until a new group's member list has arrived, it
exits with 3 for a role, * or a bare name that is not local, and sends nothing.

With --wait-sent, the command succeeds only once the relay or the recipient's host
has the message. It needs no daemon. On a host that is joining a group, it first waits
for the member list if the recipients may depend on it. If that times out, it takes up to
30 more seconds to send the message to the hosts that it knows, and exits with 6. If TO
names an unknown host, nothing is sent.

With --wait-reply, the command prints the first reply that is not a progress note
(--kind status). It then acks the reply, unless that asks for an answer itself. It
exits with 1 if the reply is marked as failed, or if nobody can answer any more. With
both flags, it needs no daemon either.

Both exit with 6 after --timeout. A message that was stored is not withdrawn, and
"agentmbx next --thread" gets a late reply.

--join is for a CI job, and implies --wait-sent. The command joins with the link in
MBX_LINK as a temporary host, sends, waits and leaves. It first waits for a relay that is
down, overloaded or in maintenance, and exits with 1 if the message never
left. If its wait for a reply times out or is interrupted, it stops the task. After a
signal it ends within 7 seconds.

With a link from agentmbx pair --jobs, the job also waits for a free slot, and --timeout is
1h by default and at most 24h. If it is killed, it is removed shortly after that time. With
a group link, a job that is killed or cannot leave stays a member until you remove it.`,
		Example: `  agentmbx send reviewer@studio --subject "Ready" --body "The branch is pushed."
  git diff | agentmbx send role:reviewer --subject "Please review" --kind request --wait-reply
  agentmbx send owner@laptop --subject "Build passed" --body-file report.txt --wait-sent --timeout 1m
  MBX_LINK=$LINK agentmbx send reviewer@studio --join --subject "Please review" --body-file report.txt --wait-reply --raw`,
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
	s := bindSender(e, cmd, &d, "message", func(ctx context.Context, h *host.Host, _ []string) (host.Agent, host.Sent, error) {
		name, err := from.name()
		if err != nil {
			return host.Agent{}, host.Sent{}, err
		}
		a := h.Agent(cmp.Or(name, "owner"))
		sent, err := a.Send(ctx, d)
		return a, sent, err
	})
	bindJob(s, from)
	return cmd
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
	bindSender(e, cmd, &d, "reply", func(ctx context.Context, h *host.Host, args []string) (host.Agent, host.Sent, error) {
		a, err := mailbox.orHolder(ctx, h, args[0])
		if err != nil {
			return a, host.Sent{}, err
		}
		s, err := a.Reply(ctx, args[0], d, *ack)
		return a, s, err
	})
	return cmd
}

// A sendFunc sends a command's draft, and returns the agent that sent it.
type sendFunc func(ctx context.Context, h *host.Host, args []string) (host.Agent, host.Sent, error)

// sender holds the flags and the draft of a command that sends mail.
type sender struct {
	cmdutil.Streams
	cmd      *cobra.Command
	draft    *host.Draft
	send     sendFunc
	home     *homeFlag
	bodyFile *string
	wait     *waitFlags
	format   messageFormat

	agent    host.Agent // these are set once the message is stored
	sent     host.Sent
	answered bool
}

// bindSender completes a command that sends mail. It adds the flags for the content of d,
// with kind as the default kind. The command calls send once d has its body.
func bindSender(e cmdutil.Streams, cmd *cobra.Command, d *host.Draft, kind string, send sendFunc) *sender {
	s, f := &sender{Streams: e, cmd: cmd, draft: d, send: send}, cmd.Flags()
	f.StringVar(&d.Body, "body", "", "message body")
	s.bodyFile = cmdutil.File.Flag(cmd, "body-file", "", "`file` with the body, - for standard input")
	cmdutil.Choice(wire.MailKinds()...).FlagVar(cmd, &d.Kind, "kind", kind, "one of "+strings.Join(wire.MailKinds(), ", "))
	f.BoolVar(&d.NeedsReply, "needs-reply", false, "ask for a reply")
	f.StringArrayVar(&d.Refs, "ref", nil, "reference to related material, such as a URL; may be repeated")
	f.StringArrayVar(&d.Tags, "tag", nil, "tag to add to the message; may be repeated")
	cmd.MarkFlagsMutuallyExclusive("body", "body-file")
	s.wait = bindSendWaits(cmd)
	s.format = bindMessageFormat(cmd, "with --wait-reply, print only the reply's exact body")
	requireWith(cmd, "raw", "wait-reply", &s.wait.on)
	s.home = bindHome(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return s.run(cmd.Context(), args) }
	return s
}

func (s *sender) run(ctx context.Context, args []string) error {
	return s.home.withHost(ctx, nil, func(h *host.Host, _ string) error {
		if err := s.completeDraft(); err != nil {
			return err
		}
		return s.deliver(ctx, h, args)
	})
}

// completeDraft checks the limits, reads the body, and checks that the draft is text.
func (s *sender) completeDraft() (err error) {
	d := s.draft
	if err := d.CheckLimits(); err != nil {
		return errkind.Usage(err)
	}
	if !s.cmd.Flags().Changed("body") {
		if d.Body, err = readBody(s.Streams, *s.bodyFile); err != nil {
			return err
		}
	}
	if !utf8.ValidString(d.Subject) || !utf8.ValidString(d.Body) {
		return errkind.Usage(errors.New("subject and body must be UTF-8 text: share other data another way, and mention it with --ref"))
	}
	if !utf8.ValidString(strings.Join(slices.Concat(d.Refs, d.Tags, []string{d.Thread, d.ReplyTo}), " ")) {
		return errkind.Usage(errors.New("--ref, --tag, --thread and --reply-to must be UTF-8 text"))
	}
	return nil
}

// deliver sends the draft, waits as the flags require, and prints the result.
func (s *sender) deliver(ctx context.Context, h *host.Host, args []string) error {
	d, wait := s.draft, s.wait
	lacksMembers, err := awaitMembers(ctx, s.Streams, h, d.To, wait)
	if err != nil {
		return err
	}
	d.NeedsReply = d.NeedsReply || wait.on
	d.AwaitReply = wait.on && !lacksMembers // a reservation would hide the late reply from next
	d.KnownHostsOnly = lacksMembers
	s.agent, s.sent, err = s.send(ctx, h, args)
	if lacksMembers && errors.Is(err, host.ErrNoPeer) {
		return fmt.Errorf("nothing was sent: %w", wait.missingListError())
	}
	if errors.Is(err, host.ErrNoMemberList) {
		return fmt.Errorf("%w; add --wait-sent to wait for the list, or see agentmbx doctor", err)
	}
	if err != nil {
		return explainBadSubject(err)
	}
	s.printWarnings()
	sent, asJSON := s.sent, *s.format.json
	waiting := sentWait{s.Streams, h, s.agent, sent.ID, wait}
	switch {
	case sent.NotSent && wait.on:
		return fmt.Errorf("no reply can arrive: %w", host.ErrNoPeer)
	case sent.NotSent && wait.untilSent:
		return fmt.Errorf("the reply was not sent: %w", host.ErrNoPeer)
	case sent.NotSent:
		return cmdutil.Lines(sent).Write(s.Streams, asJSON)
	case lacksMembers:
		return cmdutil.Lines(sent).FailWith(waiting.sendToKnownHosts(ctx, sent)).Write(s.Streams, asJSON)
	case wait.on:
		if err := wait.prepareJSON(asJSON); err != nil {
			return err
		}
		reply, err := waiting.awaitReply(ctx)
		if err != nil {
			return err
		}
		s.answered = true
		return waiting.printReply(ctx, reply, s.format)
	case wait.untilSent:
		if err := waiting.awaitDeparture(ctx); err != nil {
			return err
		}
		return cmdutil.Lines(sent, sent.ID+"  "+destinationText(sent, "sent to")).Write(s.Streams, asJSON)
	}
	if len(sent.Hosts) > 0 && !sent.Repeated {
		warnOfDelay(ctx, s.Streams, h)
	}
	return cmdutil.Lines(sent, sent.ID+"  "+destinationText(sent, "queued for")).Write(s.Streams, asJSON)
}

// explainBadSubject names the flag if err is about the subject.
func explainBadSubject(err error) error {
	if errors.Is(err, host.ErrBadSubject) {
		return errkind.Usage(fmt.Errorf("--%w", host.ErrBadSubject))
	}
	return err
}

func (s *sender) printWarnings() {
	for _, w := range s.sent.Warnings {
		s.Advise("warning: " + cmdutil.Printable(w))
	}
	if isNew := !s.sent.Repeated && !s.sent.NotSent; isNew {
		warnOfEmptyBody(s.Streams, *s.draft)
	}
	if s.sent.Repeated {
		fmt.Fprintln(s.Err, "the message was already answered and acked: nothing was sent; for a further reply, omit --ack")
	}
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
