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
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// adminServer serves the admin API over TCP. It does nothing if that is disabled.
type adminServer struct {
	tcp      *api.TCPServer // nil if disabled
	listener net.Listener
}

// newAdminServer checks the admin API's settings and address before the store is opened.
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

// newTCPServer configures the admin API's TCP server. It returns nil if that is disabled.
func newTCPServer(s config.Settings, log *slog.Logger) (*api.TCPServer, error) {
	a := s.Admin
	if a.Listen == "" {
		return nil, nil
	}
	tcp := &api.TCPServer{Address: a.Listen, Token: a.Token, ReadOnlyToken: a.ReadOnlyToken, CertFile: a.TLSCert, KeyFile: a.TLSKey, Log: log}
	tcp.NamedTokens = func(context.Context, string) (relay.AdminToken, error) { // until listen has the relay
		return relay.AdminToken{}, store.ErrUnavailable
	}
	if err := tcp.Check(); err != nil {
		return nil, errkind.Usage(fmt.Errorf("MBX_ADMIN_LISTEN is %s: %w", a.Listen, err))
	}
	if adminAddressClashes(s) {
		return nil, errkind.Usage(fmt.Errorf("MBX_ADMIN_LISTEN is %s: the relay already uses that address for mail (--bind %s, --port %d): change one of the ports", a.Listen, s.Bind, s.Port))
	}
	return tcp, nil
}

// adminAddressClashes reports whether the admin API and the relay would listen on the same
// address. It returns false for a name that does not resolve, which Listen rejects later.
func adminAddressClashes(s config.Settings) bool {
	mail, err := net.ResolveTCPAddr("tcp", net.JoinHostPort(s.Bind, strconv.Itoa(s.Port)))
	if err != nil {
		return false
	}
	adminAddr, err := net.ResolveTCPAddr("tcp", s.Admin.Listen)
	if err != nil || adminAddr.Port != mail.Port || adminAddr.Port == 0 {
		return false
	}
	covers := func(a, b net.IP) bool { // :: includes IPv4 as well as IPv6
		if a.Equal(net.IPv4zero) {
			return b.To4() != nil
		}
		return a == nil || a.Equal(net.IPv6unspecified)
	}
	return adminAddr.IP.Equal(mail.IP) || covers(adminAddr.IP, mail.IP) || covers(mail.IP, adminAddr.IP)
}

// probeAddress briefly binds the admin address, so that an unusable one stops the start
// before a store is created. If a store exists, a busy port is tolerated because the
// previous relay may still hold it.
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

// setMetricsHandler makes the admin API serve metrics with h, which may be nil.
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

func (d *adminServer) listen(svc admin.API, r *relay.Relay) (err error) {
	if d.tcp == nil {
		return nil
	}
	d.tcp.Service, d.tcp.NamedTokens = svc, r.VerifyAdminToken
	if d.listener, err = d.tcp.Listen(); err != nil {
		return cmdutil.AddressError(err, "MBX_ADMIN_LISTEN")
	}
	return nil
}

func (d *adminServer) serve(ctx context.Context, spare *spareFiles) error {
	if d.listener == nil {
		return nil
	}
	return d.tcp.Serve(ctx, spare.watchAdmin(d.listener, "the admin API"))
}

func (d *adminServer) close() error {
	if d.listener == nil {
		return nil
	}
	return d.listener.Close()
}

// addressText describes the admin API's TCP address and tokens. It returns "" if there is
// no listener.
func (d *adminServer) addressText() string {
	if d.listener == nil {
		return ""
	}
	scheme, tokens := "http", "named tokens"
	if d.tcp.CertFile != "" {
		scheme = "https"
	}
	switch none := (api.TokenHash{}); {
	case d.tcp.Token != none && d.tcp.ReadOnlyToken != none:
		tokens = "full and read-only tokens"
	case d.tcp.Token != none:
		tokens += " and a full token"
	case d.tcp.ReadOnlyToken != none:
		tokens += " and a read-only token"
	}
	return fmt.Sprintf("%s://%s (%s)", scheme, d.listener.Addr(), tokens)
}
