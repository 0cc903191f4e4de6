package daemon

import (
	"log/slog"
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

// watching counts what a relay does and tells it to whoever may know. Where metrics
// are off nothing is counted: all it hands out is nil.
type watching struct {
	m *metrics.Metrics // nil: off
	s config.MetricsSettings

	token *atomic.Pointer[api.TokenHash] // required on the relay's port; holds nil for none
}

func newWatching(s config.Settings, log *slog.Logger) watching {
	w := watching{s: s.Metrics, token: new(atomic.Pointer[api.TokenHash])}
	if w.s.Serve != config.MetricsOpen && w.s.Token != (api.TokenHash{}) {
		log.Warn("MBX_METRICS_TOKEN_SHA256 has no effect: metrics are not served on the relay's port; set MBX_METRICS=open, or unset the token", "MBX_METRICS", w.s.Serve)
	}
	if w.s.Serve != config.MetricsOff {
		w.m = metrics.New(metrics.Options{Version: cmdutil.Version, Hosted: s.Accounts.Hosted(), Log: log})
	}
	w.apply(s)
	return w
}

// apply sets the reloadable settings.
func (w watching) apply(s config.Settings) {
	if w.m == nil {
		return
	}
	w.m.SetRetention(time.Duration(s.Limits.RetentionDays) * 24 * time.Hour)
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
	if w.s.Serve != config.MetricsOpen {
		return nil
	}
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var h http.Handler = w.m
		if token := w.token.Load(); token != nil {
			h = metrics.Guarded(h, *token)
		}
		h.ServeHTTP(rw, r)
	})
}

// onDesk answers scrapes on the desk, where whoever may read may scrape; nil for none.
func (w watching) onDesk() http.Handler {
	if w.m == nil {
		return nil
	}
	return w.m
}
