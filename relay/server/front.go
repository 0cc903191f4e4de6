package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/httpserve"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FrontOptions are what a Front is made of: as of Options.
type FrontOptions struct {
	Trust TrustMode
	Log   *slog.Logger
	Times Times

	PathPrefix string
	// Linger is how long Serve continues after its context ends, with /readyz failing, so
	// that a proxy can move to other replicas. Zero stops at once.
	Linger time.Duration
}

// Front holds the relay's port from the start of its process to the end. Until a
// server is opened behind it, it answers for itself: the process is up, and why
// the relay is not. A store may be waited for, or migrated, for longer than a
// platform waits for a first answer; and a relay that cannot start says why to
// whoever looks, rather than ending again and again.
type Front struct {
	log    *slog.Logger
	times  Times
	prefix string
	server atomic.Pointer[Server]
	reason atomic.Pointer[string]

	linger   time.Duration
	stopping atomic.Bool // set while it lingers
}

// NewFront makes a front that is not open.
func NewFront(o FrontOptions) *Front {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	f := &Front{log: o.Log, prefix: o.PathPrefix, linger: o.Linger, times: o.Times.withDefaults(o.Trust)}
	f.Say("the relay is starting")
	return f
}

// Say sets why the relay does not serve yet, in words fit for anyone: no path, no
// command, no name of a machine.
func (f *Front) Say(reason string) { f.reason.Store(&reason) }

// Open lets s answer from now on.
func (f *Front) Open(s *Server) { f.server.Store(s) }

// ServeHTTP has the server answer, or says why there is none.
func (f *Front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch s := f.server.Load(); {
	case s == nil:
		f.serveNotReady(w, r)
	case f.stopping.Load():
		f.serveStopping(w, r)
	default:
		s.serveHTTP(w, r)
	}
}

// serveNotReady answers for a relay that does not serve yet. No request is looked at beyond
// its first line: what it carries is for a relay to judge, and its sender comes
// back with it.
func (f *Front) serveNotReady(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(f.times.Write)) // the system's time, as deadlines are
	why := *f.reason.Load()
	status, b := http.StatusServiceUnavailable, []byte(`{"error":`)
	switch r.Method + " " + requestTarget(r, f.prefix) {
	case "GET /healthz", "HEAD /healthz":
		status, b = http.StatusOK, healthBody(true, why)
	case "GET /readyz", "HEAD /readyz":
		b = healthBody(false, why)
	default:
		b = append(wire.AppendString(b, why), `,"code":"STARTING"}`...)
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("Connection", "close") // the next request may find the relay
	if status != http.StatusOK {
		h.Set("Retry-After", "5")
	}
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(b) // the client has gone: nobody is left to tell
	}
	drainBody(rc, r.Body, f.times.Drain)
}

// Serve answers what comes in on l until ctx ends. Then it ends the long polls,
// gives the other requests Times.Stop to end, and cuts off what is left. It
// returns nil after such a stop, and an error when serving ended by itself.
// It closes l.
func (f *Front) Serve(ctx context.Context, l net.Listener) error {
	hs := &http.Server{
		Handler:           f,
		ReadHeaderTimeout: f.times.Header,
		WriteTimeout:      f.times.Write, // renewed for each answer; here it covers what net/http itself answers
		IdleTimeout:       f.times.Idle,
		MaxHeaderBytes:    maxHeaderBytes,

		DisableGeneralOptionsHandler: true, // OPTIONS * is a path like any other
		ErrorLog:                     slog.NewLogLogger(f.log.Handler(), slog.LevelDebug),
	}
	hs.RegisterOnShutdown(func() {
		if s := f.server.Load(); s != nil {
			s.relay.StopPolls() // each would delay the stop for its whole wait
		}
	})
	if f.linger > 0 {
		ctx, l = f.delayStop(ctx, l)
	}
	return httpserve.Run(ctx, hs, l, f.times.Stop, f.log)
}
