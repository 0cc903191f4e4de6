package server

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures a [Server].
type Options struct {
	Relay *relay.Relay
	Trust TrustMode // where the client address is read from
	Log   *slog.Logger
	// Problems, if not nil, returns further problems for /readyz to list. Any client can read them.
	Problems func(ctx context.Context) []string
	// Metrics serves GET /metrics. If it is nil, the path is treated as unknown.
	Metrics http.Handler
	// Answered, if not nil, is called after each response. It must not block.
	Answered func(CompletedRequest)
	Now      func() time.Time // times requests for the log and Answered; nil means time.Now
	Times    Timeouts         // zero fields use their defaults
	// PathPrefix is the escaped path of the relay's public URL, such as "/mbx".
	// Every route is served both with and without it.
	PathPrefix string
	// PublicURL, if set, is the URL that the relay signs for a host that has missed a move.
	PublicURL string
}

// Timeouts holds the server's timeouts. Each field's comment ends with its default. They use
// the system clock, never Options.Now. Every 8 KiB transferred adds a second to a grace
// period.
type Timeouts struct {
	Header time.Duration // for a client to send the request header; 10 s
	Body   time.Duration // grace period and longest pause while sending a body; 30 s
	Idle   time.Duration // between requests; 5 s, or 75 s when a proxy is trusted
	Write  time.Duration // grace period for reading a response; 30 s
	Answer time.Duration // for a client to read a whole response; 30 min
	Drain  time.Duration // for discarding the rest of a rejected body; 2 s
	Share  time.Duration // for a request to wait for memory; 3 s
	Stop   time.Duration // for requests to finish at shutdown; 5 s
	Ready  time.Duration // for /readyz to read a shared store; 3 s
}

const maxHeaderBytes = 16 << 10

func (t Timeouts) withDefaults(trust TrustMode) Timeouts {
	idle := 5 * time.Second
	if trust != TrustNone {
		idle = 75 * time.Second // longer than a proxy keeps an idle connection
	}
	return Timeouts{
		Header: cmp.Or(t.Header, 10*time.Second),
		Body:   cmp.Or(t.Body, 30*time.Second),
		Idle:   cmp.Or(t.Idle, idle),
		Write:  cmp.Or(t.Write, 30*time.Second),
		Answer: cmp.Or(t.Answer, 30*time.Minute),
		Drain:  cmp.Or(t.Drain, 2*time.Second),
		Share:  cmp.Or(t.Share, 3*time.Second),
		Stop:   cmp.Or(t.Stop, 5*time.Second),
		Ready:  cmp.Or(t.Ready, 3*time.Second),
	}
}

// Server serves the relay protocol over HTTP. It is safe for concurrent use.
type Server struct {
	relay      *relay.Relay
	trust      TrustMode
	prefix     string
	publicURL  string
	log        *slog.Logger
	problems   func(ctx context.Context) []string
	metrics    http.Handler
	onResponse func(CompletedRequest)
	now        func() time.Time
	times      Timeouts
	ids        requestIDs
	pages      *pageLimiter
	outages    failureLog
	failures   failureLog
	panics     failureLog
	refusals   failureLog
	admission  *admission
	checks     readyChecks

	lastBudget atomic.Pointer[memoryBudget]
	uploads    *uploadSet
}

// New returns a Server for o.Relay.
func New(o Options) *Server {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	times := o.Times.withDefaults(o.Trust)
	return &Server{
		relay: o.Relay, trust: o.Trust, log: o.Log, problems: o.Problems, metrics: o.Metrics, onResponse: o.Answered, now: o.Now, times: times,
		publicURL: o.PublicURL,
		prefix:    o.PathPrefix,
		ids:       newRequestIDs(),
		admission: newAdmission(),
		pages:     &pageLimiter{held: map[wire.PublicKey]int{}},
		uploads:   &uploadSet{interrupted: map[*call]bool{}},
	}
}

// Serve serves requests on l until ctx ends. It is like [Front.Serve] on a Front that is
// already open.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	f := NewFront(FrontOptions{Trust: s.trust, Log: s.log, Times: s.times})
	f.Open(s)
	return f.Serve(ctx, l)
}
