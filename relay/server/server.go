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
)

// Options are what a server is made of.
type Options struct {
	Relay *relay.Relay
	Trust TrustMode // where the client address is read from
	Log   *slog.Logger
	// Problems tells what else is wrong, for /readyz and so for anyone; may be nil.
	Problems func(ctx context.Context) []string
	// Metrics answers GET /metrics; nil makes it a path like any other.
	Metrics http.Handler
	// Answered is told of each request after its answer; may be nil. It must not
	// wait for anything.
	Answered func(Answer)
	Now      func() time.Time // measures requests for the log and for Answered; nil means time.Now
	Times    Times            // zero fields mean the protocol's
	// PathPrefix is the escaped path of the relay's public URL, such as "/mbx".
	// Every route is served both with and without it.
	PathPrefix string
}

// Times bounds how long a client may take. They are measured by the system's
// clock, never by Options.Now. Every 8 KiB transferred adds a second to a grace period.
type Times struct {
	Header time.Duration // to send a header; 10 s
	Body   time.Duration // grace period and longest pause while sending a body; 30 s
	Idle   time.Duration // between requests; 5 s, or 75 s when a proxy is trusted
	Write  time.Duration // grace period for reading a response; 30 s
	Answer time.Duration // to take all of an answer; 30 min
	Drain  time.Duration // to go on sending a body that was refused; 2 s
	Share  time.Duration // to wait for a share of the memory for bodies or pages; 3 s
	Stop   time.Duration // for requests to end when the server stops; 5 s
	Ready  time.Duration // for /readyz to read a shared store; 3 s
}

const (
	maxHeaderBytes = 16 << 10
	maxPayloads    = 64 << 20 // bytes of signed payloads at once
)

func (t Times) withDefaults(trust TrustMode) Times {
	idle := 5 * time.Second
	if trust != TrustNone {
		idle = 75 * time.Second // longer than a proxy keeps a connection it may still use
	}
	return Times{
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

// Server answers hosts over HTTP. Safe for concurrent use.
type Server struct {
	relay      *relay.Relay
	trust      TrustMode
	prefix     string
	log        *slog.Logger
	problems   func(ctx context.Context) []string
	metrics    http.Handler
	onResponse func(Answer)
	now        func() time.Time
	times      Times
	ids        requestIDs
	pages      *pageLimiter
	outages    outageLog
	checks     readyChecks

	lastBudget atomic.Pointer[memoryBudget]
	payloads   *memoryPool // of hops being verified
}

// New makes a server.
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
		prefix: o.PathPrefix,
		ids:    newRequestIDs(),
		pages:  newPageLimiter(),

		payloads: newMemoryPool(maxPayloads, times.Share),
	}
}

// Handler answers requests. It does not bound headers and idle connections:
// that is Serve's.
func (s *Server) Handler() http.Handler { return http.HandlerFunc(s.serveHTTP) }

// Serve answers what comes in on l until ctx ends: a Front that was open from the
// beginning.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	f := NewFront(FrontOptions{Trust: s.trust, Log: s.log, Times: s.times})
	f.Open(s)
	return f.Serve(ctx, l)
}
