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
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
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
	a := &adminServer{tcp: tcp}
	return a, a.probeAddress(s)
}

// newTCPServer configures the admin API's TCP server. It returns nil if that is disabled.
func newTCPServer(s config.Settings, log *slog.Logger) (*api.TCPServer, error) {
	a := s.Admin
	if a.Listen == "" {
		return nil, nil
	}
	tcp := &api.TCPServer{
		Address: a.Listen, Token: a.Token, ReadOnlyToken: a.ReadOnlyToken,
		CertFile: a.TLSCert, KeyFile: a.TLSKey, TrustProxy: server.TrustMode(a.TrustProxy), Log: log,
	}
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
func (a *adminServer) probeAddress(s config.Settings) error {
	l, err := a.tcp.Listen()
	if err == nil {
		return l.Close()
	}
	if heldByPredecessor(s, err) {
		return nil
	}
	return cmdutil.AddressError(err, "MBX_ADMIN_LISTEN")
}

// keepPort makes the admin API listen on the port of an earlier listener.
func (a *adminServer) keepPort(earlier net.Addr) {
	host, _, _ := net.SplitHostPort(a.tcp.Address) // newTCPServer has checked it
	a.tcp.Address = net.JoinHostPort(host, strconv.Itoa(earlier.(*net.TCPAddr).Port))
}

// setMetricsHandler makes the admin API serve metrics with h, which may be nil.
func (a *adminServer) setMetricsHandler(h http.Handler) {
	if a.tcp != nil {
		a.tcp.Metrics = h
	}
}

func (a *adminServer) setTokens(s config.AdminSettings) {
	if a.tcp != nil {
		a.tcp.SetTokens(s.Token, s.ReadOnlyToken)
	}
}

func (a *adminServer) listen(svc admin.API, r *relay.Control) (err error) {
	if a.tcp == nil {
		return nil
	}
	a.tcp.Service, a.tcp.NamedTokens = svc, r.VerifyAdminToken
	if a.listener, err = a.tcp.Listen(); err != nil {
		return cmdutil.AddressError(err, "MBX_ADMIN_LISTEN")
	}
	return nil
}

func (a *adminServer) serve(ctx context.Context, spare *spareFiles) error {
	if a.listener == nil {
		return nil
	}
	return a.tcp.Serve(ctx, spare.watchAdmin(a.listener, "the admin API"))
}

func (a *adminServer) close() error {
	if a.listener == nil {
		return nil
	}
	return a.listener.Close()
}

// addressText describes the admin API's TCP address and tokens. It returns "" if there is
// no listener.
func (a *adminServer) addressText() string {
	if a.listener == nil {
		return ""
	}
	scheme, tokens := "http", "named tokens"
	if a.tcp.CertFile != "" {
		scheme = "https"
	}
	switch none := (api.TokenHash{}); {
	case a.tcp.Token != none && a.tcp.ReadOnlyToken != none:
		tokens = "full and read-only tokens"
	case a.tcp.Token != none:
		tokens += " and a full token"
	case a.tcp.ReadOnlyToken != none:
		tokens += " and a read-only token"
	}
	if a.tcp.TrustProxy != server.TrustNone {
		tokens += ", behind a proxy"
	}
	return fmt.Sprintf("%s://%s (%s)", scheme, a.listener.Addr(), tokens)
}
