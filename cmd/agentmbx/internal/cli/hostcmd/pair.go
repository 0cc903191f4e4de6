package hostcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pairOutput is what `pair --json` prints.
type pairOutput struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires_at"`
	Addrs   []string  `json:"addrs"` // this machine's addresses, most likely first
	Command string    `json:"command"`
	Daemon  bool      `json:"daemon_runs"`
}

func NewPair(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pair",
		Short: "Create a token for pairing another host with this one",
		Long: `Print a single-use token and the agentmbx join command to run on the other machine,
which prompts for the token. The daemon must be running on this host, because the
other machine connects to it.`,
		Example: `  agentmbx pair
  agentmbx pair --ttl 1h --json`,
	}
	ttl := cmd.Flags().Duration("ttl", host.TokenLife, "how long the token is valid, from 1s to 1h")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		runs, served, err := h.DaemonRuns(ctx)
		if err != nil {
			return nil, err
		}
		token, err := h.NewPairToken(ctx, *ttl)
		if err != nil {
			return nil, err
		}
		f := pairOutput{Token: token, Expires: time.Now().Add(*ttl).UTC().Truncate(time.Second), Addrs: localAddrs(served), Daemon: runs}
		f.Command = "agentmbx join ADDRESS-OF-THIS-MACHINE"
		if len(f.Addrs) > 0 {
			f.Command = "agentmbx join " + f.Addrs[0]
		}
		switch {
		case !runs:
			fmt.Fprintln(e.Err, "the daemon is not running: start agentmbx daemon so that the other machine can join")
		case served == "":
			fmt.Fprintln(e.Err, "the daemon is running with --no-lan: restart it without that flag so that the other machine can join")
		}
		lines := []string{fmt.Sprintf("token  %s (single use, until %s)", f.Token, f.Expires.Local().Format("15:04:05")), "there  " + f.Command}
		if len(f.Addrs) > 1 {
			lines = append(lines, "or at  "+strings.Join(f.Addrs[1:], ", "))
		}
		return cmdutil.Lines(f, lines...), nil
	})
}

// localAddrs returns the addresses at which other machines may reach a listener bound to
// served, which is "" if nothing listens yet. The address of the default route comes first.
func localAddrs(served string) []string {
	port := strconv.Itoa(lan.DefaultPort)
	if ip, p, err := net.SplitHostPort(served); err == nil {
		if a, err := netip.ParseAddr(ip); err != nil || !a.IsUnspecified() {
			return []string{served}
		}
		port = p
	}
	addrs := []string{}
	add := func(ip net.IP) {
		a, ok := netip.AddrFromSlice(ip)
		if a = a.Unmap(); !ok || !a.Is4() || a.IsLoopback() || a.IsLinkLocalUnicast() {
			return
		}
		if addr := net.JoinHostPort(a.String(), port); !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if c, err := net.Dial("udp4", "192.0.2.1:9"); err == nil { // finds the default route without sending a packet
		if u, ok := c.LocalAddr().(*net.UDPAddr); ok {
			add(u.IP)
		}
		_ = c.Close()
	}
	all, err := net.InterfaceAddrs()
	for _, a := range all {
		if n, ok := a.(*net.IPNet); err == nil && ok {
			add(n.IP)
		}
	}
	return addrs
}

// joinOutput is what `join --json` prints.
type joinOutput struct {
	Host        string `json:"host"`
	Fingerprint string `json:"fingerprint"`
	Addr        string `json:"addr"`
}

func NewJoin(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join ADDR [TOKEN]",
		Short: "Pair with the host that printed a token",
		Long: `Pair this host with the one at ADDR that printed the token with agentmbx pair.
If TOKEN is omitted or is -, it is read from standard input, which keeps it out of
the process list. Case and dashes in the token are ignored.

The other host will reach this one at the local IP address of the connection and
this daemon's port. Use --addr to give it a different address.`,
		Example: `  agentmbx join 192.168.1.5
  agentmbx join studio.local:7373 ABCD-EFGH-JKMN --addr 192.168.1.9:7373`,
		Args: cmdutil.NArgs(1, 2, "the address of the other host"),
	}
	own := cmd.Flags().String("addr", "", "`address` at which the other host can reach this one")
	cmdutil.Check(cmd, func(args []string) error {
		if _, err := lan.NormalizeAddr(args[0]); err != nil {
			return cmdutil.BadValue("ADDR", args[0], err)
		}
		if _, err := lan.NormalizeAddr(*own); err != nil && cmd.Flags().Changed("addr") {
			return cmdutil.BadValue("--addr", *own, err)
		}
		return nil
	})
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (_ *cmdutil.Result, err error) {
		token := args[len(args)-1]
		if len(args) == 1 || token == "" || token == "-" {
			if token, err = readToken(e); err != nil {
				return nil, err
			}
		}
		name, err := h.JoinPeer(ctx, args[0], token, *own)
		if err != nil {
			return nil, joinError(args[0], err)
		}
		peers, err := h.Peers(ctx)
		f := joinOutput{Host: name}
		for _, p := range peers {
			if p.Name == name {
				f.Fingerprint, f.Addr = p.Fingerprint, p.Addr
			}
		}
		return cmdutil.Lines(f, fmt.Sprintf("paired with %s (%s) at %s", f.Host, f.Fingerprint, f.Addr)), err
	})
}

// joinError adds the next step to the error for an unreachable host.
func joinError(addr string, err error) error {
	var op *net.OpError
	if !errors.Is(err, lan.ErrUnreachable) || !errors.As(err, &op) {
		return err
	}
	if whole, bad := lan.NormalizeAddr(addr); bad == nil {
		addr = whole
	}
	return fmt.Errorf("cannot reach %s: %w: check the address, and that agentmbx daemon is running there", addr, op.Err)
}

// readToken reads a pairing token from standard input.
func readToken(e cmdutil.Streams) (string, error) {
	in := input.NewReader(e.In)
	if cmdutil.Interactive(e.In) {
		in = e.In // detecting a byte order mark would wait for more after an empty line
		fmt.Fprint(e.Err, "token: ")
	}
	line, err := bufio.NewReader(io.LimitReader(in, 1024)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	if line = input.Trim(line); line == "" {
		return "", cmdutil.Usage(errors.New("no token: give it on standard input, or after the address"))
	}
	return line, nil
}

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
		if p.SeenAt != nil {
			seen = wire.FormatTime(*p.SeenAt)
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
