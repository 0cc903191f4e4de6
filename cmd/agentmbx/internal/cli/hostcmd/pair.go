package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	expiryLayout = "2 Jan 15:04"
	// optionalLinkTimeout limits each wait for a relay that would delay a token for the LAN.
	optionalLinkTimeout = 5 * time.Second
	// defaultInviteLife is all that pair knows of an invite's terms, which only the relay stores.
	defaultInviteLife = 24 * time.Hour
)

// pairOutput is what `pair --json` prints. Without a token for the LAN, Token, Expires and
// Command describe the link.
type pairOutput struct {
	Token       string    `json:"token"`
	Expires     time.Time `json:"expires_at"`
	Addrs       []string  `json:"addrs"` // this machine's addresses, most likely first
	Command     string    `json:"command"`
	Daemon      bool      `json:"daemon_runs"`
	Link        string    `json:"link,omitempty"`
	LinkExpires time.Time `json:"link_expires_at,omitzero"`
	Uses        int       `json:"uses,omitempty"` // how many hosts can join this host's group with the link
	Replaces    string    `json:"replaces,omitempty"`
	Jobs        int       `json:"jobs,omitempty"`    // how many jobs can use a job link at once
	LinkID      string    `json:"link_id,omitempty"` // of a job link
}

// pairCommand holds the flags and the result of pair.
type pairCommand struct {
	cmdutil.Streams
	ttl                        time.Duration
	relayOnly, lanOnly, cancel bool
	invite                     wire.Link // its Invite is nil without --invite
	group                      bool
	uses                       int
	replace                    string
	jobs                       int
	list                       bool
	out                        pairOutput
}

func NewPair(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pair [--cancel ID]",
		Short: "Create a link or a token for pairing another host with this one",
		Long: `Print what another machine needs for agentmbx join. Anyone who has it can pair with this
host, so send it privately.

A link works through this host's relay, and the two hosts need not be online together.
On a private relay, the other host waits for the operator's approval unless you add an
invite with --invite. A token works on the LAN, and with AgentMBX 0.5.x hosts; the daemon
must be running on this host, because the other machine connects to it.

By default a host that has a relay prints both, and using one ends the other. With --relay,
--invite, --group, --replace or --jobs, standard output has only the link.

With --group, the hosts that use the link can also mail each other. This host becomes their
introducer: it alone adds and removes members. With --replace, a new machine takes over the
name of a lost peer, and the members of this host's group follow.

With --jobs, the link is the secret of a CI pipeline, for agentmbx send --join. It lasts a
year, and admits any number of jobs, N at once. Each is paired only with this host, and only
until its deadline. A private relay requires an invite from invites create --jobs, and the
link ends with it. A relay that requires accounts takes no job links.

--list shows the open links. --cancel ends the one with that ID, or else all links and tokens.`,
		Example: `  agentmbx pair
  agentmbx pair --invite - < invite.txt
  agentmbx pair --group --uses 4
  agentmbx pair --replace laptop
  agentmbx pair --jobs 5 --invite - < invite.txt
  agentmbx pair --cancel 3f9a1c07
  agentmbx pair --lan --ttl 1h --json`,
		Args: linkIDArgs,
	}
	cmdutil.Takes(cmd, cmdutil.Word)
	c := &pairCommand{Streams: e}
	cmd.Flags().DurationVar(&c.ttl, "ttl", 0, "how long it is valid: up to 7d for a link, 365d for a job link and 1h for a token (default 24h, 365d and 10m)")
	cmd.Flags().BoolVar(&c.relayOnly, "relay", false, "create only a link")
	cmd.Flags().BoolVar(&c.lanOnly, "lan", false, "create only a token")
	cmd.Flags().BoolVar(&c.cancel, "cancel", false, "make the link with the given ID invalid, or else all links and tokens")
	cmd.Flags().BoolVar(&c.list, "list", false, "list the open links, with their IDs")
	cmd.Flags().IntVar(&c.jobs, "jobs", 0, fmt.Sprintf("create a job link for this `number` of CI jobs at once, up to %d", wire.MaxLinkUses))
	cmd.Flags().BoolVar(&c.group, "group", false, "create a link to this host's group, whose members can all mail each other")
	cmd.Flags().IntVar(&c.uses, "uses", 1, fmt.Sprintf("how many hosts can use a group link, up to %d", wire.MaxLinkUses))
	cmdutil.Word.FlagVar(cmd, &c.replace, "replace", "", "create a link for a machine that replaces the peer with this `name`")
	invite := cmdutil.Word.Flag(cmd, "invite", "", "add the operator's invite, a link or `token`, to the link; - reads it from standard input")
	cmdutil.Check(cmd, func([]string) (err error) {
		hasInvite := cmd.Flags().Changed("invite")
		if err := cmp.Or(c.checkTerms(cmd), c.checkJobsAndList(cmd)); err != nil {
			return errkind.Usage(err)
		}
		c.relayOnly = c.relayOnly || hasInvite || c.group || c.replace != "" || c.jobs != 0
		switch {
		case c.relayOnly && c.lanOnly, c.cancel && c.relayOnly, c.cancel && c.lanOnly:
			return errkind.Usage(errors.New("use only one of --lan, --cancel, and --relay or --invite"))
		case cmd.Flags().Changed("ttl") && c.ttl == 0:
			c.ttl = -1 // refused like any other lifetime that is too short
		}
		if hasInvite {
			c.invite, err = readInvite(e, *invite)
		}
		return err
	})
	return onHost(e, cmd).Report(c.run)
}

