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
		Short: "Remove old, acked mail and free its disk space",
		Long: `Remove old messages that are acked in every mailbox here, and free their disk
space. Sent mail is removed too, even if it has failed or has no answer. Mail that
is queued or waiting for confirmation is kept. The command works on a full disk.`,
		Example: `  agentmbx prune --older-than 90d`,
	}
	age := cmdutil.AgeFlag(cmd, "remove mail older than this `age`, such as 30d or 12h")
	home := bindHome(cmd)
	withOptions := func(_ context.Context, fn func(host.Options) error) error {
		o, err := home.hostOptions()
		if err != nil {
			return err
		}
		return fn(o)
	}
	b := cmdutil.Builder[host.Options]{Streams: e, Cmd: cmd, Open: withOptions}
	return b.Report(func(ctx context.Context, o host.Options, _ []string) (*cmdutil.Result, error) {
		p, err := host.Prune(ctx, o, *age)
		if err != nil {
			return nil, hostError(fmt.Errorf("%s: %w", o.Home, err))
		}
		if p.Warning != "" {
			e.Advise("warning: " + p.Warning)
		}
		return cmdutil.Textf(p, "removed %d; kept %d in transit, %d not acked\n", p.Removed, p.Kept.Outbox, p.Kept.Open), nil
	})
}
