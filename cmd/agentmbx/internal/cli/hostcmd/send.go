package hostcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/input"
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
has the name, the sending mailbox gets an alert.`,
		Example: `  agentmbx send reviewer@studio --subject "Ready" --body "The branch is pushed."
  git diff | agentmbx send role:reviewer --subject "Please review" --kind request --needs-reply`,
		Args: cmdutil.NArgs(1, -1, "a recipient"),
	}
	cmdutil.Takes(cmd, cmdutil.Mailbox)
	f := cmd.Flags()
	f.StringVar(&d.Subject, "subject", "", "subject, up to 200 characters")
	cmdutil.Mailbox.FlagVar(cmd, &d.From, "from", "owner", "`mailbox` on this host to send from")
	cmdutil.ID.FlagVar(cmd, &d.Thread, "thread", "", "`id` of the thread (default that of --reply-to, else a new one)")
	cmdutil.ID.FlagVar(cmd, &d.ReplyTo, "reply-to", "", "`id` of the message to reply to")
	cmdutil.Require(cmd, "subject")
	return sendCommand(e, cmd, &d, "message", func(ctx context.Context, h *host.Host, args []string) (host.Sent, error) {
		d.To = args
		return h.Send(ctx, d)
	})
}

func NewReply(e cmdutil.Streams) *cobra.Command {
	var d host.Draft
	cmd := &cobra.Command{
		Use:   "reply ID",
		Short: "Reply to the sender of a message",
		Long: `Reply to the sender of a message, from the mailbox that received it and in the same
thread. The body comes from --body, --body-file or standard input.

The message is marked as read. It stays in the inbox until you ack it.`,
		Example: `  agentmbx reply 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --body "Merged."
  go test ./... | agentmbx reply 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --mailbox reviewer`,
		Args: cmdutil.NArgs(1, 1, "the ID of a message"),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	cmd.Flags().StringVar(&d.Subject, "subject", "", `subject, up to 200 characters (default "Re: " and the message's subject)`)
	mailbox := mailboxFlag(cmd)
	return sendCommand(e, cmd, &d, "reply", func(ctx context.Context, h *host.Host, args []string) (host.Sent, error) {
		box, err := resolveMailbox(ctx, h, args[0], *mailbox)
		if err != nil {
			return host.Sent{}, err
		}
		return h.Reply(ctx, box, args[0], d)
	})
}

// sendCommand completes a command that sends mail. It adds the flags for the content of d,
// with kind as the default kind, and calls send once d has its body.
func sendCommand(e cmdutil.Streams, cmd *cobra.Command, d *host.Draft, kind string, send func(context.Context, *host.Host, []string) (host.Sent, error)) *cobra.Command {
	f := cmd.Flags()
	f.StringVar(&d.Body, "body", "", "message body")
	bodyFile := cmdutil.File.Flag(cmd, "body-file", "", "`file` with the body, - for standard input")
	cmdutil.Choice(MailKinds...).FlagVar(cmd, &d.Kind, "kind", kind, "one of "+strings.Join(MailKinds, ", "))
	f.BoolVar(&d.NeedsReply, "needs-reply", false, "ask for a reply")
	f.StringArrayVar(&d.Refs, "ref", nil, "reference to related material, such as a URL; may be repeated")
	f.StringArrayVar(&d.Tags, "tag", nil, "tag to add to the message; may be repeated")
	cmd.MarkFlagsMutuallyExclusive("body", "body-file")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (_ *cmdutil.Result, err error) {
		if !f.Changed("body") {
			if d.Body, err = readBody(e, *bodyFile); err != nil {
				return nil, err
			}
		}
		if !utf8.ValidString(d.Subject) || !utf8.ValidString(d.Body) {
			return nil, errkind.Usage(errors.New("subject and body must be UTF-8 text: share other data another way, and mention it with --ref"))
		}
		s, err := send(ctx, h, args)
		if err != nil {
			return nil, sendError(*d, err)
		}
		for _, w := range s.Warnings {
			fmt.Fprintln(e.Err, "warning:", cmdutil.Printable(w))
		}
		return cmdutil.Lines(s, s.ID+"  "+destinationText(s)), nil
	})
}

var MailKinds = []string{"message", "request", "reply", "status", "decision", "alert", "task"}

// sendError names --subject if that is why the host rejected the message.
func sendError(d host.Draft, err error) error {
	if !errors.Is(err, host.ErrBadMail) {
		return err
	}
	if wire.UTF16Len(d.Subject) > maxSubject || strings.ContainsFunc(d.Subject, unicode.IsControl) {
		return errkind.Usage(fmt.Errorf("--subject is over %d characters or has a control character: put the rest in the body", maxSubject))
	}
	return err
}

const maxSubject = 200

// destinationText lists the hosts and local mailboxes that a message was sent to.
func destinationText(s host.Sent) string {
	var parts []string
	if len(s.Hosts) > 0 {
		parts = append(parts, "queued for "+strings.Join(s.Hosts, ", "))
	}
	if len(s.Local) > 0 {
		parts = append(parts, "delivered here to "+strings.Join(s.Local, ", "))
	}
	return cmdutil.Printable(strings.Join(parts, "; "))
}

// readBody reads a body from a file, or from standard input for "" and "-".
func readBody(e cmdutil.Streams, path string) (string, error) {
	in := e.In
	if path != "" && path != "-" {
		f, err := os.Open(path)
		if errors.Is(err, os.ErrNotExist) {
			return "", errkind.NotFound(fmt.Errorf("--body-file: %w", err))
		}
		if err != nil {
			return "", fmt.Errorf("--body-file: %w", err)
		}
		defer func() { _ = f.Close() }()
		in = f
	} else if cmdutil.Interactive(in) {
		fmt.Fprintln(e.Err, "type the body, then press Ctrl-D:")
	}
	b, err := io.ReadAll(io.LimitReader(in, 2*wire.MaxPlainBody+4)) // UTF-16 may be twice as long
	b = fromUTF16(b)
	if err == nil && len(b) > wire.MaxPlainBody {
		err = errkind.Usage(fmt.Errorf("the body is over %d bytes: send it another way, and mention it with --ref", wire.MaxPlainBody))
	}
	return string(b), err
}

// fromUTF16 converts well-formed UTF-16 text with a byte order mark to UTF-8, keeping
// its line endings. It returns anything else unchanged, including all valid UTF-8.
func fromUTF16(b []byte) []byte {
	if utf8.Valid(b) {
		return b
	}
	text, err := io.ReadAll(input.NewReader(bytes.NewReader(b)))
	if err != nil || bytes.ContainsAny(text, "\x00\ufffd") { // binary, UTF-32 or malformed
		return b
	}
	return text
}
