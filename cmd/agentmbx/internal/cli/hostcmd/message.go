package hostcmd

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/charmbracelet/x/term"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// messageFormat holds the flags that select how a command prints one message.
type messageFormat struct{ json, raw *bool }

func bindMessageFormat(cmd *cobra.Command, rawUsage string) messageFormat {
	f := messageFormat{json: cmdutil.JSONFlag(cmd), raw: cmd.Flags().Bool("raw", false, rawUsage)}
	cmd.MarkFlagsMutuallyExclusive("json", "raw")
	return f
}

func (f messageFormat) print(e cmdutil.Streams, m host.Message) error {
	switch {
	case *f.json:
		return cmdutil.PrintJSON(e.Out, m)
	case !*f.raw:
		return printMessage(e, m, "use --raw or --json")
	}
	if out, ok := e.Out.(*os.File); ok && term.IsTerminal(out.Fd()) {
		m.Body = filterBody(e, m, "redirect the output to a file or pipe")
	}
	_, err := io.WriteString(e.Out, m.Body)
	return err
}

// filterBody makes a body safe for a terminal. If that changes it, a warning gives the advice.
func filterBody(e cmdutil.Streams, m host.Message, advice string) string {
	body := display.Lines(m.Body)
	if body != m.Body {
		fmt.Fprintf(e.Err, "warning: carriage returns or control characters were filtered from the body of %s: for the exact text, %s\n", m.ID, advice)
	}
	return body
}

// printMessage prints the header and the filtered body. advice says how to get the exact body.
func printMessage(e cmdutil.Streams, m host.Message, advice string) error {
	if err := printHeader(e.Out, m); err != nil || m.Body == "" {
		return err
	}
	_, err := fmt.Fprintf(e.Out, "\n%s\n", strings.TrimSuffix(filterBody(e, m, advice), "\n"))
	return err
}

func printHeader(out io.Writer, m host.Message) error {
	w := cmdutil.NewTable(out)
	line := func(what string, values ...string) {
		if text := strings.Join(values, ", "); text != "" {
			fmt.Fprintf(w, "%s\t%s\n", what, cmdutil.Printable(text))
		}
	}
	line("id", m.ID)
	line("from", m.From)
	if m.SenderPaused {
		line("warning", "the relay reports that its host was stolen")
	} else if m.SenderRemoved {
		line("warning", "its host was removed, and may have been stolen")
	}
	line("to", m.To...)
	line("subject", m.Subject)
	line("kind", m.Kind)
	if m.NeedsReply {
		line("reply", "requested")
	}
	if m.Failed {
		line("result", "failed")
	}
	line("reply to", m.ReplyTo)
	line("thread", m.Thread)
	line("refs", m.Refs...)
	line("tags", m.Tags...)
	if meta, err := json.Marshal(m.Meta); err != nil {
		return err
	} else if string(meta) != "{}" {
		line("meta", string(meta))
	}
	line("sent", m.SentAt)
	line("mailbox", m.Mailbox)
	line("state", m.State)
	switch {
	case !m.RetryAt.IsZero():
		line("retry", "at "+wire.FormatTime(m.RetryAt))
	case !m.LeasedUntil.IsZero():
		line("leased", "until "+wire.FormatTime(m.LeasedUntil))
	}
	if m.Claims > 1 {
		line("claims", fmt.Sprintf("%d: an earlier worker may have begun the work", m.Claims))
	}
	line("did", m.Did)
	line("note", m.Note)
	return w.Flush()
}
