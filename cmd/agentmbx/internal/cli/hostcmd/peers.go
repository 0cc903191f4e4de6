package hostcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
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
  agentmbx peers mailboxes studio
  agentmbx peers remove studio`,
	}, newPeersMailboxes(e), newPeersRemove(e), newPeersResume(e))
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		peers, err := h.Peers(ctx)
		return cmdutil.Render(peerList{peers}, printPeers), err
	})
}

// findPeer returns the peer with a name, or the zero value.
func findPeer(ctx context.Context, h *host.Host, name string) (host.Peer, error) {
	peers, err := h.Peers(ctx)
	if i := slices.IndexFunc(peers, func(p host.Peer) bool { return wire.FoldName(p.Name) == wire.FoldName(name) }); i >= 0 {
		return peers[i], err
	}
	return host.Peer{}, err
}

func printPeers(e cmdutil.Streams, l peerList) error {
	if len(l.Peers) == 0 {
		return cmdutil.PrintLines(e.Err, "no host is paired: see agentmbx pair -h")
	}
	header := "NAME\tFINGERPRINT\tADDRESS\tLAN\tSEEN"
	hasGroups := slices.ContainsFunc(l.Peers, func(p host.Peer) bool { return l.groupRole(p) != "-" })
	if hasGroups {
		header += "\tGROUP"
	}
	return cmdutil.PrintTable(e.Out, header, l.Peers, func(p host.Peer) []string {
		up, seen := "up", "never"
		if !p.Reachable {
			up = "down"
		}
		if p.Addr == "" { // paired through a relay
			p.Addr, up = "-", "-"
		}
		if p.SeenAt != nil {
			seen = cmdutil.AgeOnTerminal(e.Out, *p.SeenAt, wire.FormatTime)
		}
		if p.Pending {
			seen += "  pairing not confirmed yet"
		}
		if !p.Deadline.IsZero() {
			seen += "  a job, until " + wire.FormatTime(p.Deadline)
		}
		if p.Paused {
			seen += e.Suggest("  PAUSED, because the relay reports it as stolen: see agentmbx doctor")
		} else if p.Revoked {
			seen += e.Suggest("  REVOKED at the relay: see agentmbx doctor")
		}
		row := []string{p.Name, p.Fingerprint, p.Addr, up, seen}
		if hasGroups {
			row = append(row, l.groupRole(p))
		}
		return row
	})
}

func (l peerList) groupRole(p host.Peer) string {
	switch {
	case p.Introducer && p.Member:
		return "introducer, member"
	case p.Introducer:
		return "introducer"
	case p.Member:
		return "member"
	case p.IntroducedBy == "":
		return "-"
	case slices.ContainsFunc(l.Peers, func(other host.Peer) bool { return other.Introducer && other.Name == p.IntroducedBy }):
		return "introduced by " + p.IntroducedBy
	}
	return "introduced by " + p.IntroducedBy + ", a former introducer"
}

// removePeerOutput is what `peers remove --json` prints.
type removePeerOutput struct {
	Removed string `json:"removed"`
	host.Removal
	NotNotified []string `json:"not_notified,omitempty"` // members whose new list is not at the relay yet
}

func newPeersRemove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a paired host",
		Long: `Remove a paired host, and notify it if it is on the LAN. Mail queued for it is marked
undelivered. Mail that the relay has accepted may still arrive. The sending mailboxes get
an alert for all mail that the host had not acked.

Workers are no longer offered the host's open mail. To withhold the mail of a host that
has left by itself, remove it too.

On a group's introducer, this removes the host on every member, and cancels the unused
group links. On a member, it applies only there, and no list adds the host again. If you
remove the introducer, its lists no longer apply, and the hosts that it introduced stay.

