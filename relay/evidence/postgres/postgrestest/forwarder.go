package postgrestest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Forwarder passes loopback TCP connections to a server, like the network in front of it.
type Forwarder struct {
	listener   net.Listener
	delay      atomic.Int64
	roundTrips atomic.Int64
	received   atomic.Int64
	sent       atomic.Int64
	ownIDs     atomic.Bool
	cutAfter   atomic.Pointer[string]
	silenceAt  atomic.Pointer[silencePoint]
	silences   atomic.Int64 // calls of Silence
	begun      atomic.Int64 // connections whose first packet has arrived

	mu     sync.Mutex
	socket string
	open   context.Context // ends the current connections
	cut    context.CancelFunc
}

// Forward starts a forwarder to the server for the rest of the test.
func (s *Server) Forward(t testing.TB) *Forwarder {
	t.Helper()
	return forwardTo(t, s.Socket())
}

// Forward starts a forwarder to the pooler for the rest of the test.
func (p *Pooler) Forward(t testing.TB) *Forwarder {
	t.Helper()
	return forwardTo(t, p.process.socketPath(p.server.port))
}

func forwardTo(t testing.TB, socket string) *Forwarder {
	t.Helper()
	f, err := NewForwarder(socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return f
}

// Socket returns the path of the server's Unix socket.
func (s *Server) Socket() string { return s.process.socketPath(s.port) }

func (p *process) socketPath(port int) string {
	return filepath.Join(p.dir, fmt.Sprint(".s.PGSQL.", port))
}

// NewForwarder starts a forwarder to a [Server.Socket].
func NewForwarder(socket string) (*Forwarder, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	f := &Forwarder{listener: l, socket: socket}
	f.open, f.cut = context.WithCancel(context.Background())
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go f.forwardConn(client)
		}
	}()
	return f, nil
}

// Close stops listening and closes every connection.
func (f *Forwarder) Close() {
	f.listener.Close()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut()
}

// Address returns the host and port that the forwarder listens on.
func (f *Forwarder) Address() string { return f.listener.Addr().String() }

// Via changes a DSN of the server to connect through the forwarder.
func (f *Forwarder) Via(dsn string) string { return At(f.Address(), dsn) }

// At changes a DSN of a [Server] to connect to a TCP address without TLS.
func At(address, dsn string) string {
	u, err := url.Parse(dsn)
	if err != nil {
		panic("postgrestest: the DSN is not a URL")
	}
	query := u.Query()
	query.Del("host")
	query.Del("port")
	query.Set("sslmode", "disable")
	u.Host, u.RawQuery = address, query.Encode()
	return u.String()
}

// Switch closes every connection and sends new ones to another server, as a failover does.
func (f *Forwarder) Switch(to *Server) {
	f.mu.Lock()
	f.socket = to.Socket()
	f.mu.Unlock()
	f.Cut()
}

// Cut closes every connection. New connections work.
func (f *Forwarder) Cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut()
	f.open, f.cut = context.WithCancel(context.Background())
}

// LoseResponse applies once, to the next request that contains text, such as "COMMIT". The
// server runs the request, and the client's connection closes in place of the response.
// A prepared statement's text is sent only once, but its name is sent each time.
func (f *Forwarder) LoseResponse(text string) { f.cutAfter.Store(&text) }

// Silence drops all further data of the open connections, and notifies neither end, as a firewall
// does that has forgotten them. New connections work.
func (f *Forwarder) Silence() { f.silences.Add(1) }

// SilenceAt is like Silence, but only for the connection of the next request that contains text.
// The server receives all but the last lost bytes of that request.
func (f *Forwarder) SilenceAt(text string, lost int) { f.silenceAt.Store(&silencePoint{text, lost}) }

type silencePoint struct {
	text string
	lost int
}

// SetDelay holds back what clients send from now on, which adds d to each round trip. A
// very long delay imitates a network that drops packets, until [Forwarder.Cut].
func (f *Forwarder) SetDelay(d time.Duration) { f.delay.Store(int64(d)) }

