package admin

import "slices"

// Setup is what a relay's settings say about how it is reached and watched. It has no secrets.
type Setup struct {
	PublicURL     string   `json:"public_url,omitempty"`
	Listen        string   `json:"listen"`                 // the address of the port for hosts
	TLS           bool     `json:"tls"`                    // the relay serves TLS on that port
	Metrics       bool     `json:"metrics"`                // it also serves metrics there
	MetricsToken  bool     `json:"metrics_token"`          // those require a token
	AdminListen   string   `json:"admin_listen,omitempty"` // "" if there is only the admin socket
	AlertChannels []string `json:"alert_channels,omitempty"`
	Heartbeat     bool     `json:"heartbeat"`           // a heartbeat URL is set
	Rehearsal     bool     `json:"rehearsal,omitempty"` // see Options.Rehearsal
	// HeartbeatPaused is set while a problem stops the calls of the heartbeat URL.
	HeartbeatPaused bool `json:"heartbeat_paused,omitempty"`
	// PublicURLUnreached is why the last request to PublicURL failed, if none has ever succeeded.
	// That is not a problem by itself, because some networks cannot reach their own address.
	PublicURLUnreached string `json:"public_url_unreached,omitempty"`

	// These decide how the operator restores a backup.
	Railway           bool `json:"railway,omitempty"`             // the relay runs on Railway
	RestoresByRestart bool `json:"restores_by_restart,omitempty"` // unset for replicas and older releases
	AgeIdentity       bool `json:"age_identity,omitempty"`        // it has an identity to decrypt backups with
}

// ownSetup returns nil unless this process serves the relay.
func (l *Local) ownSetup() *Setup {
	if l.o.Setup == nil {
		return nil
	}
	setup := l.o.Setup()
	setup.HeartbeatPaused = setup.Heartbeat && l.monitor.HeartbeatPaused()
	if err := l.unreachedURL.Load(); err != nil && *err != nil {
		setup.PublicURLUnreached = (*err).Error()
	}
	return &setup
}

// findSetup returns this process's set-up or, in a command, that of the oldest live replica.
func (s *survey) findSetup() *Setup {
	own := s.l.ownSetup()
	if at := slices.IndexFunc(s.live, func(p liveReplica) bool { return p.Setup != nil }); own == nil && at >= 0 {
		return s.live[at].Setup
	}
	return own
}
