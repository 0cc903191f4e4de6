package hostcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// daemonStopped is the cause for which all queued mail waits while no daemon runs.
const daemonStopped = "the daemon is not running"

// warnOfDelay warns if the daemon is stopped, or if Cloudflare or the account holds up queued mail. Unlike
// an outage, these last until someone acts. It cannot fail, because the mail must not be sent again.
func warnOfDelay(ctx context.Context, e cmdutil.Streams, h *host.Host) {
	daemon, err := h.DaemonStatus(ctx)
	if err != nil {
		e.Advise("warning: cannot check the daemon: " + display.OneLine(err))
		return
	}
	if refusal := cmp.Or(daemon.Cloudflare, daemon.Account); refusal != "" {
		e.Advise("warning: " + refusal)
	}
	if !daemon.Runs {
		e.Advise("warning: " + daemonStopped + ", so the mail stays queued: run agentmbx daemon")
	}
}

// warnOfEmptyBody warns if a message has no text. Bare words after the first recipient were
// then probably meant as the text.
func warnOfEmptyBody(e cmdutil.Streams, d host.Draft) {
	if strings.TrimSpace(d.Body) != "" {
		return
	}
	var words []string
	for i, to := range d.To {
		if i > 0 && !strings.ContainsAny(to, "@:*") {
			words = append(words, to)
		}
	}
	text := "the body is empty"
	if len(words) == 1 {
		text += fmt.Sprintf(", and %q became a recipient", words[0])
	} else if len(words) > 1 {
		text += fmt.Sprintf(", and the words %q became recipients", strings.Join(words, " "))
	}
	fmt.Fprintln(e.Err, "warning: "+text+": pass the text with --body, --body-file or standard input")
}

// explainStoppedDaemon adds a stopped daemon to the causes of the queued routes of messages.
func explainStoppedDaemon(ctx context.Context, h *host.Host, messages ...host.SentMessage) error {
	runs, _, err := h.DaemonRuns(ctx)
	if runs || err != nil {
		return err
	}
	for _, m := range messages {
		for i, r := range m.Routes {
			switch {
			case r.State != "queued":
			case r.Error == "":
				m.Routes[i].Error = daemonStopped
			default:
				m.Routes[i].Error += "; " + daemonStopped
			}
		}
	}
	return nil
}
