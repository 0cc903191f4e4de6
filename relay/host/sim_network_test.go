package host

import (
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/lan"
)

// simNetwork holds the daemons' requests and responses while they travel. The test releases one at
// a time and waits until all goroutines are blocked again. The goroutine that it has released may
// therefore use the simulation's state without a lock.
type simNetwork struct {
	t      testing.TB
	speed  simSpeed
	round  time.Duration // lets a daemon finish a long poll that began after a skip, and then act on its deadlines
	delays *rand.Rand

	mu      sync.Mutex
	packets []*simPacket
}

type simSpeed int

const (
	fastNetwork simSpeed = iota // everything arrives at once
	slowNetwork                 // requests and responses take up to a few seconds
)

// simPacket is a request or a response on its way.
type simPacket struct {
	daemon  *simDaemon
	name    string // orders the packets that are due together
	due     time.Time
	arrived chan struct{}
}

func newSimNetwork(t testing.TB, seed uint64, round time.Duration) *simNetwork {
	return &simNetwork{t: t, round: round, delays: rand.New(rand.NewPCG(0, seed))}
}

// hold blocks until the test releases the packet. One with a zero time goes before all others.
func (n *simNetwork) hold(d *simDaemon, in *http.Request, due time.Time) {
	p := &simPacket{d, d.Name() + in.Method + in.URL.Host + in.URL.Path, due, make(chan struct{})}
	n.mu.Lock()
	n.packets = append(n.packets, p)
	n.mu.Unlock()
	<-p.arrived
}

// delayOf returns the time for one direction of a request. Uploads are the most likely to be slow.
func (n *simNetwork) delayOf(in *http.Request) time.Duration {
	oneIn := 8
	if in.Method == http.MethodPost {
		oneIn = 2
	}
	if n.speed == fastNetwork || n.delays.IntN(oneIn) > 0 {
		return 0
	}
	return time.Duration(n.delays.IntN(40)) * simInstant
}

func (n *simNetwork) deliverDue() {
	n.deliver(func(p *simPacket) bool { return n.speed == fastNetwork || !p.due.After(time.Now()) })
}

// deliver releases the packets that match, including those that are sent meanwhile.
func (n *simNetwork) deliver(matches func(*simPacket) bool) {
	const busyLoop = 5000
	released := map[string]int{}
	for range busyLoop {
		synctest.Wait()
		p := n.takeFirst(matches)
		if p == nil {
			return
		}
		released[p.name]++
		close(p.arrived)
	}
	synctest.Wait()
	n.t.Fatalf("a daemon keeps sending requests without a pause: %v", released)
}

func (n *simNetwork) takeFirst(matches func(*simPacket) bool) *simPacket {
	n.mu.Lock()
	defer n.mu.Unlock()
	slices.SortStableFunc(n.packets, func(a, b *simPacket) int { return cmp.Or(a.due.Compare(b.due), cmp.Compare(a.name, b.name)) })
	i := slices.IndexFunc(n.packets, matches)
	if i < 0 {
		return nil
	}
	p := n.packets[i]
	n.packets = slices.Delete(n.packets, i, i+1)
	return p
}

// simLink connects a daemon to the relay or to the LAN.
type simLink struct {
	daemon *simDaemon
	call   func(in *http.Request, travel func()) (*http.Response, error)
}

func (l simLink) RoundTrip(in *http.Request) (*http.Response, error) {
	n := l.daemon.machine.s.network
	n.hold(l.daemon, in, time.Time{})
	if err := in.Context().Err(); err != nil {
		return nil, err
	}
	defer l.daemon.checkOneJobPerRow(in)()
	response, err := l.call(in, func() {
		n.hold(l.daemon, in, time.Time{}) // a long poll ends at any time
		if delay := n.delayOf(in); delay > 0 {
			n.hold(l.daemon, in, time.Now().Add(delay))
		}
	})
	if err != nil {
		return nil, cmp.Or(in.Context().Err(), err)
	}
	return response, nil
}

// simBody is the body of a streamed poll. Each part of it travels, and may be lost.
type simBody struct {
	io.ReadCloser
	size    int
	arrives func(size int) bool // of the body so far
}

func (b *simBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.size += n; !b.arrives(b.size) {
		return 0, errors.New("connection reset")
	}
	return n, err
}

// callPeer is callRelay for the LAN.
func (h *simHost) callPeer(in *http.Request, travel func()) (*http.Response, error) {
	s, out := h.s, httptest.NewRecorder()
	peer := s.hosts[slices.IndexFunc(s.hosts, func(other *simHost) bool { return other.addr == in.URL.Host })]
	isCut := func() bool { return !peer.lanUp.Load() || peer.daemon == nil || in.Context().Err() != nil }
	if isCut() {
		travel()
		return nil, errors.New("no route to host")
	}
	httptrace.ContextClientTrace(in.Context()).GotConn(httptrace.GotConnInfo{})
	s.checkLANRequest(in)
	travel()
	if isCut() {
		return nil, errors.New("broken pipe")
	}
	lan.NewServer(lan.Options{Node: peer.daemon.Host, Version: "test", Now: peer.opts.Now}).ServeHTTP(out, asServed(in))
	travel()
	if isCut() {
		return nil, errors.New("connection reset")
	}
	return out.Result(), nil
}

// transportOf returns the client's private transport. An option for it would become public API.
func transportOf(c *lan.Client) *http.Transport {
	return (*http.Transport)(reflect.ValueOf(c).Elem().FieldByName("transport").UnsafePointer())
}
