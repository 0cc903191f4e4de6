package service

import (
	"slices"

	"github.com/agentmbx/agentmbx/admin"
)

// ownSetup returns nil unless this process serves the relay.
func (l *Local) ownSetup() *admin.Setup {
	if l.o.Process == nil {
		return nil
	}
	setup := l.o.Process.Setup()
	setup.HeartbeatPaused = setup.Heartbeat && l.monitor.HeartbeatPaused()
	if err := l.unreachedURL.Load(); err != nil && *err != nil {
		setup.PublicURLUnreached = (*err).Error()
	}
	return &setup
}

// findSetup returns this process's set-up or, in a command, that of the oldest live replica.
func (s *survey) findSetup() *admin.Setup {
	own := s.l.ownSetup()
	if at := slices.IndexFunc(s.live, func(p liveReplica) bool { return p.Setup != nil }); own == nil && at >= 0 {
		return s.live[at].Setup
	}
	return own
}
