package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// DaemonOptions configures a daemon.
type DaemonOptions struct {
	// Listen is the host:port on which to serve the LAN. If it is empty, the LAN is switched
	// off and mail uses only the relay. If the port is taken, a host without LAN peers runs
	// without listening, unless it has no relay and the port is not the default.
	Listen string

	// Ready, if not nil, is called once with the LAN address, or with "" if the LAN is off.
	Ready func(addr string)
}

// Daemon serves the LAN, and sends and receives mail until ctx ends, when it returns nil.
// It returns ErrDaemonRuns if another daemon is using this home. If a sync of host.db
// fails, it returns an error at once; close the Host, and the next Open recovers the file.
// It also returns an error if host.db is moved, deleted or replaced.
func (h *Host) Daemon(ctx context.Context, o DaemonOptions) error {
	lock, err := hostdir.LockDaemonAfterStandIn(ctx, h.opts.Home)
	if err != nil {
		return err
	}
	defer lock.Unlock()
	listener, listenErr := listenOnLAN(o.Listen)
	if listener != nil {
		defer listener.Close() // in case it is never served
	}
	defer h.describeDaemon(listenErr)()
	if err := h.db.Connect(); err != nil {
		return err
	}
	if err := h.db.Check(ctx); err != nil {
		return err
	}
	h.addIndexes(ctx)
	if err := h.askIntroducers(ctx); err != nil {
		h.log.Warn("cannot ask for the member lists: they are checked within a day", "err", err)
	}
	h.isDaemon.Store(true)
	defer h.isDaemon.Store(false)
	g, ctx := errgroup.WithContext(ctx)
	addr := ""
	switch {
	case o.Listen == "":
		h.SwitchLANOff()
	case listenErr != nil:
		if err := h.continueWithoutLAN(ctx, o.Listen, listenErr); err != nil {
			return err
		}
	default:
		addr = listener.Addr().String()
		h.lan.port.Store(int64(listener.Addr().(*net.TCPAddr).Port))
		srv := lan.NewServer(lan.Options{Node: h, Version: h.opts.Version, Now: h.now})
		g.Go(func() error { return srv.Serve(ctx, listener) })
	}
	if err := h.lan.saveListenAddr(ctx, addr); err != nil {
		h.log.Warn("cannot save the LAN address: agentmbx pair and join may use the wrong port", "err", err)
	}
	// Root creates a file and then gives it to the home's owner. Finish both before the caller can stop the daemon.
	if err := wake.Daemon.Create(h.opts.Home); err != nil {
		h.log.Warn("cannot create the file that wakes the daemon", "err", err)
	}
	if o.Ready != nil {
		o.Ready(addr)
	}
	g.Go(func() error { return h.db.File.Guard.Wait(ctx) })
	g.Go(func() error { return newDispatcher(h).run(ctx) })
	g.Go(func() error { return h.relay.pollLoop(ctx) })
	g.Go(func() error { return h.lan.probeLoop(ctx) })
	if err := g.Wait(); err != nil {
		return err
	}
	h.relay.ackBeforeStop(ctx)
	return nil
}

// addIndexes completes a host.db that an older version created.
func (h *Host) addIndexes(ctx context.Context) {
	if err := h.db.AddIndexes(ctx); err != nil && ctx.Err() == nil {
		h.log.Warn("cannot add indexes to host.db: mail commands are slower until the next start", "err", err)
	}
}

// SwitchLANOff stops this host from making LAN requests, so that its mail uses the relay.
// Daemon calls it if DaemonOptions.Listen is empty.
func (h *Host) SwitchLANOff() { h.lan.off.Store(true) }

// listenOnLAN returns nil if addr is empty.
func listenOnLAN(addr string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	host, _, err := net.SplitHostPort(addr)
	if err == nil && net.ParseIP(host).To4() != nil {
		return net.Listen("tcp4", addr) // with "tcp", 0.0.0.0 would listen on IPv6 too
	}
	return net.Listen("tcp", addr)
}

