package host

import (
	"context"
	"fmt"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
)

const (
	tickInterval        = 2 * time.Second
	changeCheckInterval = 100 * time.Millisecond // for what another process has written
	pushGap             = 600 * time.Millisecond // between pushes of what is new: a relay takes 120 a minute
	pollPause           = 2 * time.Second        // after a long poll that failed
	maxPollGap          = 25 * time.Second
)

// DaemonOptions says how a daemon runs.
type DaemonOptions struct {
	// Listen is where to serve the LAN, host:port; "" switches the LAN off:
	// mail then goes over the relay only.
	Listen string

	// Ready, when not nil, is told the address the LAN is served at ("" when it
	// is off), once.
	Ready func(addr string)
}

// Daemon serves the LAN, and sends and receives until ctx ends. It returns nil
// then, ErrDaemonRuns if another daemon has this home, and an error as soon as the disk
// fails a sync of host.db. Close the Host then: the next Open recovers the file.
func (h *Host) Daemon(ctx context.Context, o DaemonOptions) error {
	lock, err := hostdir.LockDaemon(h.opts.Home)
	if err != nil {
		return err
	}
	defer lock.Unlock()
	if err := h.db.Check(ctx); err != nil {
		return err
	}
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
	g.Go(func() error { return h.tickLoop(ctx) })
	g.Go(func() error { return h.relay.pollLoop(ctx) })
	g.Go(func() error { return h.lan.probeLoop(ctx) })
	return g.Wait()
}

// Once does what is due now and returns: for scripts, and for hosts that are
// not always on. It receives until the relay's queue is empty.
func (h *Host) Once(ctx context.Context) (total Report, err error) {
	lock, err := hostdir.LockDaemon(h.opts.Home)
	if err != nil {
		return Report{}, err
	}
	defer lock.Unlock()
	h.relay.waitForToken.Store(true)
	idle := 0
	for range 1000 {
		r, err := h.Tick(ctx)
		if err != nil {
			return total, err
		}
		total = total.plus(r)
		if r.Relay.Received > 0 || r.More && r.madeProgress() {
			continue
		}
		// The tick may have queued mail or receipts again, and the next run may be hours away.
		due, err := h.anyDue(ctx)
		idle++
		if err != nil || !due || idle > 2 {
			return total, err
		}
	}
	return total, nil
}

// plus adds up reports; the state of the relay is the last one's.
func (r Report) plus(n Report) Report {
	relay := n.Relay
	relay.add(r.Relay)
	return Report{
		Relay:       relay,
		LAN:         r.LAN.plus(n.LAN),
		Receipts:    r.Receipts.plus(n.Receipts),
		Unconfirmed: r.Unconfirmed + n.Unconfirmed, GivenUp: r.GivenUp + n.GivenUp, Retried: r.Retried + n.Retried,
		More: n.More,
	}
}

// SwitchLANOff makes this host call nobody over the LAN: its mail goes over the
// relay. Daemon does it by itself when it is not told to listen.
func (h *Host) SwitchLANOff() { h.lan.off.Store(true) }

// tickLoop ticks every two seconds, and at once when there is something new:
// from this process, or from a command that wrote to the home. What is new soon
// after a push waits a little for more: steady mail stays under the relay's rate.
func (h *Host) tickLoop(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	checkTicker := time.NewTicker(changeCheckInterval)
	defer checkTicker.Stop()
	changes, err := h.db.DataVersion()
	if err != nil {
		return err
	}
	changed := false
	var pushed time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-h.tickRequests:
			changed = true
		case <-checkTicker.C:
			n, err := h.db.DataVersion()
			if err != nil || n == changes { // what is wrong with the database a tick will say
				continue
			}
			changes, changed = n, true
		}
		if wait := pushGap - time.Since(pushed); changed && wait > 0 {
			timer.Reset(wait)
			continue
		}
		if changed {
			h.relay.markSessionStale()
			changed = false
		}
		report, err := h.runTick(ctx, h.relay.currentSession().usesLongPoll())
		if ctx.Err() != nil {
			return nil
		}
		if r := report.Relay; r.Accepted+r.Rejected+r.Failed+r.ReceiptsSent > 0 {
			pushed = time.Now()
		}
		if err != nil {
			h.log.Error("mail processing failed; will retry", "err", err)
		}
		if err == nil && (report.More && report.madeProgress() || report.Relay.Received > 0) { // receipts are owed for what was received
			timer.Reset(0)
		} else {
			timer.Reset(tickInterval)
		}
	}
}

// madeProgress reports whether a tick has moved anything: a relay that says for ever
// that there is more is asked no more often than others.
func (r Report) madeProgress() bool {
	return r.Relay.Received+r.Relay.Receipts+r.Relay.Notices+r.Relay.Accepted+r.Relay.ReceiptsSent+
		r.LAN.Sent+r.LAN.Rejected+r.Receipts.Sent > 0
}

// lanNetwork makes an IPv4 address mean IPv4: as "tcp" 0.0.0.0 would be every
// address of both.
func lanNetwork(listen string) string {
	host, _, err := net.SplitHostPort(listen)
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.To4() != nil {
		return "tcp4"
	}
	return "tcp"
}

// DaemonRuns says whether a daemon has this home, and where the last one served
// the LAN: "" when it did not, or when none has run yet.
func (h *Host) DaemonRuns(ctx context.Context) (runs bool, addr string, err error) {
	if runs, err = hostdir.DaemonRuns(h.opts.Home); err != nil {
		return false, "", err
	}
	addr, err = h.lan.savedListenAddr(ctx)
	return runs, addr, err
}
