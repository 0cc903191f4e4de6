package netutil

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"
)

// Serve serves l until ctx ends, gives active requests the grace period, then closes their
// connections and returns nil. It returns an error only if serving ends before ctx.
func Serve(ctx context.Context, srv *http.Server, l net.Listener, grace time.Duration, log *slog.Logger) error {
	stopped := make(chan struct{})
	cancelStop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		bounded, cancel := context.WithTimeout(context.Background(), grace)
		defer cancel()
		err := srv.Shutdown(bounded)
		if errors.Is(err, context.DeadlineExceeded) {
			log.Warn("shutdown grace period expired; closing active requests", "after", grace)
			err = srv.Close()
		}
		if err != nil && !errors.Is(err, net.ErrClosed) {
			log.Warn("server stopped with an error", "err", err)
		}
	})
	err := srv.Serve(l)
	if ctx.Err() == nil && cancelStop() {
		return errors.Join(fmt.Errorf("the HTTP server stopped unexpectedly: %w", err), srv.Close())
	}
	<-stopped
	return nil
}

// SocketMemory is the most that the kernel buffers for one connection in one direction, once a relay
// limits its connections. A container counts that memory, and the kernel would otherwise allow several megabytes.
const SocketMemory = 128 << 10
