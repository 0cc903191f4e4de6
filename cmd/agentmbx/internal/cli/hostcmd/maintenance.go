package hostcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

func NewRotateKey(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate-key",
		Short: "Replace this host's keys",
		Long: `Replace this host's keys. Mail encrypted for the old keys can still be read. Paired
hosts learn the new key from the relay or over the LAN; older versions learn it
only over the LAN. Back up keys.json afterwards: earlier copies stop working.

The command sends the new key to the relay at once. It fails if another copy of this
home has rotated the key first, or if the host is revoked. If the relay is unavailable,
it warns, and the daemon sends the key later: run doctor then.`,
		Example: `  agentmbx rotate-key`,
	}
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		r, err := h.RotateKey(ctx)
		if err != nil {
			return nil, err
		}
		unconfirmed, err := h.ConfirmRotation(ctx)
		if err != nil {
			return nil, fmt.Errorf("keys.json now has the key %s, but %w", r.Fingerprint, err)
		}
		if r.Warning != "" && unconfirmed != "" {
			r.Warning += "; "
		}
		r.Warning += unconfirmed
		if r.Warning != "" {
			e.Advise("warning: " + cmdutil.Printable(r.Warning))
		}
		return cmdutil.Render(r, printRotation), nil
	})
}

func printRotation(e cmdutil.Streams, r host.Rotated) error {
	if r.Resumed {
		fmt.Fprintln(e.Err, "finished a rotation that was interrupted earlier")
	}
	_, err := fmt.Fprintf(e.Out, "fingerprint  %s\npeers        %d to notify\n", r.Fingerprint, r.Peers)
	return err
}

func NewPrune(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove old, finished mail and free its disk space",
		Long: `Remove old mail, received and sent, and free its disk space. The command works on a
full disk. It always keeps mail that is in transit, or that a mailbox here has not acked.

Without --include-unfinished, it also keeps the sent mail that you may still need to resend
or stop: undelivered or unconfirmed mail whose alert is not acked, and tasks that a
recipient has not acked.`,
		Example: `  agentmbx prune --older-than 90d --dry-run
  agentmbx prune --older-than 90d`,
	}
	age := cmdutil.AgeFlag(cmd, "remove mail older than this `age`, such as 30d or 12h")
	unfinished := cmd.Flags().Bool("include-unfinished", false, "also remove failed mail whose alert is not acked, and tasks that are open at their recipient")
	dryRun := cmdutil.DryRunFlag(cmd)
	home := bindHome(cmd)
	return cmdutil.NewBuilder(e, cmd, home.hostOptions).Report(func(ctx context.Context, o host.Options, _ []string) (*cmdutil.Result, error) {
		p, err := host.Prune(ctx, o, host.PruneOptions{Age: *age, Unfinished: *unfinished, DryRun: *dryRun})
		if err != nil {
			return nil, hostError(fmt.Errorf("%s: %w", o.Home, err))
		}
		if p.Warning != "" {
			e.Advise("warning: " + p.Warning)
		}
		return cmdutil.Lines(p, describePruned(p)...), nil
	})
}

func describePruned(p host.Pruned) []string {
	removed, kept := "removed", "kept"
	if p.DryRun {
		removed, kept = "would remove", "would keep"
	}
	lines := []string{fmt.Sprintf("%s %d; %s %d in transit, %d not acked", removed, p.Removed, kept, p.Kept.Outbox, p.Kept.Open)}
	if p.Kept.Failed == 0 && p.Kept.OpenTasks == 0 {
		return lines
	}
	return append(lines, fmt.Sprintf("%s %d failed with an open alert, %d open at their recipient: to remove that mail too, add --include-unfinished",
		kept, p.Kept.Failed, p.Kept.OpenTasks))
}
