package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/worker"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func NewStatus(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show this host's daemon, relay, peers, open mail and workers",
		Long: `Show this host's daemon, relay, peers, open mail and workers. The command reads only
the host's folder, and exits with 0 even if it shows a warning. To test the host, run
"agentmbx doctor". For a relay that you operate, run "agentmbx relay status".`,
		Example: `  agentmbx status
  agentmbx status --json`,
	}
	home := bindHome(cmd)
	var homeDir string
	builder := cmdutil.Builder[*host.Host]{Streams: e, Cmd: cmd, Open: func(ctx context.Context, fn func(*host.Host) error) error {
		err := home.withHost(ctx, nil, func(h *host.Host, dir string) error {
			homeDir = dir
			return fn(h)
		})
		if errors.Is(err, host.ErrNoHome) {
			return fmt.Errorf("%w; for a relay, run agentmbx relay status", err)
		}
		return err
	}}
	return builder.Report(func(ctx context.Context, h *host.Host, _ []string) (_ *cmdutil.Result, err error) {
		var out statusOutput
		if out.Agent, err = new(mailboxChoice).name(); err != nil {
			return nil, err
		}
		if out.Status, err = h.View().Status(ctx); err != nil {
			return nil, err
		}
		if err := h.Agent(cmp.Or(out.Agent, "owner")).CheckMailbox(ctx); err != nil {
			out.Warnings = append(out.Warnings, "MBX_AGENT: "+err.Error())
		}
		if out.Workers, err = worker.List(homeDir, time.Now()); err != nil {
			out.Warnings = append(out.Warnings, "cannot list the workers: "+err.Error())
		}
		for _, w := range out.Workers {
			for _, problem := range w.Problems() {
				out.Warnings = append(out.Warnings, problem.Text+"; "+problem.Fix)
			}
		}
		out.Warnings = e.SuggestAll(out.Warnings)
		return cmdutil.Render(out, printStatus), nil
	})
}

// statusOutput is what `status --json` prints.
type statusOutput struct {
	host.Status
	Agent   string          `json:"agent,omitempty"` // MBX_AGENT
	Workers []worker.Status `json:"workers,omitempty"`
}

func printStatus(e cmdutil.Streams, s statusOutput) error {
	w := cmdutil.NewTable(e.Out)
	line := func(what, text string) { fmt.Fprintln(w, cmdutil.TableRow(what, text)) }
	line("host", s.Host+" ("+s.Fingerprint+")")
	if s.Agent != "" {
		line("agent", s.Agent+"@"+s.Host)
	}
	if s.DaemonRuns {
		line("daemon", "running")
	} else {
		line("daemon", "not running")
	}
	line("relay", describeRelay(s.Status))
	line("peers", describePeers(s.Peers))
	var open []string
	for _, box := range s.Mailboxes {
		open = append(open, box.Name+" "+describeOpen(box))
	}
	line("open mail", strings.Join(open, ", "))
	line("outgoing", fmt.Sprintf("%d queued, %d at the relay", s.Queued, s.AtRelay))
	if s.Quarantined > 0 {
		line("quarantine", display.Plural(s.Quarantined, "item")+e.Suggest(": see agentmbx relay quarantine"))
	}
	for _, running := range s.Workers {
		line("worker", describeWorker(running))
		for _, task := range running.Running {
			line("  running", fmt.Sprintf("%s from %s, started %s: %s", task.ID, task.From, timeAgo(task.StartedAt), task.Subject))
		}
	}
	for _, r := range s.Retries {
		line("retry", e.Suggest(describeRetries(r)))
	}
	for _, r := range s.DeadLeases {
		line("lease", e.Suggest(describeDeadLeases(r)))
	}
	for _, warning := range s.Warnings {
		line("warning", warning)
	}
	return w.Flush()
}

func describeWorker(w worker.Status) string {
	if w.PID == 0 {
		return w.Mailbox + ", state unknown"
	}
	state := "idle"
	switch {
	case w.Suspended:
		state = "suspended"
	case !w.PausedUntil.IsZero():
		state = "paused for another " + timeUntil(w.PausedUntil) + ". " + w.LastFailure
	case len(w.Running) > 0:
		state = fmt.Sprintf("busy with %d of %s", len(w.Running), display.Plural(w.Jobs, "job"))
	}
	return fmt.Sprintf("%s, process %d, %s", w.Mailbox, w.PID, state)
}

func describeRetries(r host.RetryStatus) string {
	return fmt.Sprintf("%s: %s for a retry, the next in %s; %s",
		r.Mailbox, display.PluralOf(r.Tasks, "task waits", "tasks wait"), timeUntil(r.NextAt), adviseRetry(r.Mailbox, r.NextID))
}

func describeDeadLeases(r host.RetryStatus) string {
	return fmt.Sprintf("%s: %s for a dead worker's lease, the next for another %s; %s",
		r.Mailbox, display.PluralOf(r.Tasks, "task waits", "tasks wait"), timeUntil(r.NextAt), adviseRetry(r.Mailbox, r.NextID))
}

// adviseRetry returns the command that ends a task's wait for a retry, or for a lease.
func adviseRetry(mailbox, id string) string {
	return fmt.Sprintf("to end its delay, run agentmbx read %s --mailbox %s --lease 0", id, mailbox)
}

func describeRelay(s host.Status) string {
	if s.Relay == nil {
		return "none"
	}
	text := s.Relay.URL
	if s.Relay.State != "" {
		text += ", " + s.Relay.State
	}
	if s.Relay.SyncedAt.IsZero() {
		return text + ", never synced"
	}
	return text + ", synced " + timeAgo(s.Relay.SyncedAt)
}

func describePeers(peers []host.Peer) string {
	var list []string
	for _, p := range peers {
		state := "never seen"
		switch {
		case p.Paused:
			state = "paused as stolen"
		case p.Revoked:
			state = "revoked"
		case p.Pending:
			state = "pairing not confirmed"
		case p.SeenAt != nil:
			state = "seen " + timeAgo(*p.SeenAt)
		}
		list = append(list, p.Name+" ("+state+")")
	}
	return cmp.Or(strings.Join(list, ", "), "none")
}

func timeAgo(t time.Time) string { return display.Ago(time.Since(t).Round(time.Second)) }

func timeUntil(t time.Time) string {
	return display.Duration(max(time.Until(t), time.Second).Round(time.Second))
}
