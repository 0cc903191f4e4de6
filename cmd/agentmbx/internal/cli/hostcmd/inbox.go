package hostcmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// inboxPage is what `inbox --json` prints.
type inboxPage struct {
	Mailbox string `json:"mailbox"`
	host.Page[host.Message]
}

func NewInbox(e cmdutil.Streams) *cobra.Command {
	var all, withheld, notify, claim, follow bool
	cmd := &cobra.Command{
		Use:   "inbox [MAILBOX]",
		Short: "List a mailbox's messages that are not acked yet",
		Long: `List the messages in a mailbox that are not acked yet, oldest first, without bodies.
--notify marks them as notified, which their senders can see. --claim leases them, as
"agentmbx next" does, and skips those that another worker has. Mail from a removed or
paused host is withheld from workers: only --withheld and --all list it.

With --wait, if there is nothing to list, the command waits until a message arrives. To
wait for the next one, ack the earlier ones or pass the last ID to --after. The mailbox
must exist, and mail from other hosts arrives only while the daemon runs. The command
warns if the daemon is stopped or cannot use its relay.
The exit code is 6 if --timeout passes without mail, and 1 after an interrupt.

With --follow, the command prints one line for each open message, and then for each new
one, until it is stopped. It changes nothing, so a hook or monitor can use it to wake an
agent. With --json, each line is a JSON object.`,
		Example: `  agentmbx inbox
  agentmbx inbox reviewer --notify --json
  agentmbx inbox reviewer --wait --timeout 10m
  agentmbx inbox reviewer --follow`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, cmdutil.Mailbox)
	f := cmd.Flags()
	f.BoolVar(&all, "all", false, "include acked and withheld messages")
	f.BoolVar(&withheld, "withheld", false, "list only the open messages of removed and paused hosts")
	mailbox := bindMailbox(e, cmd, elseOwner)
	after := bindAfter(cmd)
	limit := cmdutil.LimitFlag(cmd, 50, "maximum number of messages to list; with --claim, 1 unless given")
	f.BoolVar(&notify, "notify", false, "mark the listed messages as notified")
	f.BoolVar(&claim, "claim", false, "lease the listed messages, so that other workers skip them")
	lease := bindLease(cmd, host.DefaultLease, "with --claim, keep the messages from other workers for this `duration`")
	requireWith(cmd, "lease", "claim", &claim)
	cmd.MarkFlagsMutuallyExclusive("claim", "all")
	cmd.MarkFlagsMutuallyExclusive("claim", "withheld")
	cmd.MarkFlagsMutuallyExclusive("all", "withheld")
	wait := bindWait(cmd, "wait", "wait until there is a message to list")
	f.BoolVar(&follow, "follow", false, "print a line for each open or new message, until stopped")
	for _, other := range []string{"claim", "notify", "wait", "limit"} {
		cmd.MarkFlagsMutuallyExclusive("follow", other)
	}
	asJSON := cmdutil.JSONFlag(cmd)
	return onHost(e, cmd).Run(func(ctx context.Context, h *host.Host, args []string) error {
		a, err := chooseInbox(ctx, h, mailbox, args)
		if err != nil {
			return err
		}
		describe := func() (string, error) { return describeWait(ctx, a, "") }
		q := host.InboxQuery{After: *after, All: all, Withheld: withheld, Limit: *limit, Wait: wait.start(e, describe)}
		if follow {
			return followInbox(ctx, e, a, q, *asJSON)
		}
		if claim {
			q.Lease = *lease
		}
		if claim && !f.Changed("limit") {
			q.Limit = 1 // a worker that takes 50 leaves the others idle
		}
		if err := wait.prepareJSON(*asJSON); err != nil {
			return err
		}
		page, err := a.Inbox(ctx, q)
		if err != nil {
			return wait.explain(err, "no mail arrived for "+a.Mailbox())
		}
		print := func() error { return cmdutil.Render(inboxPage{a.Mailbox(), page}, printInbox).Write(e, *asJSON) }
		if claim {
			err = printClaimed(ctx, a, page.Messages, print)
		} else {
			err = print()
		}
		for _, m := range page.Messages {
			if err == nil && notify && m.State == host.StateDelivered { // the message has now been shown
				err = h.Notify(ctx, a.Mailbox(), m.ID)
			}
		}
		return err
	})
}

// chooseInbox returns the mailbox to list: the one that the argument names, or else the one
// that --mailbox or its default selects.
func chooseInbox(ctx context.Context, h *host.Host, mailbox *mailboxChoice, args []string) (host.Agent, error) {
	if len(args) == 0 {
		return mailbox.orOwner(ctx, h)
	}
	a := h.Agent(args[0])
	isListAlias := args[0] == "list" || args[0] == "ls"
	if isListAlias && errors.Is(a.CheckMailbox(ctx), host.ErrNoMailbox) {
		return mailbox.orOwner(ctx, h) // "inbox list", unless a mailbox has that name
	}
	if mailbox.given != "" && mailbox.given != args[0] {
		return host.Agent{}, errkind.Usage(errors.New("name the mailbox either as an argument or with --mailbox"))
	}
	return a, nil
}

func printInbox(e cmdutil.Streams, page inboxPage) error {
	if len(page.Messages) == 0 {
		return cmdutil.PrintLines(e.Err, "no messages for "+page.Mailbox)
	}
	err := cmdutil.PrintTable(e.Out, "ID\tSTATE\tKIND\tFROM\tSUBJECT", page.Messages, inboxRow)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(page.Messages, func(m host.Message) bool { return !m.RetryAt.IsZero() }); i >= 0 {
		id := page.Messages[i].ID
		e.Advise(id + " waits for a retry; " + adviseRetry(page.Mailbox, id))
	}
	return noteMore(e, page.Page)
}

func inboxRow(m host.Message) []string {
	if m.NeedsReply {
		m.Kind += " (needs reply)"
	}
	if m.Failed {
		m.Kind += " (failed)"
	}
	switch {
	case !m.RetryAt.IsZero():
		m.State += " (retry in " + timeUntil(m.RetryAt) + ")"
	case !m.LeasedUntil.IsZero():
		m.State += " (leased)"
	}
	if m.SenderPaused {
		m.From += " (paused)"
	} else if m.SenderRemoved {
		m.From += " (removed)"
	}
	return []string{m.ID, m.State, m.Kind, m.From, m.Subject}
}

// followInbox prints a line for each message, until an interrupt.
func followInbox(ctx context.Context, e cmdutil.Streams, a host.Agent, q host.InboxQuery, asJSON bool) error {
	if err := a.CheckMailbox(ctx); err != nil {
		return err
	}
	q.Wait = (&waitFlags{on: true}).start(e, func() (string, error) { return "mail for " + a.Mailbox(), nil })
	err := a.Follow(ctx, q, func(m host.Message) error {
		if !asJSON {
			return cmdutil.PrintLines(e.Out, cmdutil.Printable(strings.Join(inboxRow(m), "  ")))
		}
		return cmdutil.PrintJSONLine(e.Out, m)
	})
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func bindAfter(cmd *cobra.Command) *string {
	return cmdutil.ID.Flag(cmd, "after", "", "start after the message with this `id`")
}

func noteMore(e cmdutil.Streams, page host.Page[host.Message]) error {
	if !page.More {
		return nil
	}
	return cmdutil.PrintLines(e.Err, "more messages: continue with --after "+page.Messages[len(page.Messages)-1].ID)
}
