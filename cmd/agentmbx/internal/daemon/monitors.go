package daemon

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// monitors describes where a relay reports. A reload replaces it as a whole.
type monitors struct {
	channels     []string       // names
	alerts       alert.Settings // muted in a rehearsal
	heartbeatURL string
	marks        []string // see service.Process.Monitors
	rehearsal    bool     // they may be production's, so the relay does not use them
}

// applyMonitors puts the alert settings and the heartbeat URL of s to use, unless the relay is a rehearsal.
func (lr *liveRelay) applyMonitors(ctx context.Context, s config.Settings, alerts alert.Settings) {
	m := &monitors{heartbeatURL: s.HeartbeatURL}
	for _, ch := range alerts.Channels {
		m.channels, m.marks = append(m.channels, ch.Name()), append(m.marks, ch.Mark())
	}
	if s.HeartbeatURL != "" { // like a channel's mark, this is too short to reveal the URL
		m.marks = append(m.marks, fmt.Sprintf("%.2x", sha256.Sum256([]byte(s.HeartbeatURL))))
	}
	m.rehearsal = s.IsRehearsal() && !lr.isStagingCopy(ctx, s, m.marks)
	if m.rehearsal {
		alerts = muteAlerts(alerts)
		lr.log.Warn("MBX_BACKUP_READ_ONLY is set and the monitors may be production's, so this relay sends no alerts and no heartbeat; if it is a staging copy with its own, set MBX_RELAY_STAGING=true")
	}
	m.alerts = alerts
	lr.dispatcher.SetSettings(alerts)
	lr.monitors.Store(m)
}

func (lr *liveRelay) isStagingCopy(ctx context.Context, s config.Settings, marks []string) bool {
	bucket := s.Catalog().Offsite(lr.info.Key)
	if bucket == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*recordTimeout)
	defer cancel()
	staging, err := lr.admin.IsStagingCopy(ctx, bucket, marks)
	if err != nil {
		lr.log.Warn("cannot compare this relay's monitors with production's; a reload tries again", "err", err)
	}
	return staging
}

// muteAlerts keeps the channels for the operator's tests, but sets a rule that matches no alert.
func muteAlerts(alerts alert.Settings) alert.Settings {
	alerts.Rules = []alert.Rule{{Kinds: []string{alert.KindTest}}}
	return alerts
}
