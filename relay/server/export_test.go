package server

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"
)

// Routes lists every endpoint as "METHOD /path".
func Routes() []string { return slices.Sorted(maps.Keys(routes)) }

// ServeLimited is Serve with a limit of connections, as the daemon runs it.
func (s *Server) ServeLimited(ctx context.Context, l net.Listener, connections int) error {
	f := NewFront(FrontOptions{Trust: s.trust, Log: s.log, Times: s.times})
	f.LimitConnections(connections)
	f.Open(s)
	return f.Serve(ctx, l)
}

// CanUpload reports whether a body of size bytes would get its memory at once.
func (s *Server) CanUpload(size int64) bool {
	claim := s.currentBudget().bodies.Claim()
	defer claim.Release()
	return claim.Grow(context.Background(), 1, size, 0)
}

// StringField decodes a string field of a request body.
var StringField = stringField

// Streamed polls in tests have a keep-alive every second.
func init() { minKeepAlive = time.Second }
