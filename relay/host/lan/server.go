package lan

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/httpserve"
	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/ratelimit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Calls a minute.
const (
	peerRequestsPerMinute     = 600 // of one peer, counted once its signature is verified
	unsignedRequestsPerMinute = 30  // of one client address, for hello, join and rotate each
	rateKeys                  = 4096
)

// How long a client may take, by the system's clock, never by Options.Now.
const (
	headerTimeout   = 10 * time.Second
	bodyGrace       = 30 * time.Second // grace period for a body; progress extends it
	writeGrace      = 30 * time.Second // the same for a response
	responseTimeout = 10 * time.Minute // for a whole response
	idleTimeout     = 60 * time.Second
	drainTimeout    = 2 * time.Second
	shutdownGrace   = 5 * time.Second

	maxHeaderBytes = 16 << 10
)

// Server answers other hosts over HTTP. Safe for concurrent use.
//
// A signed call is refused by its name and time before its body is read, and by
// its signature after. Unknown names, bad times and bad signatures are told
// apart by nobody: all of them are 401 with one text.
type Server struct {
	node    Node
	version string
	log     *slog.Logger
	now     func() time.Time
	started time.Time

	nonces        *nonceSet
	bodies        *budget
	slowTransfers *progress.Pool
	peers         *ratelimit.Limiter
	// Each has a table of its own: who greets often can still join.
	hellos, joins, rotations *ratelimit.Limiter

	shutdownGrace time.Duration
}

// NewServer makes a server.
func NewServer(o Options) *Server {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Server{
		node: o.Node, version: o.Version, log: o.Log, now: o.Now, started: o.Now(),
		nonces:        newNonceSet(),
		bodies:        newBudget(maxBodies, maxBodiesPerAddr),
		slowTransfers: progress.NewPool(maxBodies),
		peers:         ratelimit.New(peerRequestsPerMinute, rateKeys),
		hellos:        ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		joins:         ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		rotations:     ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		shutdownGrace: shutdownGrace,
	}
}

// Handler answers requests. It does not bound headers and idle connections:
// that is Serve's.
func (s *Server) Handler() http.Handler { return http.HandlerFunc(s.serveHTTP) }

// Serve answers what comes in on l until ctx ends. Then it gives the requests
// at work five seconds to end, cuts off what is left and returns nil. It returns
// an error when serving ended by itself. It closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	hs := &http.Server{
		Handler:           s.Handler(),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       bodyGrace,
		WriteTimeout:      bodyGrace + writeGrace, // renewed for each answer; here it covers what net/http itself answers
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,

		DisableGeneralOptionsHandler: true, // OPTIONS * is a path like any other
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	return httpserve.Run(ctx, hs, l, s.shutdownGrace, s.log)
}

// handleStatus is GET /v1/status.
func (c *request) handleStatus() (any, error) {
	id := c.node.Identity()
	return Status{
		Service: service, V: 1, Host: id.Host, HostPubkey: id.HostKey,
		Version: c.version, StartedAt: wire.FormatTime(c.started),
	}, nil
}

// service is what a host of this protocol calls itself.
const service = "agentmbx"
