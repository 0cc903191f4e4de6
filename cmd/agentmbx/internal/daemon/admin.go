package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// adminServer is the desk over TCP; nothing of it happens where it is off.
type adminServer struct {
	tcp      *api.Door // nil: off
	listener net.Listener
}

// newAdminServer checks the settings, and whether the address can be had, before
// anything is taken.
func newAdminServer(s config.Settings, log *slog.Logger) (*adminServer, error) {
	if names := s.Admin.UnusedVariables(); s.Admin.Listen == "" && len(names) > 0 {
		log.Warn("admin API settings have no effect until MBX_ADMIN_LISTEN is set", "settings", strings.Join(names, " "))
	}
	tcp, err := newTCPServer(s, log)
	if err != nil || tcp == nil {
		return &adminServer{}, err
	}
	d := &adminServer{tcp: tcp}
	return d, d.probeAddress(s)
}

// newTCPServer is the desk over TCP as the settings have it; nil where it is off.
func newTCPServer(s config.Settings, log *slog.Logger) (*api.Door, error) {
	a := s.Admin
	if a.Listen == "" {
		return nil, nil
	}
	tcp := &api.Door{Address: a.Listen, Token: a.Token, ReadOnlyToken: a.ReadOnlyToken, CertFile: a.TLSCert, KeyFile: a.TLSKey, Log: log}
	if err := tcp.Check(); err != nil {
		return nil, cmdutil.Usage(fmt.Errorf("MBX_ADMIN_LISTEN is %s: %w", a.Listen, err))
	}
	if adminAddressClashes(s) {
		return nil, cmdutil.Usage(fmt.Errorf("MBX_ADMIN_LISTEN is %s: the relay already uses that address for mail (--bind %s, --port %d): change one of the ports", a.Listen, s.Bind, s.Port))
	}
	return tcp, nil
}

// adminAddressClashes reports whether the desk is to listen where the relay does. A name that
// cannot be resolved is for whoever listens on it to refuse.
func adminAddressClashes(s config.Settings) bool {
	relay, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(s.Bind, strconv.Itoa(s.Port)))
	if err != nil {
		return false
	}
	adminAddr, err := net.ResolveTCPAddr("tcp", s.Admin.Listen)
	if err != nil || adminAddr.Port != relay.Port || adminAddr.Port == 0 {
		return false
	}
	covers := func(a, b net.IP) bool { // :: is every address of both kinds
		return a == nil || a.Equal(net.IPv6unspecified) || a.Equal(net.IPv4zero) && b.To4() != nil
	}
	return adminAddr.IP.Equal(relay.IP) || covers(adminAddr.IP, relay.IP) || covers(relay.IP, adminAddr.IP)
}

// probeAddress takes the address for a moment, so that one that cannot be had stops the
// start before a store is made. On a store that is there the port may be that of
// the relay whose end this one is about to wait for.
func (d *adminServer) probeAddress(s config.Settings) error {
	l, err := d.tcp.Listen()
	if err == nil {
		return l.Close()
	}
	if heldByPredecessor(s, err) {
		return nil
	}
	return cmdutil.AddressError(err, "MBX_ADMIN_LISTEN")
}

// setMetricsHandler has the desk answer scrapes with h, unless that is nil.
func (d *adminServer) setMetricsHandler(h http.Handler) {
	if d.tcp != nil {
		d.tcp.Metrics = h
	}
}

func (d *adminServer) setTokens(s config.AdminSettings) {
	if d.tcp != nil {
		d.tcp.SetTokens(s.Token, s.ReadOnlyToken)
	}
}

func (d *adminServer) listen(svc admin.Service) (err error) {
	if d.tcp == nil {
		return nil
	}
	d.tcp.Service = svc
	if d.listener, err = d.tcp.Listen(); err != nil {
		return cmdutil.AddressError(err, "MBX_ADMIN_LISTEN")
	}
	return nil
}

func (d *adminServer) serve(ctx context.Context) error {
	if d.listener == nil {
		return nil
	}
	return d.tcp.Serve(ctx, d.listener)
}

func (d *adminServer) close() error {
	if d.listener == nil {
		return nil
	}
	return d.listener.Close()
}

// addressText says where the desk is and which tokens there are; "" where it is off.
func (d *adminServer) addressText() string {
	if d.listener == nil {
		return ""
	}
	scheme, tokens := "http", "full token only"
	if d.tcp.CertFile != "" {
		scheme = "https"
	}
	if none := (api.TokenHash{}); d.tcp.Token == none {
		tokens = "read-only token only"
	} else if d.tcp.ReadOnlyToken != none {
		tokens = "full and read-only tokens"
	}
	return fmt.Sprintf("%s://%s (%s)", scheme, d.listener.Addr(), tokens)
}
