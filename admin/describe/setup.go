package describe

import (
	"net"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// addListeners describes how hosts reach the relay, and what else can be reached.
func (list *Facts) addListeners(s *admin.Setup) {
	if s == nil {
		list.add("set-up", "not reported by a stopped relay: see agentmbx relay config show --only-set")
		return
	}
	switch {
	case s.PublicURL == "":
		list.addAs(health.Warning, "public URL", "not set, so invites have no link; set MBX_RELAY_PUBLIC_URL")
	case s.PublicURLUnreached != "":
		list.addAs(health.Warning, "public URL", s.PublicURL+" (not reached yet: "+s.PublicURLUnreached+")")
	default:
		list.add("public URL", s.PublicURL)
	}
	host, _, _ := net.SplitHostPort(s.Listen) // "" is not a loopback address
	isLocal := net.ParseIP(host).IsLoopback() || host == "localhost"
	switch {
	case s.TLS:
		list.add("TLS", "served by the relay")
	case strings.HasPrefix(s.PublicURL, "https://"):
		list.add("TLS", "served by a proxy at the public URL")
	default:
		list.addAs(warningIf(!isLocal), "TLS", "none on the relay's port")
	}
	port, api := "mail on "+s.Listen, "no admin API"
	switch {
	case s.Metrics && s.MetricsToken:
		port += ", metrics with a token"
	case s.Metrics:
		port += ", metrics without a token"
	}
	if s.AdminListen != "" {
		api = "admin API on " + s.AdminListen
	}
	list.add("exposed", port+"; "+api)
}

// addMonitoring describes the alert channels and the heartbeat.
func (list *Facts) addMonitoring(st admin.Status) {
	var counts []string
	for _, state := range store.DeliveryStates {
		counts = append(counts, countIfAny(st.Deliveries[state], state))
	}
	s, channels, severity := st.Setup, "", health.Severity("")
	switch {
	case s == nil:
	case s.Rehearsal:
		channels, severity = "off, because this is a rehearsal", health.Warning
	case len(s.AlertChannels) == 0:
		channels, severity = "no channel, so nobody is notified; set MBX_ALERTS", health.Warning
	default:
		channels = "to " + strings.Join(s.AlertChannels, ", ")
	}
	if st.Waiting != nil {
		severity = health.Critical
	}
	list.addAs(severity, "alerts", join("; ", channels, join(", ", counts...)))
	switch {
	case s == nil:
	case s.Rehearsal:
		list.addAs(health.Warning, "heartbeat", "off, because this is a rehearsal")
	case s.Heartbeat && isHeartbeatPaused(st):
		list.addAs(health.Critical, "heartbeat", "paused because of a problem, so that the outside service alerts you")
	case slices.ContainsFunc(st.Conditions, func(c admin.Condition) bool { return c.ID == health.HeartbeatURL.ID }):
		list.addAs(health.Warning, "heartbeat", "calls to the outside service fail")
	case s.Heartbeat:
		list.add("heartbeat", "sent to an outside service")
	default:
		list.addAs(health.Warning, "heartbeat", "none, so a dead relay goes unnoticed; set MBX_HEARTBEAT_URL")
	}
}

// isHeartbeatPaused also covers a critical condition that is newer than the relay's last check.
func isHeartbeatPaused(st admin.Status) bool {
	return st.Setup.HeartbeatPaused || slices.ContainsFunc(st.Conditions, func(c admin.Condition) bool { return c.Severity == health.Critical })
}

// Move describes the announcement of a new URL. m is nil if there is none.
func Move(m *relay.Move) string {
	if m == nil {
		return "no new URL is announced"
	}
	return "announcing " + m.URL + " since " + display.Time(m.Since)
}
