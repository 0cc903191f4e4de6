package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/server/internal/connlimit"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FrontOptions configures a [Front]. Fields that are also in [Options] have the same meaning.
type FrontOptions struct {
	Trust TrustMode
	Log   *slog.Logger
	Times Timeouts

	PathPrefix string
	// Linger is how long Serve continues after its context ends, with /readyz failing, so
	// that a proxy can move to other replicas. Zero stops at once.
	Linger time.Duration
}

// Front serves the relay's port for the whole life of the process. Until [Front.Open] is
// called, it reports that the process is up and why the relay is not ready.
//
// This is needed because waiting for a store or migrating it can take longer than a hosting
// platform waits for a first response. It also lets a relay that cannot start report the
// reason instead of restarting in a loop.
type Front struct {
	log    *slog.Logger
	times  Timeouts
	prefix string
	server atomic.Pointer[Server]
	reason atomic.Pointer[string]

	connections atomic.Int64 // see LimitConnections

	linger   time.Duration
	stopping atomic.Bool // set during the linger time
}

// NewFront returns a Front that has no server yet.
func NewFront(o FrontOptions) *Front {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	f := &Front{log: o.Log, prefix: o.PathPrefix, linger: o.Linger, times: o.Times.withDefaults(o.Trust)}
	f.SetReason("the relay is starting")
	return f
}

// SetReason sets the reason why the relay is not serving. Any client can read it, so it must not
// contain a path, a command or a machine name.
func (f *Front) SetReason(reason string) { f.reason.Store(&reason) }

// LimitConnections makes Serve handle at most n connections at once, in addition to waiting
// long polls, which then need far less memory. The first call must come before Serve, and the
// listener must not offer HTTP/2.
func (f *Front) LimitConnections(n int) { f.connections.Store(int64(max(n, 1))) }

// recordShortage records a delayed connection, unless an overload explains it. More memory would not help then.
func (f *Front) recordShortage() {
	if s := f.server.Load(); s != nil && !s.admission.isLate() {
		s.relay.RecordShortage()
	}
}

// Open passes all later requests to s.
func (f *Front) Open(s *Server) { f.server.Store(s) }

// ServeHTTP passes the request to the server, or reports why the relay is not serving.
func (f *Front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch s := f.server.Load(); {
	case s == nil:
		f.serveNotReady(w, r)
	case f.stopping.Load():
		f.serveStopping(w, r)
	default:
		s.ServeHTTP(w, r)
	}
}

// serveNotReady responds while the relay is not serving. It examines only the request line
// and leaves validation to the server, because the client will retry.
func (f *Front) serveNotReady(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(f.times.Write)) // deadlines use the system clock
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
	h.Set("Connection", "close") // the relay may be ready for the next connection
	if status != http.StatusOK {
		h.Set("Retry-After", "5")
	}
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(b) // fails only if the client has gone
	}
	drainBody(rc, r.Body, f.times.Drain)
}

// Serve serves requests on l until ctx ends. It then ends the long polls, waits up to
// Timeouts.Stop for them and again for other requests, and closes the remaining connections.
// It returns nil after such a shutdown, and an error if serving stops for another reason.
// It closes l.
func (f *Front) Serve(ctx context.Context, l net.Listener) error {
	hs := &http.Server{
		Handler:           f,
		ReadHeaderTimeout: f.times.Header,
		WriteTimeout:      f.times.Write, // for net/http's own responses; handlers reset it
		IdleTimeout:       f.times.Idle,
		MaxHeaderBytes:    maxHeaderBytes,

		DisableGeneralOptionsHandler: true, // treat OPTIONS * as an unknown path
		ErrorLog:                     slog.NewLogLogger(f.log.Handler(), slog.LevelDebug),
	}
	stopped, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var served net.Listener = lingerListener{l, ctx, stopped}
	var limited *connlimit.Listener
	if f.connections.Load() > 0 {
		limited = connlimit.Listen(hs, served, func() int { return int(f.connections.Load()) }, f.recordShortage)
		served = limited
	}
	defer context.AfterFunc(ctx, func() {
		defer stop()
		f.delayStop(l)
		if s := f.server.Load(); s != nil {
			s.relay.StopPolls() // otherwise they would delay the shutdown
		}
		if limited != nil {
			limited.Drain(f.times.Stop)
		}
	})()
	return netutil.Serve(stopped, hs, served, f.times.Stop, f.log)
}
