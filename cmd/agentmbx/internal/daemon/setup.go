package daemon

import (
	"cmp"
	"net"
	"strconv"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// Setup implements [service.Process].
func (lr *liveRelay) Setup() admin.Setup {
	s, m := lr.currentSettings(), lr.monitors.Load()
	_, onRailway := config.Platform()
	return admin.Setup{
		PublicURL: s.PublicURL, Listen: cmp.Or(lr.address, net.JoinHostPort(s.Bind, strconv.Itoa(s.Port))), TLS: s.TLSCert != "",
		Metrics: s.Metrics.OnMailPort(), MetricsToken: s.Metrics.HasToken(), AdminListen: s.Admin.Listen,
		AlertChannels: m.channels, Heartbeat: m.heartbeatURL != "", Rehearsal: m.rehearsal,
		Railway: onRailway, RestoresByRestart: s.DatabaseURL == "", AgeIdentity: s.AgeIdentity != "" || s.AgeIdentityFile != "",
	}
}
