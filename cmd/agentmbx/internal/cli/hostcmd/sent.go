package hostcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sentList is what `sent --json` prints.
type sentList struct {
	Messages []host.SentMessage `json:"messages"`
	More     bool               `json:"more,omitempty"` // --limit left out older messages
}

func NewSent(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sent [ID]",
		Short: "Show the delivery status of sent mail",
		Long: `List the newest mail sent to other hosts, or show one message in full. Mail that
is waiting or has failed is shown with the cause. With MBX_AGENT or --mailbox, the
list has only that mailbox's mail, including mail within this host.

A message starts as queued. It becomes handed-over when the host accepts it over
the LAN, or relay-accepted when the relay stores it, and confirmed when the host's
receipt arrives. It ends as undelivered if delivery failed, or as unconfirmed if
no receipt arrived in time. It is discarded if the relay's operator deleted it, and
cancelled after "agentmbx cancel". With --json, those two are in "stopped".

"new mailbox" means that the recipient's host had to create the mailbox, and that
nobody has read the message yet. Check the name for a typing mistake.`,
		Example: `  agentmbx sent
  agentmbx sent 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --json`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, cmdutil.ID)
	limit := cmdutil.LimitFlag(cmd, 20, "maximum number of messages to list, newest first")
	mailbox := bindMailbox(e, cmd, elseAll)
	after := bindAfter(cmd)
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		view, err := mailbox.orAll(ctx, h)
		if err != nil {
			return nil, err
		}
		if len(args) == 1 {
			m, err := view.SentMail(ctx, args[0])
			if err != nil {
				return nil, err
			}
			err = explainStoppedDaemon(ctx, h, m)
			return cmdutil.Render(m, printSentMail), err
		}
		page, err := view.Sent(ctx, *after, *limit)
		if err != nil {
			return nil, err
		}
		err = explainStoppedDaemon(ctx, h, page.Messages...)
		return cmdutil.Render(sentList(page), printSentList), err
	})
}

func printSentList(e cmdutil.Streams, l sentList) error {
	if len(l.Messages) == 0 {
		return cmdutil.PrintLines(e.Err, "nothing was sent to other hosts")
	}
	err := cmdutil.PrintTable(e.Out, "ID\tWHERE\tSUBJECT", l.Messages, func(m host.SentMessage) []string {
		return []string{m.ID, describeProgress(m), m.Subject + e.Suggest(describeCauses(m))}
	})
	if err != nil || !l.More {
		return err
	}
	return cmdutil.NoteOlder(e, "messages")
}

// describeProgress lists a message's state at each of its destinations.
func describeProgress(m host.SentMessage) string {
	var where []string
	for _, r := range m.Routes {
		where = append(where, routeStates(r, m.Confirmations)...)
	}
	for _, c := range m.Local {
		where = append(where, c.Recipient+" "+c.State)
	}
	return strings.Join(where, ", ")
}

// describeCauses returns why a message is waiting or has failed, after a space, or "".
func describeCauses(m host.SentMessage) (causes string) {
	for _, r := range m.Routes {
		if r.Error != "" {
			causes += " (" + r.Host + ": " + r.Error + ")"
		}
	}
	return causes
}

// routeStates returns the message's state for each recipient on r's host. If none has
// confirmed it, the result is the state of the route.
func routeStates(r host.Route, cs []host.Confirmation) (where []string) {
	for _, c := range cs {
		if _, at, _ := wire.SplitAddress(c.Recipient); wire.FoldName(at) == wire.FoldName(r.Host) {
			if c.NewMailbox {
				c.State += " (new mailbox)"
			}
			where = append(where, c.Recipient+" "+c.State)
		}
	}
	if len(where) == 0 {
		where = append(where, r.Host+" "+cmp.Or(r.Stopped, r.State))
	}
	return where
}

func printSentMail(e cmdutil.Streams, m host.SentMessage) error {
	if err := printMessage(e, m.Message, "use --json"); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(e.Out); err != nil {
		return err
	}
	w := cmdutil.NewTable(e.Out)
	for _, r := range m.Routes {
		more := ""
		if r.Attempts > 0 {
			more = fmt.Sprintf("\tafter %s: %s", display.Plural(r.Attempts, "attempt"), cmdutil.Printable(e.Suggest(r.Error)))
		} else if r.Error != "" {
			more = "\t" + cmdutil.Printable(e.Suggest(r.Error))
		}
		fmt.Fprintf(w, "%s\t%s\t%s%s\n", cmdutil.Printable(r.Host), cmp.Or(r.Stopped, r.State), cmdutil.AgeOnTerminal(e.Out, r.At, wire.FormatTime), more)
	}
	for _, c := range slices.Concat(m.Confirmations, m.Local) {
		var details []string
		if c.Did != "" {
			details = append(details, "did: "+cmdutil.Printable(c.Did))
		}
		if c.Note != "" {
			details = append(details, "note: "+cmdutil.Printable(c.Note))
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cmdutil.Printable(c.Recipient), c.State, cmdutil.AgeOnTerminal(e.Out, c.At, wire.FormatTime), strings.Join(details, ", "))
	}
	return w.Flush()
}
