package describe

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Presence describes a host's presence in a table: "online", or "offline 3d04h". It is "" for a host that has none.
func (d Describer) Presence(p relay.Presence) string {
	if p.State == relay.Offline {
		return "offline " + display.ShortDuration(d.Now.Sub(p.OfflineSince))
	}
	return p.State
}

// presence says since when a host has been offline, or else returns its state.
func (d Describer) presence(p relay.Presence) string {
	if p.State == relay.Offline {
		return "offline since " + d.Time(p.OfflineSince)
	}
	return p.State
}

func presenceSeverity(h admin.Enrolment) health.Severity {
	if h.Presence.State == relay.Offline && h.Watch.AfterSeconds > 0 {
		return health.Warning
	}
	return ""
}

// Watch says how long a watched host may be offline. It is "" for any other host.
func Watch(w relay.Watch) string {
	if w == (relay.Watch{}) {
		return ""
	}
	if day := 24 * time.Hour; w.After()%day == 0 {
		return fmt.Sprintf("%dd", w.After()/day)
	}
	return display.Duration(w.After())
}

// HostCounts says how many hosts are enrolled and, if the relay reports it, how many are online and watched.
func HostCounts(st admin.Status) string {
	enrolled := fmt.Sprintf("%d enrolled", st.Totals.Enrolments)
	if st.Hosts == nil || st.Totals.Enrolments == 0 {
		return enrolled
	}
	return join(", ", enrolled, fmt.Sprintf("%d online", st.Hosts.Online), countIfAny(int64(st.Hosts.Watched), "watched"))
}

// WatchChange describes the result of setting or removing a host's mark.
func WatchChange(r admin.HostResult, w relay.Watch) string {
	host, removes := HostLabel(r.Enrolment.Host), w == (relay.Watch{})
	alert := "; an alert follows if it is offline for " + Watch(w)
	switch {
	case removes && !r.Changed:
		return host + " is not watched"
	case removes && r.DryRun:
		return "would stop watching " + host
	case removes:
		return "stopped watching " + host
	case !r.Changed:
		return host + " is already watched" + alert
	case r.DryRun:
		return "would watch " + host + alert
	}
	return "watching " + host + alert
}
