package api

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
)

// retryListener retries Accept when the process runs out of file descriptors or memory, so
// that the relay keeps running. It logs the failure at most once a minute.
type retryListener struct {
	net.Listener
	done     <-chan struct{}
	log      *slog.Logger
	logLimit *ratelimit.Limiter
}

func newRetryListener(l net.Listener, done <-chan struct{}, log *slog.Logger) *retryListener {
	return &retryListener{l, done, log, ratelimit.New(1, 1)}
}

func (l *retryListener) Accept() (net.Conn, error) {
	for failures := 0; ; failures++ {
		c, err := l.Listener.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return c, err
		}
		if l.logLimit.Allow("", time.Now()) {
			l.log.Warn("the admin API cannot accept a connection; retrying", "at", l.Addr().String(), "err", err)
		}
		select {
		case <-l.done:
			return nil, http.ErrServerClosed
		case <-time.After(backoff.Double(5*time.Millisecond, time.Second, failures)):
		}
	}
}
