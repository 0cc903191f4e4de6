package lan

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rate limits. A peer also has pace.PeerLimit, which counts a request after its signature is verified.
const (
	unsignedRequestsPerMinute = 30 // per client address, separately for hello, join and rotate
	rateKeys                  = 4096
)

// Timeouts for clients. They use the system clock, not Options.Now.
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

// Server serves other hosts over HTTP. It is safe for concurrent use.
//
// It checks a signed request's name and time before it reads the body, and the signature
// afterwards. All three failures produce the same 401 response, so a client cannot tell
// them apart.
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
	// These are separate, so that a client that sends many hellos can still join.
	hellos, joins, rotations *ratelimit.Limiter

	drainTimeout, shutdownGrace time.Duration
}

// NewServer returns a server for o.Node.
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
		peers:         ratelimit.New(pace.PeerLimit, rateKeys),
		hellos:        ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		joins:         ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		rotations:     ratelimit.New(unsignedRequestsPerMinute, rateKeys),
		drainTimeout:  drainTimeout,
		shutdownGrace: shutdownGrace,
	}
}

// Serve serves l until ctx ends. It then gives active requests five seconds, closes their
// connections and returns nil. It returns an error if serving stops before ctx ends. It
// always closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	hs := &http.Server{
		Handler:           s,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       bodyGrace,
		WriteTimeout:      bodyGrace + writeGrace, // for net/http's own responses; writeResponse sets a new deadline
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,

		DisableGeneralOptionsHandler: true, // treat OPTIONS * as an unknown path
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	return netutil.Serve(ctx, hs, l, s.shutdownGrace, s.log)
}

// handleStatus serves GET /v1/status.
func (r *request) handleStatus() (any, error) {
	id := r.node.Identity()
	return Status{
		Service: service, V: 1, Host: id.Host, HostPubkey: id.HostKey,
		Version: r.version, StartedAt: wire.FormatTime(r.started),
	}, nil
}

// service is the name that hosts report in their status and User-Agent.
const service = "agentmbx"
