package hostcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// peerList is what `peers --json` prints.
type peerList struct {
	Peers []host.Peer `json:"peers"`
}

func NewPeers(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "peers",
		Short: "List the paired hosts",
		Example: `  agentmbx peers
  agentmbx peers remove studio`,
	}, newPeersRemove(e))
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		peers, err := h.Peers(ctx)
		return cmdutil.Render(peerList{peers}, printPeers), err
	})
}

func printPeers(e cmdutil.Streams, l peerList) error {
	if len(l.Peers) == 0 {
		return cmdutil.PrintLines(e.Err, "no host is paired: see agentmbx pair -h")
	}
	return cmdutil.PrintTable(e.Out, "NAME\tFINGERPRINT\tADDRESS\tLAN\tSEEN", l.Peers, func(p host.Peer) []string {
		up, seen := "up", "never"
		if !p.Reachable {
			up = "down"
		}
		if p.Addr == "" { // paired through a relay
			p.Addr, up = "-", "-"
		}
		if p.SeenAt != nil {
			seen = wire.FormatTime(*p.SeenAt)
		}
		if p.Pending {
			seen += "  pairing not confirmed yet"
		}
		if p.Revoked {
			seen += "  REVOKED at the relay: see agentmbx doctor"
		}
		return []string{p.Name, p.Fingerprint, p.Addr, up, seen}
	})
}

// removePeerOutput is what `peers remove --json` prints.
type removePeerOutput struct {
	Removed     string `json:"removed"`
	Undelivered int    `json:"undelivered"` // pending messages returned to their senders
}

func newPeersRemove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a paired host",
		Long: `Remove a paired host, and notify it if it is reachable. Mail queued for it is marked
undelivered, and the sending mailboxes get an alert.`,
		Example: `  agentmbx peers remove studio`,
		Args:    cmdutil.NArgs(1, 1, "the name of a host"),
	}
	log := cmdutil.NewLog("text", e.Err, e.Err) // reports a host that could not be notified
	return onLoggingHost(e, cmd, log).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		n, err := h.RemovePeer(ctx, args[0])
		return cmdutil.Textf(removePeerOutput{args[0], n}, "removed %s; undelivered mail: %d\n", args[0], n), err
	})
}
