package daemon

import (
	"cmp"
	"net"
	"strconv"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/delivery"
)

// setup implements admin.Options.Setup.
func (lr *liveRelay) setup() admin.Setup {
	s := lr.currentSettings()
	return admin.Setup{
		PublicURL: s.PublicURL, Listen: cmp.Or(lr.address, net.JoinHostPort(s.Bind, strconv.Itoa(s.Port))), TLS: s.TLSCert != "",
		Metrics: s.Metrics.Serve == config.MetricsOpen, MetricsToken: s.Metrics.Token != api.TokenHash{}, AdminListen: s.Admin.Listen,
		AlertChannels: *lr.alertChannels.Load(), Heartbeat: s.HeartbeatURL != "", Rehearsal: s.IsRehearsal(),
	}
}

func channelNames(alerts delivery.Settings) *[]string {
	var names []string
	for _, ch := range alerts.Channels {
		names = append(names, ch.Name())
	}
	return &names
}