func (c *pairCommand) checkTerms(cmd *cobra.Command) error {
	replaces := cmd.Flags().Changed("replace")
	needsLink, excludesLink := c.group || replaces, c.lanOnly || c.cancel
	switch {
	case needsLink && excludesLink:
		return errors.New("--group and --replace create a link, so they cannot be used with --lan or --cancel")
	case replaces && c.group:
		return errors.New("use --replace without --group: the new machine joins the group if the lost one was a member")
	case replaces && c.replace == "":
		return errors.New("--replace is empty: expected the name of a peer")
	case cmd.Flags().Changed("uses") && !c.group:
		return errors.New("--uses requires --group")
	case c.uses < 1:
		return fmt.Errorf("--uses is %d: expected 1 to %d", c.uses, wire.MaxLinkUses)
	}
	return nil
}

func (c *pairCommand) checkJobsAndList(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	switch {
	case c.list && slices.ContainsFunc([]string{"cancel", "group", "invite", "jobs", "lan", "relay", "replace", "ttl"}, given):
		return errors.New("--list creates and cancels nothing, so use it alone")
	case !given("jobs"):
		return nil
	case slices.ContainsFunc([]string{"cancel", "group", "lan", "replace"}, given):
		return errors.New("--jobs cannot be used with --group, --replace, --lan or --cancel")
	case c.jobs < 1 || c.jobs > wire.MaxLinkUses:
		return fmt.Errorf("--jobs is %d: expected 1 to %d", c.jobs, wire.MaxLinkUses)
	}
	return nil
}

func (c *pairCommand) run(ctx context.Context, h *host.Host, args []string) (*cmdutil.Result, error) {
	if c.list {
		return listLinks(ctx, h)
	}
	if c.cancel {
		return cancelLinks(ctx, c.Streams, h, args)
	}
	runs, served, err := h.DaemonRuns(ctx)
	if err != nil {
		return nil, err
	}
	daemon, err := checkDaemonVersion(ctx, c.Streams, h)
	if err != nil {
		return nil, err
	}
	c.out = pairOutput{Addrs: []string{}, Daemon: runs}
	wantLink := !c.lanOnly && h.RelayURL() != ""
	outlivesToken := wantLink && c.ttl > host.MaxTokenLife
	if c.relayOnly || outlivesToken {
		if err := c.createLink(ctx, h, 0); err != nil {
			return nil, err
		}
		c.out.Token, c.out.Expires, c.out.Command = c.out.Link, c.out.LinkExpires, "agentmbx join "+c.out.Link
		if c.jobs != 0 {
			c.out.Command = "agentmbx send RECIPIENT --join --subject SUBJECT"
			c.Advise(c.jobLinkAdvice())
			return cmdutil.Lines(c.out, c.out.Link), nil
		}
		terms, err := c.describeTerms(ctx, h)
		if err != nil {
			return nil, err
		}
		c.Advise(c.linkAdvice() + terms)
		return cmdutil.Lines(c.out, c.out.Link), nil
	}
	lines, err := c.createToken(ctx, h, served)
	if err != nil {
		return nil, err
	}
	if wantLink {
		if err := c.createLink(ctx, h, optionalLinkTimeout); err != nil {
			c.Advise("warning: no link for pairing through the relay: " + display.OneLine(err))
		}
	}
	switch {
	case c.out.Link != "":
		lines = append(lines, "link   "+c.out.Link)
		c.Advise(c.linkAdvice() + "\nThe token works only on the LAN, while this host's daemon listens there.")
		if daemon.LAN != "" {
			c.Advise("warning: " + daemon.LAN)
		}
	case !runs:
		c.Advise("the daemon is not running: start agentmbx daemon so that the other machine can join")
	case daemon.LAN != "":
		c.Advise(daemon.LAN)
	case served == "":
		c.Advise("the daemon is running with --no-lan: restart it without that flag so that the other machine can join")
	}
	return cmdutil.Lines(c.out, lines...), nil
}

// checkDaemonVersion warns if the daemon, which completes a pairing, is another version.
func checkDaemonVersion(ctx context.Context, e cmdutil.Streams, h *host.Host) (host.DaemonStatus, error) {
	s, err := h.DaemonStatus(ctx)
	if s.Version != "" {
		e.Advise("warning: " + s.Version)
	}
	return s, err
}

