package hostcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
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
is waiting or has failed is shown with the cause.

A message starts as queued. It becomes handed-over when the host accepts it over
the LAN, or relay-accepted when the relay stores it, and confirmed when the host's
receipt arrives. It ends as undelivered if delivery failed, or as unconfirmed if
no receipt arrived in time.`,
		Example: `  agentmbx sent
  agentmbx sent 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB --json`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	at := bindHome(cmd)
	limit := cmd.Flags().Int("limit", 20, "maximum number of messages to list, newest first")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cmdutil.LimitFlag(*limit); err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			if len(args) == 1 {
				m, err := here.SentMail(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				if *asJSON {
					return cmdutil.PrintJSON(e.Out, m)
				}
				return printSentMail(e.Out, m)
			}
			ms, err := here.SentMails(cmd.Context(), *limit+1)
			if err != nil {
				return err
			}
			ms, more := ms[:min(len(ms), *limit)], len(ms) > *limit
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, sentList{ms, more})
			}
			if err := printSentList(e, ms); err != nil || !more {
				return err
			}
			return cmdutil.NoteOlder(e, "messages")
		})
	}
	return cmd
}

func printSentList(e cmdutil.Streams, ms []host.SentMessage) error {
	if len(ms) == 0 {
		_, err := fmt.Fprintln(e.Err, "nothing was sent to other hosts")
		return err
	}
	w := cmdutil.NewTable(e.Out)
	fmt.Fprintln(w, "ID\tWHERE\tSUBJECT")
	for _, m := range ms {
		var where []string
		cause := ""
		for _, r := range m.Routes {
			where = append(where, whereNow(r, m.Confirmations)...)
			if r.Error != "" {
				cause += " (" + r.Host + ": " + r.Error + ")"
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", m.ID, cmdutil.Printable(strings.Join(where, ", ")), cmdutil.Printable(m.Subject+cause))
	}
	return w.Flush()
}

// whereNow says what its recipients at one host did with a message, or else
// how far it is on its way there.
func whereNow(r host.Route, cs []host.Confirmation) (where []string) {
	for _, c := range cs {
		if _, at, _ := wire.SplitAddress(c.Recipient); wire.FoldName(at) == wire.FoldName(r.Host) {
			where = append(where, c.Recipient+" "+c.State)
		}
	}
	if len(where) == 0 {
		where = append(where, r.Host+" "+r.State)
	}
	return where
}

func printSentMail(out io.Writer, m host.SentMessage) error {
	if err := printMessage(out, m.Message); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(out); err != nil {
		return err
	}
	w := cmdutil.NewTable(out)
	for _, r := range m.Routes {
		more := ""
		if r.Attempts > 0 {
			more = fmt.Sprintf("\tafter %d attempts: %s", r.Attempts, cmdutil.Printable(r.Error))
		} else if r.Error != "" {
			more = "\t" + cmdutil.Printable(r.Error)
		}
		fmt.Fprintf(w, "%s\t%s\t%s%s\n", cmdutil.Printable(r.Host), r.State, wire.FormatTime(r.At), more)
	}
	for _, c := range m.Confirmations {
		var said []string
		if c.Did != "" {
			said = append(said, "did: "+cmdutil.Printable(c.Did))
		}
		if c.Note != "" {
			said = append(said, "note: "+cmdutil.Printable(c.Note))
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cmdutil.Printable(c.Recipient), c.State, wire.FormatTime(c.At), strings.Join(said, ", "))
	}
	return w.Flush()
}
