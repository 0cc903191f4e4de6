package daemon

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// watching counts what a relay does and tells it to whoever may know. Where metrics
// are off nothing is counted: all it hands out is nil.
type watching struct {
	m *metrics.Metrics // nil: off
	s config.MetricsSettings
}

func newWatching(s config.Settings, log *slog.Logger) watching {
	w := watching{s: s.Metrics}
	if w.s.Serve != config.MetricsOpen && w.s.Token != (api.TokenHash{}) {
		log.Warn("MBX_METRICS_TOKEN_SHA256 has no effect: the relay's own port serves no metrics", "MBX_METRICS", w.s.Serve)
	}
	if w.s.Serve != config.MetricsOff {
		retention := time.Duration(s.Limits.RetentionDays) * 24 * time.Hour
		w.m = metrics.New(metrics.Options{Version: cmdutil.Version, Retention: retention, Hosted: s.Accounts.Hosted(), Log: log})
	}
	return w
}

// committed is for sqlite.Options.
func (w watching) committed() func(sqlite.Commit) {
	if w.m == nil {
		return nil
	}
	return func(c sqlite.Commit) { w.m.Committed(c.Calls, c.Took, c.Sync, c.Err) }
}

// answered is for server.Options.
func (w watching) answered() func(server.Answer) {
	if w.m == nil {
		return nil
	}
	return w.m.Answered
}

// ended is for admin.Options.
func (w watching) ended() func(jobs.Run) {
	if w.m == nil {
		return nil
	}
	return w.m.Ended
}

// attach has scrapes ask a relay that serves.
func (w watching) attach(desk *admin.Local, r *relay.Relay) {
	if w.m != nil {
		w.m.Attach(desk, r.Counts)
	}
}

// onPort answers scrapes on the relay's own port; nil for none.
func (w watching) onPort() http.Handler {
	switch {
	case w.s.Serve != config.MetricsOpen:
		return nil
	case w.s.Token != api.TokenHash{}:
		return metrics.Guarded(w.m, w.s.Token)
	}
	return w.m
}

// onDesk answers scrapes on the desk, where whoever may read may scrape; nil for none.
func (w watching) onDesk() http.Handler {
	if w.m == nil {
		return nil
	}
	return w.m
}
