package tui

import (
	"time"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// refreshBytes is the traffic that a screen may cause per refresh interval. One that causes more
// is refreshed less often, in proportion. With the status, which is never delayed, that is under
// 10 KB a second at the default interval.
const refreshBytes = 14_000

// pace measures the traffic of the current screen's last load, with all of its pages and its
// preview, and delays the next refresh accordingly.
type pace struct {
	began     time.Time
	traffic   int64 // Options.Traffic when the load began
	isTimed   bool  // the timer started the load, not the operator
	measuring bool
	interval  time.Duration // from began to the next refresh; while measuring, that of the load before
}

// startMeasuring begins to count the traffic of a load.
func (m app) startMeasuring(isTimed bool) app {
	interval := m.pace.interval
	if !isTimed { // the screen may have changed
		interval = 0
	}
	m.pace = pace{began: m.now, traffic: m.options.Traffic(), isTimed: isTimed, measuring: true, interval: interval}
	return m
}

// finishMeasuring sets the time of the next refresh, unless the screen is still loading.
func (m app) finishMeasuring() app {
	t := m.tabs[m.current]
	if !m.pace.measuring || t.loading {
		return m
	}
	intervals := float64(m.options.Traffic()-m.pace.traffic) / refreshBytes
	willNotRepeat := !m.pace.isTimed && kit.RefreshesInPart(t.Screen)
	if willNotRepeat || m.isOnOverview() { // the overview shows the alarms
		intervals = 0
	}
	m.pace.measuring, m.pace.interval = false, time.Duration(intervals*float64(m.options.Refresh))
	return m
}

// isSlowed reports whether the current screen is refreshed less often than Options.Refresh.
func (m app) isSlowed() bool { return m.pace.interval > m.options.Refresh }

// isDelayed reports whether a refresh must still wait for the traffic of the last one.
func (m app) isDelayed() bool {
	return m.isSlowed() && !m.disconnected && m.now.Sub(m.pace.began) < m.pace.interval
}
