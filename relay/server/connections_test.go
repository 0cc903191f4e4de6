package server_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func connections(n int) func(*setup) { return func(s *setup) { s.Connections = n } }

// rawClient is a host with its own connection.
type rawClient struct {
	net.Conn
	host   *wiretest.Host
	reader *bufio.Reader
	closes bool // it asked the server to close the connection
}

func (r *rig) rawReply(c *rawClient) (p *reply, closed bool) {
	r.t.Helper()
	res, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		r.t.Fatalf("%s got no response: %v", c.host.Name, err)
	}
	return &reply{r.t, c.host.Name, res.StatusCode, res.Header, testkit.Must(io.ReadAll(res.Body))}, res.Close
}

// Far more hosts wait than the server has connections, so their polls must be parked. Each
// then ends in a random way, and a shutdown ends the rest.
//
//test:slow
func TestGeneratedParkedPolls(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random, secure, files := rand.New(rand.NewPCG(seed, 0)), seed%2 == 1, certtest.New(t)
			r := newRig(t, noRates, connections(4), times(server.Timeouts{Stop: testkit.Timeout}), func(s *setup) {
				longPolls(s)
				if secure {
					withTLS(files)(s)
				}
			})
			r.direct = true
			sender := r.enrol("sender")
			clients := make([]*rawClient, 40)
			for i := range clients {
				c := &rawClient{host: r.enrol(fmt.Sprint("host-", i)), Conn: r.dial()}
				if secure {
					c.Conn = tls.Client(c.Conn, &tls.Config{RootCAs: files.Pool(t), ServerName: "127.0.0.1"})
				}
				version := []string{"HTTP/1.1", "HTTP/1.1", "HTTP/1.0", "HTTP/1.1\r\nConnection: close"}[random.IntN(4)]
				testkit.Must(io.WriteString(c, strings.Replace(r.rawHead(c.host, "GET", "/v2/relay/items?wait=3600", nil), "HTTP/1.1", version, 1)))
				c.reader, c.closes, clients[i] = bufio.NewReader(c), version != "HTTP/1.1", c
			}
			for i, c := range clients[:30] {
				r.wantLongPolls(len(clients) - i)
				endParkedPoll(r, random.IntN(5), sender, c)
				c.Close()
			}
			r.serving.BeginStop()
			for _, c := range clients[30:] {
				p, _ := r.rawReply(c)
				testkit.Equal(t, "items at a shutdown", len(p.page().Items), 0)
			}
			r.wantLongPolls(0)
			testkit.WaitUntil(t, "each poll is logged once", func() bool {
				return len(r.logs.find(map[string]string{"msg": "request", "method": "GET", "path": "/v2/relay/items"})) == len(clients)
			})
		})
	}
}

func endParkedPoll(r *rig, how int, sender *wiretest.Host, c *rawClient) {
	// The next request on the connection must not inherit the poll's caller.
	next, status, items := r.rawHead(nil, "GET", "/v1/relay/messages", nil), 200, 1
	switch how {
	case 0:
		r.mustPush(sender, mail(sender, c.host))
	case 1:
		fill(r, sender, c.host, 1)
	case 2:
		testkit.Must(r.Relay.RevokeHost(r.t.Context(), c.host.Pub(), relay.Action{Actor: "test"}))
		status = 401
	case 3: // pipelining
		testkit.Must(io.WriteString(c, next[:9]))
		next, items = next[9:], 0
	case 4: // the client disconnects
		return
	}
	p, closed := r.rawReply(c)
	if p.wantStatus(status); status == 200 {
		testkit.Equal(r.t, "items", len(p.page().Items), items)
	}
	if c.closes && !closed {
		r.t.Errorf("%s asked to close its connection, which stays open", c.host.Name)
	}
	if !closed {
		testkit.Must(io.WriteString(c, next))
		p, _ = r.rawReply(c)
		p.wantStatus(401)
	}
}

// TLS keeps a large buffer after a large request, so that connection is not parked or kept.
func TestPollAfterALargeTLSRequestEndsItsConnection(t *testing.T) {
	files := certtest.New(t)
	r := newRig(t, withTLS(files))
	r.url, r.client.Transport = "https://"+r.addr, &http.Transport{TLSClientConfig: &tls.Config{RootCAs: files.Pool(t)}, MaxConnsPerHost: 1}
	alpha := r.enrol("alpha")
	pollCloses := func() bool {
		res := testkit.Must(r.client.Do(r.request(alpha, "GET", "/v2/relay/items?wait=1", nil)))
		testkit.Must(io.ReadAll(res.Body))
		return res.Close
	}
	r.call(alpha, "POST", "/v2/relay/items", padded(100)).wantStatus(200)
	testkit.Equal(t, "closed after a small push", pollCloses(), false)
	r.call(alpha, "POST", "/v2/relay/items", padded(50_000)).wantStatus(200)
	// A poll whose wait ends before the server tries to park it keeps its connection.
	testkit.WaitUntil(t, "a poll closes the connection after a large push", pollCloses)
}

func withTLS(files certtest.Files) func(*setup) {
	config := &tls.Config{Certificates: []tls.Certificate{testkit.Must(tls.LoadX509KeyPair(files.Cert, files.Key))}}
	return func(s *setup) { s.Listener = func(l net.Listener) net.Listener { return tls.NewListener(l, config) } }
}

