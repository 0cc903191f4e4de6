package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// loadCertificate returns the certificate of the mail port, or nil for plain HTTP.
func loadCertificate(s config.Settings, log *slog.Logger) (*netutil.CertPair, error) {
	if s.TLSCert == "" && s.TLSKey == "" {
		return nil, nil
	}
	if s.TLSCert == "" || s.TLSKey == "" {
		return nil, errkind.Usage(errors.New("only one of MBX_RELAY_TLS_CERT and MBX_RELAY_TLS_KEY is set: set both or neither"))
	}
	cert, err := netutil.LoadCertPair(s.TLSCert, s.TLSKey, log, time.Now)
	if err != nil {
		return nil, errkind.Usage(fmt.Errorf("MBX_RELAY_TLS_CERT and MBX_RELAY_TLS_KEY: %w", err))
	}
	return cert, nil
}

// serveFront serves the mail port until ctx ends.
func (s *starter) serveFront(ctx context.Context, l net.Listener) error {
	l = s.spare.watchMail(l)
	if s.cert != nil {
		l = tls.NewListener(l, s.cert.Config())
	}
	return s.front.Serve(ctx, l)
}