--keep-links keeps the group links, as after a CI job that used one was killed. Anyone who
has a link can then join again, so do not use it for a stolen host. Job links always stay.`,
		Example: `  agentmbx peers remove studio
  agentmbx peers remove job-4711 --keep-links`,
		Args: cmdutil.NArgs(1, 1, "the name of a host"),
	}
	keepLinks := cmd.Flags().Bool("keep-links", false, "do not cancel the unused group links")
	log := e.NewLog("text", e.Err, e.Err) // reports a host that could not be notified
	return onLoggingHost(e, cmd, log).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		remove := h.Remove
		if *keepLinks {
			remove = h.RemoveKeepingLinks
		}
		removal, err := remove(ctx, args[0])
		if err != nil {
			return nil, err
		}
		if *keepLinks && removal.FromGroup {
			e.Advise("warning: anyone who has an unused group link can join again; to prevent that, find it in agentmbx pair --list and run agentmbx pair --cancel ID")
		}
		out := removePeerOutput{Removed: args[0], Removal: removal}
		if removal.FromGroup {
			ctx, cancel := context.WithTimeout(ctx, groupListTimeout)
			defer cancel()
			if out.NotNotified, err = h.SendGroupList(ctx); err != nil {
				e.Advise("warning: " + display.OneLine(err))
			}
		}
		return cmdutil.Advice(out, out.describe()...), nil
	})
}

// groupListTimeout limits the attempt to send a new member list. The daemon repeats it.
const groupListTimeout = 15 * time.Second

func (r removePeerOutput) describe() []string {
	lines := []string{"removed " + r.Removed + "; " + describeAbandoned(r.Abandoned)}
	if r.Withheld > 0 {
		lines = append(lines, "withheld "+display.Plural(r.Withheld, "open message")+" from workers: see the alert in agentmbx inbox owner")
	}
	if r.FromGroup {
		lines = append(lines, "each member of the group removes it when its daemon gets the new list")
	}
	if len(r.NotNotified) > 0 {
		lines = append(lines, "the list is not sent yet to "+strings.Join(r.NotNotified, ", ")+": keep the daemon running here, and see agentmbx doctor")
	}
	if r.Links > 0 {
		lines = append(lines, "cancelled "+display.Plural(r.Links, "group link")+" that the removed host may know")
	}
	if r.IntroducedBy != "" {
		lines = append(lines, "it stays in the group: to remove it on every member, run the same command on "+r.IntroducedBy)
	}
	if len(r.Introduced) > 0 {
		lines = append(lines, "its lists no longer apply; it introduced these peers, which stay until you remove them: "+strings.Join(r.Introduced, ", "))
	}
	return lines
}

func describeAbandoned(mail host.Abandoned) string {
	text := fmt.Sprintf("undelivered mail: %d", mail.Undelivered)
	if mail.AtRelay > 0 {
		text += fmt.Sprintf("; unconfirmed mail at the relay: %d", mail.AtRelay)
	}
	if mail.NotAcked > 0 {
		text += fmt.Sprintf("; mail that had arrived and was not acked: %d", mail.NotAcked)
	}
	return text
}

// resumePeerOutput is what `peers resume --json` prints.
type resumePeerOutput struct {
	Resumed string `json:"resumed"`
	host.Resumption
}

func newPeersResume(e cmdutil.Streams) *cobra.Command {
	return onHost(e, &cobra.Command{
		Use:   "resume NAME",
		Short: "End the pause of a host that the relay has wrongly reported as stolen",
		Long: `End the pause of a host that the relay has reported as stolen. Workers are offered its open
mail again, including the tasks that it sent during the pause, and the mail for it is sent.
If it has asked to end the pairing meanwhile, it is unpaired now. The same report cannot
pause it again.

Use this only if you know that nobody else has had the host's keys. Otherwise, run
agentmbx peers remove. If the relay has revoked the host, it can still use only the LAN.`,
		Example: `  agentmbx inbox builder --withheld
  agentmbx peers resume laptop`,
		Args: cmdutil.NArgs(1, 1, "the name of a host"),
	}).Report(func(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
		r, err := h.Resume(ctx, args[0])
		lines := []string{"resumed " + args[0] + "; released " + display.Plural(r.Released, "open message") + " to workers"}
		if r.Left {
			lines = append(lines, "it has left, so it is no longer paired")
		}
		return cmdutil.Advice(resumePeerOutput{args[0], r}, lines...), err
	})
}