//test:slow
func TestStalledClientsMakeWayForOthers(t *testing.T) {
	for _, stage := range []string{"silent", "header", "body", "response"} {
		t.Run(stage, func(t *testing.T) {
			r := newRig(t, connections(3), times(server.Timeouts{Header: time.Hour}))
			r.direct = true
			alpha := r.enrol("alpha")
			fill(r, alpha, alpha, 4)
			for range 3 {
				testkit.Must(io.WriteString(r.dial(), map[string]string{
					"header":   "GET /healthz HTTP/1.1\r\n",
					"body":     r.rawHead(alpha, "POST", "/v2/relay/items", nil, "Content-Length: 100") + "{",
					"response": r.rawHead(alpha, "GET", fullPage, nil),
				}[stage]))
			}
			r.direct, r.client.Timeout = false, testkit.Timeout
			r.mustPush(alpha, mail(alpha, alpha))
		})
	}
}

func TestHeaderOfManyLinesIsRefused(t *testing.T) {
	r := newRig(t, times(server.Timeouts{Header: time.Hour}))
	c := r.dial()
	testkit.Must(io.WriteString(c, "GET /healthz HTTP/1.1\r\n"+strings.Repeat("a:\r\n", 500)))
	testkit.Equal(t, "status", testkit.Must(http.ReadResponse(bufio.NewReader(c), nil)).StatusCode, 400)
	r.call(r.enrol("alpha"), "POST", "/v2/relay/items", strings.Repeat("\n", 20_000)+`{"items":[]}`).wantStatus(200)
}

// Stalled uploads and unread pages use up the budgets for large requests.
func TestSmallRequestsContinueWithoutMemory(t *testing.T) {
	r := newRig(t, noRates, times(server.Timeouts{Share: 20 * time.Millisecond}), func(s *setup) {
		s.Limits.BodyBytesInFlight = 2 << 20
	})
	sender, target := r.enrol("sender"), r.enrol("target")
	large := padded(1 << 20)
	testkit.WaitUntil(t, "a large push is refused", func() bool {
		testkit.Must(io.WriteString(r.dial(), r.rawHead(sender, "POST", "/v2/relay/items", large, "Content-Length: 1048576")+string(large[:100<<10])))
		return r.call(sender, "POST", "/v2/relay/items", large).code() == "BUSY"
	})
	l := r.Relay.Limits()
	id, w := sender.Envelope(target, "hello", strings.Repeat("x", 20<<10))
	r.mustPush(sender, item("envelope", id, w, target))
	r.mustPush(sender, mail(sender, target))

	l.BodyBytesInFlight++ // new budgets, so that the queues can be filled
	r.Relay.SetLimits(l)
	for status, i := 200, 0; status == 200; i++ {
		stalled, c := r.enrol(fmt.Sprint("stalled-", i)), r.dial()
		fill(r, sender, stalled, 1)
		testkit.Must(io.WriteString(c, r.rawHead(stalled, "GET", fullPage, nil)))
		if status = testkit.Must(http.ReadResponse(bufio.NewReader(c), nil)).StatusCode; i > 10 {
			t.Fatal("unread pages do not count against the budget")
		}
	}
	for _, more := range []bool{true, false} { // pages are shorter, but skip nothing
		page := r.call(target, "GET", fullPage, nil).page()
		testkit.Equal(t, "items", len(page.Items), 1)
		testkit.Equal(t, "more", page.More, more)
		r.call(target, "POST", "/v2/relay/ack", m{"epoch": page.Epoch, "through": page.LastSeq}).wantStatus(200)
	}
}

// Anyone who knows an enrolled key can start an upload, because its signature covers the body.
func TestStalledUploadsGiveUpTheirMemory(t *testing.T) {
	const size = 1 << 20
	for name, framing := range map[string][2]string{
		"known length": {fmt.Sprint("Content-Length: ", size), ""},
		"chunked":      {"Transfer-Encoding: chunked", fmt.Sprintf("%x\r\n", size)},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, noRates, times(server.Timeouts{Share: 100 * time.Millisecond}), limits(func(l *relay.Limits) { l.BodyBytesInFlight = 2 * size }))
			alpha, body, c := r.enrol("alpha"), padded(size), r.dial()
			testkit.Must(io.WriteString(c, r.rawHead(alpha, "POST", "/v2/relay/items", body, framing[0])+framing[1]+string(body[:size/2+1])))
			testkit.WaitUntil(t, "the upload has its memory", func() bool { return !r.server.CanUpload(size) })
			testkit.WaitUntil(t, "another push is accepted", func() bool { return r.call(alpha, "POST", "/v2/relay/items", body).status == 200 })
			p, closed := r.rawReply(&rawClient{host: alpha, reader: bufio.NewReader(c)})
			testkit.Equal(t, "the stalled upload's code", p.code(), "BUSY")
			testkit.Equal(t, "its connection is closed", closed, true)
		})
	}
}

func TestFullListenerBecomesAProblem(t *testing.T) {
	r := newRig(t, connections(1), times(server.Timeouts{Header: time.Hour}))
	for i := range 5 {
		r.Clock.Advance(30 * time.Second)
		r.dial() // it stays silent, so the next client must wait for it to be closed
		r.call(nil, "GET", "/healthz", nil).wantStatus(200)
		reported := slices.ContainsFunc(r.Relay.Findings(relay.Status{}), func(f relay.Finding) bool { return f.Kind == relay.FindingMemoryShort })
		testkit.Equal(t, fmt.Sprintf("memory-short after %d s", 30*i), reported, i == 4)
	}
}
