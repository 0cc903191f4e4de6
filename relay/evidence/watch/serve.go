package watch

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

const (
	// cacheTTL is how long the result of a readiness check or a count is reused.
	cacheTTL = time.Second
	// queryTimeout limits each such query.
	queryTimeout = 5 * time.Second
)

// cachedQuery runs a query at most once per cacheTTL, and never concurrently.
type cachedQuery[T any] struct {
	now   func() time.Time
	query func(ctx context.Context) (T, error)

	mu    sync.Mutex
	at    time.Time
	value T
	err   error
}

func (q *cachedQuery[T]) get() (T, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if age := q.now().Sub(q.at); q.at.IsZero() || age < 0 || age >= cacheTTL {
		// Do not use a request's context, because other requests share the result.
		ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
		defer cancel()
		q.value, q.err = q.query(ctx)
		q.at = q.now()
	}
	return q.value, q.err
}

// ServeHTTP serves GET and HEAD requests for /health, /ready and /metrics.
func (m *Monitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		writeStatus(w, http.StatusMethodNotAllowed, "use GET or HEAD")
		return
	}
	switch r.URL.Path {
	case "/health":
		writeStatus(w, http.StatusOK)
	case "/ready":
		if _, err := m.ready.get(); err != nil {
			writeStatus(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		if problem := m.batchProblem(); problem != "" {
			writeStatus(w, http.StatusServiceUnavailable, problem)
			return
		}
		writeStatus(w, http.StatusOK)
	case "/metrics":
		promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
			ErrorHandling: promhttp.ContinueOnError, ErrorLog: slog.NewLogLogger(m.log.Handler(), slog.LevelError),
		}).ServeHTTP(w, r)
	default:
		writeStatus(w, http.StatusNotFound, "not found: use /health, /ready or /metrics")
	}
}

// writeStatus writes a response in the format of the mail relay's health check.
func writeStatus(w http.ResponseWriter, status int, problems ...string) {
	body, err := json.Marshal(struct {
		OK       bool     `json:"ok"`
		Problems []string `json:"problems"`
	}{status == http.StatusOK, append([]string{}, problems...)})
	if err != nil { // unreachable, because the fields are plain values
		status = http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

// Serve serves l until ctx ends, and then closes it.
func (m *Monitor) Serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler: m, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		MaxHeaderBytes: 16 << 10, ErrorLog: slog.NewLogLogger(m.log.Handler(), slog.LevelDebug),
	}
	return netutil.Serve(ctx, server, l, time.Second, m.log)
}
