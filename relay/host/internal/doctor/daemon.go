package doctor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// RestartDaemon is the advice for a daemon that is out of date.
const RestartDaemon = "restart the daemon (under systemd: systemctl --user restart agentmbx)"

const changeService = "(under systemd: systemctl --user edit agentmbx), and restart it"

// DescribeVersion returns the problem of a running daemon that is not this program's version, or "".
func DescribeVersion(d *hostdir.Daemon, version string) string {
	switch {
	case version == "":
		return ""
	case d == nil:
		return "the running daemon is older than this program (" + version + "), so mail is slower and pairing links may never complete"
	case d.Version != "" && d.Version != version:
		return "the running daemon is version " + display.Line(d.Version) + ", but this program is " + version
	}
	return ""
}

// DescribeLANProblem explains why a running daemon could not listen on the LAN, or returns "".
func DescribeLANProblem(d *hostdir.Daemon) (problem, fix string) {
	if d == nil || d.LANProblem == "" {
		return "", ""
	}
	return "the daemon is not listening on the LAN (" + display.Line(d.LANProblem) + ")", "to use the LAN, restart it with a free --lan-port"
}

func (c *checker) checkLock() {
	d, running, err := hostdir.RunningDaemon(c.opts.Home)
	if err != nil && running {
		c.failWithError("daemon", err, RestartDaemon)
	} else if err != nil {
		text, _, _ := strings.Cut(oneLine(err), ": ")
		c.fail("daemon", text, "remove "+hostdir.LockFile+" while the daemon is stopped")
	}
	c.daemon, c.daemonRunning, c.lockUnknown = d, running, err != nil
}

// checkDaemon reports whether the daemon is running. A host without peers, pairing tokens or job
// links does not need one yet.
func (c *checker) checkDaemon(t *hostdb.Tx) error {
	needed, err := t.Value[bool]("SELECT EXISTS (SELECT 1 FROM peers) OR EXISTS (SELECT 1 FROM pair_tokens WHERE expires_at > ?)", t.Now)
	if err != nil || c.lockUnknown {
		return err
	}
	p, err := hostdb.LoadPairings(t)
	if err != nil {
		return err
	}
	switch {
	case c.daemonRunning:
		return errors.Join(c.checkVersion(t), c.checkListener(t), c.checkRelayVariable(t))
	case needed, len(p.JobLinks()) > 0:
		c.warn("daemon", "not running: mail is not sent or received", runDaemon)
	default:
		c.info("daemon", "not running", runDaemon)
	}
	return nil
}

// checkVersion warns about a daemon of another version. It fails while a pairing or a group depends on
// a daemon that may not support it.
func (c *checker) checkVersion(t *hostdb.Tx) error {
	problem := DescribeVersion(c.daemon, c.opts.Version)
	if problem == "" {
		c.ok("daemon", "running")
		return nil
	}
	p, errPairings := hostdb.LoadPairings(t)
	g, errGroups := hostdb.LoadGroups(t)
	if err := errors.Join(errPairings, errGroups); err != nil {
		return err
	}
	level := LevelWarn
	if c.daemon == nil && !g.IsEmpty() {
		level, problem = LevelFail, problem+"; it ignores changes of a group's members"
	}
	if c.daemon == nil && p.OpenOffers(t.Now)+len(p.Joins) > 0 {
		level = LevelFail
	}
	if len(p.JobLinks()) > 0 && ignoresJobLinks(c.daemon) {
		level, problem = LevelFail, problem+"; it admits no job"
	}
	c.add(level, "daemon", problem, RestartDaemon)
	return nil
}

func (c *checker) checkListener(t *hostdb.Tx) error {
	problem, fix := DescribeLANProblem(c.daemon)
	if problem == "" {
		return nil
	}
	peers, err := hostdb.AllPeers(t)
	level := LevelInfo
	if hostdb.AnyOnLAN(peers) { // paired since the daemon started
		level = LevelFail
	}
	c.add(level, "lan", problem, fix)
	return err
}

// checkRelayVariable warns if the daemon does not use the relay that MBX_RELAY_URL names here.
func (c *checker) checkRelayVariable(t *hostdb.Tx) error {
	r, err := hostdb.RelayInUse(t)
	if err == nil && c.daemon != nil && c.opts.RelayURL != "" && r.URL != c.relayURL() {
		c.warn("daemon", "MBX_RELAY_URL is set in this shell, but the daemon uses "+cmp.Or(r.URL, "no relay"),
			"run agentmbx relay set URL, or set the variable in the daemon's environment "+changeService)
	}
	return err
}

// reportDaemonCutOff reports an outage whose cause is in the daemon's environment, and returns
// whether r is one. text describes the outage.
func (c *checker) reportDaemonCutOff(ctx context.Context, r *hostdb.Relay, text string) bool {
	hasSetUpCause := ConnectionFixes[r.Cause] != "" && r.Cause != hostdb.CauseCloudflare
	cannotConnect := r.State == hostdb.RelayDown || hasSetUpCause
	if !c.daemonRunning || !cannotConnect {
		return false
	}
	differences := c.environmentDifferences()
	fix := "give the daemon's environment the proxy and certificate variables of this shell " + changeService
	switch {
	case c.opts.Client == nil && differences != "":
		c.warn("relay", text+differences, "if other commands reach the relay, "+fix)
	case c.opts.Client == nil, !c.reachesRelay(ctx, r):
		return false
	case hasSetUpCause, c.proxyDiffers(r.URL):
		c.fail("relay", "this command reaches the relay, but the daemon does not: "+text+differences, fix)
	default: // the relay may have just come back, or only large requests may fail
		c.warn("relay", "this command reaches the relay, but the daemon's last attempt failed: "+text+differences, "if this lasts, check the daemon's log, "+fix)
	}
	return true
}

// environmentDifferences lists the variables that only this process or only the daemon has,
// each after a semicolon.
func (c *checker) environmentDifferences() (text string) {
	if c.daemon == nil {
		return ""
	}
	own := hostdir.NetworkVariables()
	for _, name := range own {
		if !slices.Contains(c.daemon.Variables, name) {
			text += "; " + name + " is set only in this shell"
		}
	}
	for _, name := range c.daemon.Variables {
		if !slices.Contains(own, name) {
			text += "; " + name + " is set only for the daemon"
		}
	}
	return text
}

// proxyDiffers reports whether only one of this process and the daemon has a proxy for url.
func (c *checker) proxyDiffers(url string) bool {
	scheme, _, _ := strings.Cut(url, ":")
	name := strings.ToUpper(scheme) + "_PROXY"
	return c.daemon != nil && slices.Contains(c.daemon.Variables, name) != slices.Contains(hostdir.NetworkVariables(), name)
}

func (c *checker) reachesRelay(ctx context.Context, r *hostdb.Relay) bool {
	return c.withRelay(ctx, r, func(context.Context, *client.Client, client.Info) error { return nil }) == nil
}
