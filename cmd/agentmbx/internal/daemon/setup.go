package daemon

import (
	"cmp"
	"net"
	"strconv"

	"github.com/agentmbx/agentmbx/admin"
)

// Setup implements [service.Process].
func (lr *liveRelay) Setup() admin.Setup {
	s, m := lr.currentSettings(), lr.monitors.Load()
	return admin.Setup{
		PublicURL: s.PublicURL, Listen: cmp.Or(lr.address, net.JoinHostPort(s.Bind, strconv.Itoa(s.Port))), TLS: s.TLSCert != "",
		Metrics: s.Metrics.OnMailPort(), MetricsToken: s.Metrics.HasToken(), AdminListen: s.Admin.Listen,
		AlertChannels: m.channels, Heartbeat: m.heartbeatURL != "", Rehearsal: m.rehearsal,
		Railway: onPlatform(), RestoresByRestart: s.DatabaseURL == "", AgeIdentity: s.AgeIdentity != "" || s.AgeIdentityFile != "",
	}
}
