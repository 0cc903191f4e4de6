package progress

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// Watchdog cancels one client request when it stops making progress.
type Watchdog struct {
	grace  time.Duration
	cancel context.CancelCauseFunc
	timer  *time.Timer

	mu             sync.Mutex // the transport reads the request body in its own goroutine
	sent, received meter
	active         *meter // the direction being timed; nil after Stop
}

// Watch returns the context for a request and its watchdog. wait is extra time
// for the server to start its response. After a timeout, context.Cause describes
// it and matches context.DeadlineExceeded. The caller must call Stop.
func Watch(ctx context.Context, grace, wait time.Duration) (context.Context, *Watchdog) {
	w := &Watchdog{grace: grace, sent: newMeter(grace+wait, 0)}
	w.active = &w.sent
	ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(grace+wait, w.cancelRequest)
	return ctx, w
}

// RoundTrip sends r, which must use the context from Watch. It wraps the request
// and response bodies to observe their progress.
func (w *Watchdog) RoundTrip(t http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.ContentLength <= maxRead {
		// net/http sends an unwrapped body in one packet with the header.
		w.addBytes(&w.sent, int(r.ContentLength))
	} else {
		r.Body = w.observeBody(&w.sent, r.Body)
		if get := r.GetBody; get != nil {
			r.GetBody = func() (io.ReadCloser, error) {
				body, err := get()
				return w.observeBody(&w.sent, body), err
			}
		}
	}
	res, err := t.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	w.AwaitBody(0)
	res.Body = w.observeBody(&w.received, res.Body)
	return res, nil
}

// AwaitBody starts to time the response's body afresh. wait is extra time for the server.
func (w *Watchdog) AwaitBody(wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.received, w.active = newMeter(w.grace+wait, w.grace+wait), &w.received
	w.timer.Reset(w.grace + wait)
}

// Stop releases the timer and cancels the context.
func (w *Watchdog) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.active = nil
	w.timer.Stop()
	w.cancel(nil)
}

func (w *Watchdog) observeBody(m *meter, body io.ReadCloser) io.ReadCloser {
	return reader{body, func(n int) { w.addBytes(m, n) }}
}

func (w *Watchdog) addBytes(m *meter, n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if m == w.active { // an upload may continue after an early response
		w.timer.Reset(m.addBytes(n))
	}
}

func (w *Watchdog) cancelRequest() {
	w.mu.Lock()
	defer w.mu.Unlock()
	what := "no response"
	switch {
	case w.active == &w.received:
		what = fmt.Sprintf("the response stalled or was too slow (%d bytes received)", w.received.bytes)
	case w.sent.bytes >= maxRead:
		what = fmt.Sprintf("the upload stalled or got no response (%d bytes sent)", w.sent.bytes)
	}
	w.cancel(timeoutError(fmt.Sprintf("timed out after %s: %s", time.Since(w.sent.start).Round(time.Second), what)))
}

type timeoutError string

func (e timeoutError) Error() string { return string(e) }
func (timeoutError) Unwrap() error   { return context.DeadlineExceeded }
