package daemon

import (
	"net/http"
	"sync/atomic"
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

// metricsHooks connects a relay to its metrics. If metrics are off, all of its hooks and
// handlers are nil.
type metricsHooks struct {
	metrics  *metrics.Metrics // nil if disabled
	settings config.MetricsSettings

	token *atomic.Pointer[api.TokenHash] // required on the relay's port; holds nil for none
}

func newMetricsHooks(s config.Settings, log *processLog) metricsHooks {
	w := metricsHooks{settings: s.Metrics, token: new(atomic.Pointer[api.TokenHash])}
	if w.settings.Serve != config.MetricsOpen && w.settings.Token != (api.TokenHash{}) {
		log.Warn("MBX_METRICS_TOKEN_SHA256 has no effect: metrics are not served on the relay's port; set MBX_METRICS=open, or unset the token", "MBX_METRICS", w.settings.Serve)
	}
	if w.settings.Serve != config.MetricsOff {
		w.metrics = metrics.New(metrics.Options{Version: cmdutil.Version, Hosted: s.Accounts.Hosted(), Log: log.Logger, DroppedLines: log.writer.Dropped})
	}
	w.applySettings(s)
	return w
}

// applySettings sets the reloadable settings.
func (w metricsHooks) applySettings(s config.Settings) {
	if w.metrics == nil {
		return
	}
	w.metrics.SetRetention(time.Duration(s.Limits.RetentionDays) * 24 * time.Hour)
	switch token := s.Metrics.Token; {
	case token != api.TokenHash{}:
		w.token.Store(&token)
	case s.Metrics.Serve == config.MetricsOpen:
		w.token.Store(nil)
	case w.token.Load() != nil:
		// The token was removed along with the endpoint, which stays until a restart.
		// Refuse every scrape instead of making the metrics public.
		w.token.Store(new(api.TokenHash))
	}
}

// commitHook returns the hook for sqlite.Options.Committed.
func (w metricsHooks) commitHook() func(sqlite.Commit) {
	if w.metrics == nil {
		return nil
	}
	return func(c sqlite.Commit) { w.metrics.ObserveCommit(c.Calls, c.Took, c.Sync, c.Err) }
}

// responseHook returns the hook for server.Options.Answered.
func (w metricsHooks) responseHook() func(server.CompletedRequest) {
	if w.metrics == nil {
		return nil
	}
	return w.metrics.ObserveRequest
}

// jobHook returns the hook for admin.Options.Ended.
func (w metricsHooks) jobHook() func(jobs.Run) {
	if w.metrics == nil {
		return nil
	}
	return w.metrics.ObserveRun
}

// attachRelay makes scrapes include the running relay's state.
func (w metricsHooks) attachRelay(local *admin.Local, r *relay.Relay) {
	if w.metrics != nil {
		w.metrics.Attach(local, r.Counts)
	}
}

// publicHandler returns the metrics handler for the relay's own port, or nil.
func (w metricsHooks) publicHandler() http.Handler {
	if w.settings.Serve != config.MetricsOpen {
		return nil
	}
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var h http.Handler = w.metrics
		if token := w.token.Load(); token != nil {
			h = metrics.RequireToken(h, *token)
		}
		h.ServeHTTP(rw, r)
	})
}

// adminHandler returns the metrics handler for the admin API, or nil. Any caller with read
// access may scrape it.
func (w metricsHooks) adminHandler() http.Handler {
	if w.metrics == nil {
		return nil
	}
	return w.metrics
}