// createToken creates a token for the LAN, and returns the lines that describe it.
func (c *pairCommand) createToken(ctx context.Context, h *host.Host, served string) (lines []string, err error) {
	f, ttl := &c.out, cmp.Or(c.ttl, host.TokenLife)
	if f.Token, err = h.NewPairToken(ctx, ttl); err != nil {
		return nil, err
	}
	f.Expires, f.Addrs, f.Command = time.Now().Add(ttl).UTC().Truncate(time.Second), localAddrs(served), "agentmbx join ADDRESS-OF-THIS-MACHINE"
	if len(f.Addrs) > 0 {
		f.Command = "agentmbx join " + f.Addrs[0]
	}
	lines = []string{fmt.Sprintf("token  %s (single use, until %s)", f.Token, f.Expires.Local().Format("15:04:05")), "there  " + f.Command}
	if len(f.Addrs) > 1 {
		lines = append(lines, "or at  "+strings.Join(f.Addrs[1:], ", "))
	}
	return lines, nil
}

func (c *pairCommand) createLink(ctx context.Context, h *host.Host, relayTimeout time.Duration) error {
	o := host.LinkOptions{Life: cmp.Or(c.ttl, host.LinkLife), Token: c.out.Token, Invite: c.invite, Replace: c.replace, RelayTimeout: relayTimeout}
	if c.group {
		o.GroupUses = c.uses
	}
	if c.jobs != 0 {
		o.Jobs, o.Life = c.jobs, cmp.Or(c.ttl, wire.MaxJobLinkLife)
		o.Created = func(id string) { c.out.Jobs, c.out.LinkID = c.jobs, id }
	}
	link, err := h.NewPairLink(ctx, o)
	if err != nil {
		return err
	}
	c.out.LinkExpires, c.out.Uses, c.out.Replaces = link.Host.Expires, link.Host.Uses, link.Host.Replaces
	c.out.Link, err = link.Text()
	return err
}

func (c *pairCommand) linkAdvice() string {
	where, times := "the other machine", "once"
	if c.out.Uses > 1 {
		where, times = "each machine", fmt.Sprint(c.out.Uses, " times")
	}
	text := fmt.Sprintf("On %s, run agentmbx join and paste the link. It works %s, until %s.", where, times, c.out.LinkExpires.Local().Format(expiryLayout))
	if c.invite.Invite != nil && c.ttl > defaultInviteLife {
		text += "\nIt stops working earlier if its invite expires or is used up. An invite lasts a day and works once, unless it was created with --expires and --uses."
	}
	if !c.out.Daemon {
		text += "\nRun agentmbx daemon here before then, to complete the pairing."
	}
	return text
}

func (c *pairCommand) jobLinkAdvice() string {
	text := fmt.Sprintf("Store the link as a secret of the pipeline, and give it to send --join in %s.\n", config.EnvLink) +
		fmt.Sprintf("It admits %s at once, until %s. Its ID is %s.\n", display.Plural(c.out.Jobs, "job"), c.out.LinkExpires.Local().Format("2 Jan 2006 15:04"), c.out.LinkID) +
		"It requires agentmbx 0.13.0 or later in the jobs, on the relay and for this host's daemon."
	if !c.out.Daemon {
		text += "\nRun agentmbx daemon here and keep it running, because it admits the jobs."
	}
	return text
}

// describeTerms returns the lines that explain a link for a group or a replacement, or "".
func (c *pairCommand) describeTerms(ctx context.Context, h *host.Host) (string, error) {
	const version = "\nThe link requires agentmbx 0.9.0 or later."
	if name := c.out.Replaces; name != "" {
		mail, err := h.WaitingMail(ctx)
		mail = slices.DeleteFunc(mail, func(w host.Waiting) bool { return w.Host != name })
		text := "\nThe new machine becomes " + name + ", and any peer with that name is removed then."
		if len(mail) > 0 {
			text += fmt.Sprintf("\nThat abandons %s, queued here or at the relay. Afterwards you can run: agentmbx resend --to %s", display.Plural(len(mail), "message"), name)
		}
		lost, errPeer := findPeer(ctx, h, name)
		if lost.Introducer {
			text += "\nIts group does not pass to the new machine: see docs/hosts/groups.md for how to form another."
		}
		return text + version, errors.Join(err, errPeer)
	}
	if !c.group {
		return "", nil
	}
	text := "\nA host that uses it can mail every member, so send it privately."
	peers, err := h.Peers(ctx)
	if i := slices.IndexFunc(peers, func(p host.Peer) bool { return p.Introducer }); i >= 0 {
		text += fmt.Sprintf("\nIt is for this host's own group. To add a host to the group of %s, make the link there.", peers[i].Name)
	}
	return text + version, err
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
		a = a.Unmap()
		if !ok || !a.Is4() || a.IsLoopback() || a.IsLinkLocalUnicast() {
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