// continueWithoutLAN returns nil if the daemon can do its work although it failed to listen on addr.
func (h *Host) continueWithoutLAN(ctx context.Context, addr string, listenErr error) error {
	peers, err := h.db.ReadValue(ctx, hostdb.AllPeers)
	if err != nil {
		return err
	}
	setUpForLAN := h.relayURL() == "" && !strings.HasSuffix(addr, ":"+strconv.Itoa(lan.DefaultPort))
	if !errors.Is(listenErr, syscall.EADDRINUSE) || setUpForLAN || hostdb.AnyOnLAN(peers) {
		return fmt.Errorf("listen on the LAN: %w: stop any other daemon, or change --lan-port or --lan-bind", listenErr)
	}
	h.log.Warn("not listening on the LAN, which no peer uses: to pair over it, restart with another --lan-port", "err", listenErr)
	return nil
}

// describeDaemon makes this process's version and settings known to commands, until withdraw is called.
func (h *Host) describeDaemon(listenErr error) (withdraw func()) {
	d := hostdir.Daemon{Version: h.opts.Version, Variables: hostdir.NetworkVariables()}
	if listenErr != nil {
		d.LANProblem = listenErr.Error()
	}
	lock, err := d.Publish(h.opts.Home)
	if err != nil {
		h.log.Warn("cannot store the daemon's version: commands will take it for an older one", "err", err)
		return func() {}
	}
	return func() {
		if err := lock.Unlock(); err != nil {
			h.log.Warn("cannot unlock "+hostdir.DaemonFile, "err", err)
		}
	}
}

// DaemonRuns reports whether a daemon is running for this home. addr is the LAN address of
// the most recent daemon, or "" if its LAN was off or none has run yet.
func (h *Host) DaemonRuns(ctx context.Context) (runs bool, addr string, err error) {
	if runs, err = hostdir.DaemonRuns(h.opts.Home); err != nil {
		return false, "", err
	}
	addr, err = h.lan.savedListenAddr(ctx)
	return runs, addr, err
}

// DaemonStatus lists the problems of the home's daemon. Each text includes the next step, and is
// empty if there is no such problem or no daemon is running.
type DaemonStatus struct {
	Runs    bool
	Missing bool   // no daemon is running, and the host has peers
	Version string // it is another version than Options.Version
	Relay   string // it cannot use its relay
	LAN     string // it could not listen on the LAN

	// Cloudflare is set if Cloudflare refused the last sync, even if no daemon is running now.
	Cloudflare string
	// Account is set if a hosted relay refuses this host until its owner acts, even if no daemon is running.
	Account string
}

// MailProblems returns the problems that delay mail from other hosts.
func (s DaemonStatus) MailProblems() []string {
	problems := []string{s.Version, s.Relay}
	if !s.Runs {
		problems = []string{"the daemon is not running, so no mail arrives from other hosts: run agentmbx daemon", s.Cloudflare, s.Account}
	}
	return slices.DeleteFunc(problems, func(problem string) bool { return problem == "" })
}

// DaemonStatus checks the home's daemon, which may be in another process.
func (h *Host) DaemonStatus(ctx context.Context) (DaemonStatus, error) {
	r, err := h.db.ReadValue(ctx, hostdb.RelayInUse)
	if err != nil {
		return DaemonStatus{}, err
	}
	var s DaemonStatus
	if r.Cause == hostdb.CauseCloudflare { // its detail quotes no response
		s.Cloudflare = "mail through the relay is delayed: " + display.Line(r.Detail)
	}
	d, runs, err := hostdir.RunningDaemon(h.opts.Home)
	account, errAccount := h.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) { return h.accountStatus(t, runs) })
	if errAccount != nil {
		return s, errors.Join(err, errAccount)
	}
	s.Account = account
	if !runs {
		hasPeers, readErr := h.db.ReadValue(ctx, hostdb.AnyPeers)
		s.Missing = hasPeers
		return s, errors.Join(err, readErr)
	}
	s.Runs = true
	if err != nil {
		s.Version = "the daemon's version is unknown: " + display.Line(err.Error())
	} else if problem := doctor.DescribeVersion(d, h.opts.Version); problem != "" {
		s.Version = problem + ": " + doctor.RestartDaemon
	}
	if problem, fix := doctor.DescribeLANProblem(d); problem != "" {
		s.LAN = problem + ": " + fix
	}
	if hostdb.IsUnusable(r.State) || s.Account != "" {
		s.Relay = cmp.Or(s.Cloudflare, s.Account, "the daemon cannot use the relay ("+r.State+"), so mail through it is delayed: run agentmbx doctor")
	}
	return s, nil
}
