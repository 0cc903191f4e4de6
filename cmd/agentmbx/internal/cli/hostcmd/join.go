package hostcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// joinOutput is what `join --json` prints. The first fields describe the paired host, if any.
type joinOutput struct {
	Host        string      `json:"host"`
	Fingerprint string      `json:"fingerprint"`
	Addr        string      `json:"addr"`
	Pending     bool        `json:"pending,omitempty"` // that host has not confirmed yet
	Enrolled    *initOutput `json:"enrolled,omitempty"`
	Relay       string      `json:"relay,omitempty"`
	Group       bool        `json:"group,omitempty"` // the link makes that host an introducer of this one
}

func NewJoin(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join [LINK] | ADDR [TOKEN]",
		Short: "Join a relay or pair with a host, using a link or a token",
		Long: `With a LINK from the relay's operator or from agentmbx pair, do whatever is missing:
create this host, pin the relay's key, enrol, and pair with the host that made the link.
That host need not be online; it completes the pairing when its daemon next runs.
If the relay requires approval and the link has no invite, the command shows this host's
fingerprint and waits for the operator. It also waits if the relay limits requests.
It is safe to repeat, even after the link has expired.

A group link also lets the host that made it add peers to this one, and remove those again.

With ADDR, pair over the LAN with the host there that printed TOKEN. Case and dashes in
the token are ignored. The other host will reach this one at the local IP address of the
connection and this daemon's port. Use --addr to give it a different address.

If LINK or TOKEN is omitted or is -, it is read from standard input, which keeps it out
of the process list. A terminal does not show it. Line breaks and text around a link
are ignored.`,
		Example: `  agentmbx join
  agentmbx join --name laptop < link.txt
  agentmbx join studio.local:7373 ABCD-EFGH-JKMN --addr 192.168.1.9:7373`,
		Args: cobra.ArbitraryArgs, // a wrapped link has several parts
	}
	cmdutil.Takes(cmd, cmdutil.Text)
	home, asJSON := bindHome(cmd), cmdutil.JSONFlag(cmd)
	own := cmdutil.Word.Flag(cmd, "addr", "", "`address` at which the other host can reach this one on the LAN")
	name := cmdutil.Word.Flag(cmd, "name", "", "`name` of the host, if a link creates it (default this machine's hostname)")
	timeout := cmd.Flags().Duration("timeout", 0, "stop waiting for approval or a rate limit after this long, with exit code 3 (default no limit)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, text := cmd.Context(), strings.Join(args, " ")
		_, notLink := wire.ParseLink(text)
		var join func(*host.Host, string) (*cmdutil.Result, error)
		if len(args) == 0 || text == "-" || strings.Contains(text, wire.InvitePrefix) || !errors.Is(notLink, wire.ErrNoLink) {
			link, err := readLink(e, text)
			if err == nil && link.Host != nil && link.Host.Jobs != 0 {
				err = errkind.Usage(fmt.Errorf("this link is only for CI jobs: put it in %s for send --join, or make another with agentmbx pair", config.EnvLink))
			}
			if err == nil {
				err = createHostFor(ctx, e, home, link, *name)
			}
			if err != nil {
				return hostError(err)
			}
			if !cmd.Flags().Changed("timeout") {
				timeout = nil
			}
			join = func(h *host.Host, dir string) (*cmdutil.Result, error) {
				return joinLink(ctx, e, h, dir, link, timeout)
			}
		} else if err := checkLANArgs(cmd, args, *own); err != nil {
			return err
		} else {
			join = func(h *host.Host, _ string) (*cmdutil.Result, error) { return joinLAN(ctx, e, h, args, *own) }
		}
		return home.withHost(ctx, nil, func(h *host.Host, dir string) error {
			result, err := join(h, dir)
			if err != nil {
				return err
			}
			return result.Write(e, *asJSON)
		})
	}
	return cmd
}

