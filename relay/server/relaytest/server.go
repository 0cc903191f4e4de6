package relaytest

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// AnyPort is the address of a free port on loopback.
const AnyPort = "127.0.0.1:0"

// Server is an HTTP server that runs until it is stopped or the test ends.
type Server struct {
	Addr string // host:port
	URL  string

	cancel context.CancelFunc
	wait   func()
}

// Serve serves the started relay on addr, with the server's default options.
func (r *Rig) Serve(addr string) *Server {
	r.t.Helper()
	return Serve(r.t, addr, server.New(server.Options{Relay: r.Relay.Relay}).Serve)
}

// Serve listens on addr and runs serve in the background. An error from serve
// fails the test.
func Serve(t testing.TB, addr string, serve func(context.Context, net.Listener) error) *Server {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	testkit.NoError(t, err)
	addr = l.Addr().String()
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- serve(ctx, l) }()
	s := &Server{Addr: addr, URL: "http://" + addr, cancel: cancel}
	s.wait = sync.OnceFunc(func() {
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(s.Stop)
	return s
}

// BeginStop starts the shutdown and returns at once.
func (s *Server) BeginStop() { s.cancel() }

// Stop shuts the server down and waits until it has ended.
func (s *Server) Stop() {
	s.cancel()
	s.wait()
}
