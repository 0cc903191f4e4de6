package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// recheckInterval is how often a request in progress has its token checked again.
const recheckInterval = 500 * time.Millisecond

// serveWhileAllowed serves a request, and ends it as soon as check fails. It also calls check
// at the end of the body, so that a client cannot delay a change until after its revocation.
func (h *handler) serveWhileAllowed(w http.ResponseWriter, r *http.Request, check func(context.Context) error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(recheckInterval):
			}
			if err := check(ctx); err != nil && ctx.Err() == nil {
				cancel(err)
				// End a write that is blocked. This fails only if the connection is closed.
				_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(h.timeouts.refused))
			}
		}
	})
	checked := r.WithContext(ctx)
	checked.Body = checkedBody{r.Body, func() error { return check(r.Context()) }}
	h.ServeHTTP(w, checked)
}

// checkedBody is a request body that ends with the error of check, if there is one.
type checkedBody struct {
	io.ReadCloser
	check func() error
}

func (b checkedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		if err := b.check(); err != nil {
			return n, err
		}
	}
	return n, err
}
