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

	"github.com/agentmbx/agentmbx/relay/httpserve"
)

const (
	// cacheTTL is how long an answer of the outbox or the sink serves all who ask.
	cacheTTL = time.Second
	// queryTimeout is how long they have for it.
	queryTimeout = 5 * time.Second
)

// cachedQuery asks something at most once a second, whoever wants to know, and once at a time.
type cachedQuery[T any] struct {
	now   func() time.Time
	query func(ctx context.Context) (T, error)

	mu    sync.Mutex
	at    time.Time
	value T
	err   error
}

func (a *cachedQuery[T]) get() (T, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if age := a.now().Sub(a.at); a.at.IsZero() || age < 0 || age >= cacheTTL {
		// Not of the request: who goes away is not the only one who waits.
		ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
		defer cancel()
		a.value, a.err = a.query(ctx)
		a.at = a.now()
	}
	return a.value, a.err
}

// ServeHTTP answers GET and HEAD of /health, /ready and /metrics.
func (s *Surface) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
		if _, err := s.ready.get(); err != nil {
			writeStatus(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		if problem := s.batchProblem(); problem != "" {
			writeStatus(w, http.StatusServiceUnavailable, problem)
			return
		}
		writeStatus(w, http.StatusOK)
	case "/metrics":
		promhttp.HandlerFor(s.registry, promhttp.HandlerOpts{
			ErrorHandling: promhttp.ContinueOnError, ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelError),
		}).ServeHTTP(w, r)
	default:
		writeStatus(w, http.StatusNotFound, "not found: use /health, /ready or /metrics")
	}
}

// writeStatus says how things are, as a relay's own health does.
func writeStatus(w http.ResponseWriter, status int, problems ...string) {
	body, err := json.Marshal(struct {
		OK       bool     `json:"ok"`
		Problems []string `json:"problems"`
	}{status == http.StatusOK, append([]string{}, problems...)})
	if err != nil { // not reached: they are texts
		status = http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client has gone: nobody is left to tell
}

// Serve answers what comes in on l until ctx ends, and closes it.
func (s *Surface) Serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler: s, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		MaxHeaderBytes: 16 << 10, ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	return httpserve.Run(ctx, server, l, time.Second, s.log)
}
