package e2e

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// gate is a TCP proxy on a fixed port, which a test can close and open again.
type gate struct {
	t           *testing.T
	address     string
	connections atomic.Int64

	mu     sync.Mutex
	target string
	inUse  []io.Closer // the listener and the connections
}

func newGate(t *testing.T, target string) *gate {
	g := &gate{t: t, address: "127.0.0.1:" + quietPort(t), target: target}
	g.open()
	t.Cleanup(g.close)
	return g
}

func serveBehindGate(t *testing.T, h http.Handler) *gate {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return newGate(t, server.Listener.Addr().String())
}

func (g *gate) open() {
	var l net.Listener
	testkit.WaitUntil(g.t, "the gate's port is free", func() bool { // a child holds the last listener until its exec
		var err error
		l, err = net.Listen("tcp", g.address)
		return err == nil
	})
	g.track(l)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go g.forward(c, g.track(c))
		}
	}()
}

// track makes the gate close c, and returns the current target.
func (g *gate) track(c io.Closer) (target string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inUse = append(g.inUse, c)
	return g.target
}

func (g *gate) forward(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil { // the client sees the closed connection
		return
	}
	g.connections.Add(1)
	go func() {
		_, _ = io.Copy(server, client) // any end closes both sides
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}

// close refuses new connections, and cuts the open ones.
func (g *gate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range g.inUse {
		c.Close()
	}
	g.inUse = nil
}

func (g *gate) leadTo(target string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.target = target
}

// heartbeatService records the calls of a heartbeat URL.
type heartbeatService struct {
	mu       sync.Mutex
	response string
	calls    int
	last     time.Time     // the last call, or else the start of the test
	longest  time.Duration // between two calls
}

func (h *heartbeatService) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls++
	h.longest, h.last = max(h.longest, time.Since(h.last)), time.Now()
	_, _ = io.WriteString(w, h.response) // the relay reports a failure
}

func (h *heartbeatService) respondWith(body string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.response = body
}

func (h *heartbeatService) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.calls
}

func (h *heartbeatService) longestPause() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(h.longest, time.Since(h.last))
}