// Begun returns how many connections have sent their first packet, even if that is still held back.
func (f *Forwarder) Begun() int64 { return f.begun.Load() }

// RoundTrips returns how many requests clients have begun, in total. A request lasts until
// the server is ready for the next, however many packets it takes.
func (f *Forwarder) RoundTrips() int64 { return f.roundTrips.Load() }

// Received returns how many bytes servers have sent, in total.
func (f *Forwarder) Received() int64 { return f.received.Load() }

// Sent returns how many bytes clients have sent, in total.
func (f *Forwarder) Sent() int64 { return f.sent.Load() }

// ChangeProcessIDs makes new connections announce another process ID than the server's, as
// Neon's proxy does.
func (f *Forwarder) ChangeProcessIDs() { f.ownIDs.Store(true) }

func (f *Forwarder) forwardConn(client net.Conn) {
	defer client.Close()
	f.mu.Lock()
	ctx, cancel := context.WithCancel(f.open)
	socket := f.socket
	f.mu.Unlock()
	defer cancel()
	server, err := net.Dial("unix", socket)
	if err != nil {
		return
	}
	defer server.Close()

	type request struct {
		data []byte
		due  time.Time
	}
	var (
		requests = make(chan request, 1024)
		lose     atomic.Bool
		progress = exchange{forwarder: f}
		silenced atomic.Bool
		silences = f.silences.Load()
	)
	isSilent := func() bool { return silenced.Load() || f.silences.Load() != silences }
	end := func() { // one end of a silent connection does not learn that the other has closed
		if !isSilent() {
			cancel()
		}
	}
	go func() {
		defer close(requests)
		countBegun := sync.OnceFunc(func() { f.begun.Add(1) })
		_, _ = io.Copy(writer(func(b []byte) error {
			select {
			case requests <- request{bytes.Clone(b), time.Now().Add(time.Duration(f.delay.Load()))}:
				countBegun()
			case <-ctx.Done():
			}
			return ctx.Err()
		}), client)
	}()
	go func() {
		defer end()
		for r := range requests {
			sleepUntil(ctx, r.due)
			if text := f.cutAfter.Load(); text != nil && bytes.Contains(r.data, []byte(*text)) && f.cutAfter.CompareAndSwap(text, nil) {
				lose.Store(true)
			}
			if ctx.Err() != nil {
				return
			}
			if isSilent() {
				continue
			}
			if at := f.silenceAt.Load(); at != nil && bytes.Contains(r.data, []byte(at.text)) && f.silenceAt.CompareAndSwap(at, nil) {
				silenced.Store(true)
				r.data = r.data[:max(0, len(r.data)-at.lost)]
			}
			progress.requestSent()
			f.sent.Add(int64(len(r.data)))
			if _, err := server.Write(r.data); err != nil {
				return
			}
		}
	}()
	go func() {
		defer end()
		changeID := f.ownIDs.Load()
		_, _ = io.Copy(writer(func(b []byte) error {
			if isSilent() {
				return nil
			}
			f.received.Add(int64(len(b)))
			if changeID {
				if _, key, _ := bytes.Cut(b, backendKeyData); len(key) > 0 {
					key[0], changeID = key[0]^0x40, false
				}
			}
			complete := progress.responseReceived(b)
			if !lose.Load() {
				_, err := client.Write(b)
				return err
			}
			if complete {
				return io.EOF
			}
			return nil
		}), server)
	}()
	<-ctx.Done()
}

// backendKeyData starts the message that announces the process ID.
var backendKeyData = []byte("K\x00\x00\x00\x0c")

type writer func([]byte) error

func (w writer) Write(b []byte) (int, error) { return len(b), w(b) }

// sleepUntil makes short waits in the kernel, because Go's timers round up to a millisecond.
func sleepUntil(ctx context.Context, due time.Time) {
	const precise = 2 * time.Millisecond
	if wait := time.Until(due); wait > precise {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait - precise):
		}
	}
	for wait := time.Until(due); wait > 0; wait = time.Until(due) {
		_, _ = unix.Select(0, nil, nil, nil, new(unix.NsecToTimeval(int64(wait)))) // repeated if interrupted
	}
}