// readLink parses text as a link. If text is "" or "-", it reads standard input.
func readLink(e cmdutil.Streams, text string) (_ wire.Link, err error) {
	if text == "" || text == "-" {
		if text, err = readSecret(e, "link"); err != nil {
			return wire.Link{}, err
		}
	}
	link, err := wire.ParseLink(text)
	switch {
	case errors.Is(err, wire.ErrNoLink) && strings.Contains(text, wire.InvitePrefix):
		err = errors.New("this invite token does not name its relay: ask the operator for a link, or run agentmbx relay set URL --invite -")
	case text == "":
		err = errors.New("the link or the address of the other host is missing: see agentmbx join -h")
	case err == nil:
		_, err = host.ParseRelayURL(link.RelayURL)
	}
	if err != nil {
		return link, errkind.Usage(err)
	}
	return link, nil
}

// readSecret reads a link or a token from standard input. At a terminal it reads one line, or
// more if they continue a wrapped link, without echo.
func readSecret(e cmdutil.Streams, what string) (text string, err error) {
	const limit = wire.MaxLinkText + 1
	if !cmdutil.Interactive(e.In) {
		data, err := io.ReadAll(io.LimitReader(input.NewReader(e.In), limit))
		if err != nil {
			return "", fmt.Errorf("read the %s from standard input: %w", what, err)
		}
		return input.Trim(string(data)), nil
	}
	restore, err := cmdutil.HideInput(e)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, restore()) }()
	fmt.Fprint(e.Err, what+": ")
	lines := bufio.NewScanner(io.LimitReader(e.In, limit))
	for lines.Scan() && input.Trim(lines.Text()) != "" {
		text += lines.Text() + "\n"
		if _, err := wire.ParseLink(text); !errors.Is(err, wire.ErrDamagedLink) {
			break
		}
		fmt.Fprint(e.Err, "\nrest of the link, or Enter to stop: ")
	}
	fmt.Fprintln(e.Err)
	return input.Trim(text), lines.Err()
}

func checkLANArgs(cmd *cobra.Command, args []string, own string) error {
	if len(args) == 1 && args[0] == "" {
		return errkind.Usage(errors.New("the link or address is empty: if it comes from a variable, check that it is set"))
	}
	mayBeEndOfLink := len(args[0]) > 100 && !strings.Contains(args[0], ".")
	if len(args) > 2 || mayBeEndOfLink { // a link is secret, so the error does not quote it
		return errkind.Usage(fmt.Errorf("%w, or an address and a token", wire.ErrNoLink))
	}
	if strings.Contains(args[0], "://") {
		return errkind.Usage(errors.New("a URL is not a link: ask the relay's operator for a link, or run agentmbx relay set URL"))
	}
	if _, err := lan.NormalizeAddr(input.Trim(args[0])); err != nil {
		return cmdutil.BadValue("ADDR", args[0], err)
	}
	if _, err := lan.NormalizeAddr(own); err != nil && cmd.Flags().Changed("addr") {
		return cmdutil.BadValue("--addr", own, err)
	}
	return nil
}

func joinLAN(ctx context.Context, e cmdutil.Streams, h *host.Host, args []string, own string) (_ *cmdutil.Result, err error) {
	addr, token := input.Trim(args[0]), input.Trim(args[len(args)-1])
	if len(args) == 1 || token == "" || token == "-" {
		if token, err = readToken(e); err != nil {
			return nil, err
		}
	}
	name, err := h.JoinPeer(ctx, addr, token, own)
	if err != nil {
		return nil, joinError(addr, err)
	}
	p, err := findPeer(ctx, h, name)
	f := joinOutput{Host: name, Fingerprint: p.Fingerprint, Addr: p.Addr}
	return cmdutil.Lines(f, fmt.Sprintf("paired with %s (%s) at %s", f.Host, f.Fingerprint, f.Addr)), err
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
	return fmt.Errorf("cannot reach %s: %w: check the address, and that the daemon is running there", addr, op.Err)
}

// readToken reads a pairing token from the first line of standard input.
func readToken(e cmdutil.Streams) (line string, err error) {
	if cmdutil.Interactive(e.In) {
		line, err = readSecret(e, "token")
	} else {
		line, err = bufio.NewReader(io.LimitReader(input.NewReader(e.In), 1024)).ReadString('\n')
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	if line = input.Trim(line); line == "" {
		return "", errkind.Usage(errors.New("no token: give it on standard input, or after the address"))
	}
	return line, nil
}
