package host

import (
	"context"
	"fmt"
	"net"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
)

// DaemonOptions configures a daemon.
type DaemonOptions struct {
	// Listen is the host:port on which to serve the LAN. If it is empty, the LAN is switched
	// off and mail uses only the relay.
	Listen string

	// Ready, if not nil, is called once with the LAN address, or with "" if the LAN is off.
	Ready func(addr string)
}

// Daemon serves the LAN, and sends and receives mail until ctx ends, when it returns nil.
// It returns ErrDaemonRuns if another daemon is using this home. If a sync of host.db
// fails, it returns an error at once; close the Host, and the next Open recovers the file.
func (h *Host) Daemon(ctx context.Context, o DaemonOptions) error {
	lock, err := hostdir.LockDaemon(h.opts.Home)
	if err != nil {
		return err
	}
	defer lock.Unlock()
	if err := h.db.Connect(); err != nil {
		return err
	}
	if err := h.db.Check(ctx); err != nil {
		return err
	}
	h.addIndexes(ctx)
	h.isDaemon.Store(true)
	defer h.isDaemon.Store(false)
	g, ctx := errgroup.WithContext(ctx)
	addr := ""
	if o.Listen == "" {
		h.SwitchLANOff()
	} else {
		l, err := net.Listen(lanNetwork(o.Listen), o.Listen)
		if err != nil {
			return fmt.Errorf("listen on the LAN: %w: stop any other daemon, or change --lan-port or --lan-bind", err)
		}
		addr = l.Addr().String()
		h.lan.port.Store(int64(l.Addr().(*net.TCPAddr).Port))
		srv := lan.NewServer(lan.Options{Node: h, Version: h.opts.Version, Now: h.now})
		g.Go(func() error { return srv.Serve(ctx, l) })
	}
	if err := h.lan.saveListenAddr(ctx, addr); err != nil {
		h.log.Warn("cannot save the LAN address: agentmbx pair and join may use the wrong port", "err", err)
	}
	if o.Ready != nil {
		o.Ready(addr)
	}
	g.Go(func() error { return h.db.File.Guard.Wait(ctx) })
	g.Go(func() error { return newDispatcher(h).run(ctx) })
	g.Go(func() error { return h.relay.pollLoop(ctx) })
	g.Go(func() error { return h.lan.probeLoop(ctx) })
	return g.Wait()
}

// addIndexes completes a host.db that an older version created.
func (h *Host) addIndexes(ctx context.Context) {
	if err := h.db.AddOrderIndexes(ctx); err != nil && ctx.Err() == nil {
		h.log.Warn("cannot add indexes to host.db: sending is slower until the next start", "err", err)
	}
}

// SwitchLANOff stops this host from making LAN requests, so that its mail uses the relay.
// Daemon calls it if DaemonOptions.Listen is empty.
func (h *Host) SwitchLANOff() { h.lan.off.Store(true) }

// lanNetwork returns "tcp4" for an IPv4 address, because with "tcp", 0.0.0.0 would listen
// on IPv6 too.
func lanNetwork(listen string) string {
	host, _, err := net.SplitHostPort(listen)
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.To4() != nil {
		return "tcp4"
	}
	return "tcp"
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
