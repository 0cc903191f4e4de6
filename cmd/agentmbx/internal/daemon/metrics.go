package daemon

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// metricsHooks connects a relay to its metrics. If metrics are off, its hooks and
// the admin API's handler are nil.
type metricsHooks struct {
	metrics  *metrics.Metrics // nil if disabled
	settings config.MetricsSettings

	token *atomic.Pointer[api.TokenHash] // required on the relay's port; holds nil for none
}

func newMetricsHooks(s config.Settings, log *processLog) metricsHooks {
	h := metricsHooks{settings: s.Metrics, token: new(atomic.Pointer[api.TokenHash])}
	if h.settings.HasToken() && !h.settings.MayUseMailPort() {
		log.Warn("MBX_METRICS_TOKEN_SHA256 has no effect: metrics are not served on the relay's port; unset MBX_METRICS or the token", "MBX_METRICS", h.settings.Serve)
	}
	if h.settings.Serve != config.MetricsOff {
		h.metrics = metrics.New(metrics.Options{Version: cmdutil.Version, Hosted: s.Accounts.Hosted(), Log: log.Logger, DroppedLines: log.writer.Dropped})
	}
	h.applySettings(s)
	return h
}

// applySettings sets the reloadable settings.
func (h metricsHooks) applySettings(s config.Settings) {
	if h.metrics == nil {
		return
	}
	h.metrics.SetRetention(time.Duration(s.Limits.RetentionDays) * 24 * time.Hour)
	switch {
	case s.Metrics.HasToken():
		h.token.Store(new(s.Metrics.Token))
	case s.Metrics.Serve == config.MetricsOpen, h.settings.Serve != config.MetricsOpen:
		h.token.Store(nil)
	case h.token.Load() != nil:
		// The token was removed along with "open", which stays until a restart.
		// Refuse every scrape instead of making the metrics public.
		h.token.Store(new(api.TokenHash))
	}
}

// commitHook returns the hook for sqlite.Options.Committed.
func (h metricsHooks) commitHook() func(sqlite.Commit) {
	if h.metrics == nil {
		return nil
	}
	return func(c sqlite.Commit) {
		h.metrics.ObserveCommit(c.Calls, c.Took, c.Sync, c.Err)
		h.metrics.ObserveLock(c.Locked, c.LockedTrips)
	}
}

// responseHook returns the hook for server.Options.Answered.
func (h metricsHooks) responseHook() func(server.CompletedRequest) {
	if h.metrics == nil {
		return nil
	}
	return h.metrics.ObserveRequest
}

// observeRun counts a finished run of a job.
func (h metricsHooks) observeRun(run jobs.Run) {
	if h.metrics != nil {
		h.metrics.ObserveRun(run)
	}
}

// attachRelay makes scrapes include the running relay's state.
func (h metricsHooks) attachRelay(local *service.Local, r *relay.Control) {
	if h.metrics != nil {
		h.metrics.Attach(local, r.Counts)
	}
}

// publicHandler returns the handler of /metrics on the relay's own port.
func (h metricsHooks) publicHandler() http.Handler {
	if !h.settings.MayUseMailPort() {
		return metrics.Refuse("metrics are not served on this port, because MBX_METRICS is " + h.settings.Serve)
	}
	closed := metrics.Refuse("metrics are not served on this port: set MBX_METRICS_TOKEN_SHA256 to serve them with a token, or MBX_METRICS=open to serve them to anyone")
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		handler := closed
		if token := h.token.Load(); token != nil {
			handler = metrics.RequireToken(h.metrics, *token)
		} else if h.settings.Serve == config.MetricsOpen {
			handler = h.metrics
		}
		handler.ServeHTTP(rw, r)
	})
}

// adminHandler returns the metrics handler for the admin API, or nil. Any caller with read
// access may scrape it.
func (h metricsHooks) adminHandler() http.Handler {
	if h.metrics == nil {
		return nil
	}
	return h.metrics
}
