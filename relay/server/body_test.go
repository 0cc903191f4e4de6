package server_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const cap8 = 8 << 20

// padded returns the body of an empty push, padded to n bytes.
func padded(n int) []byte {
	b := bytes.Repeat([]byte(" "), n)
	copy(b, `{"items":[]}`)
	return b
}

// unannounced removes the Content-Length from q.
func unannounced(q *http.Request) *http.Request {
	q.Body, q.ContentLength = io.NopCloser(io.MultiReader(q.Body)), -1
	return q
}

func TestBodyCaps(t *testing.T) {
	// Use the smallest allowed budget, which fits one body of the maximum size.
	r := newRig(t, noRates, limits(func(l *relay.Limits) { l.BodyBytesInFlight = cap8 }))
	alpha := r.enrol("alpha")
	for _, n := range []int{12, 4095, 4096, 4097, 64 << 10, 64<<10 + 1, 512<<10 + 1, cap8} {
		r.do(r.request(alpha, "POST", "/v2/relay/items", padded(n))).wantStatus(200).wantBody(`{"results":[]}`)
		r.do(unannounced(r.request(alpha, "POST", "/v2/relay/items", padded(n)))).wantStatus(200).wantBody(`{"results":[]}`)
	}
	long := r.request(alpha, "POST", "/v2/relay/items", nil) // rejected before the signature is checked
	long.Body, long.ContentLength = io.NopCloser(io.LimitReader(zeros{}, cap8+1)), cap8+1
	r.do(long).wantStatus(413).wantBody(`{"error":"the body is too large","code":"TOO_LARGE"}`)
	long = r.request(alpha, "POST", "/v2/relay/items", nil)
	long.Body, long.ContentLength = io.NopCloser(io.LimitReader(zeros{}, cap8+1)), -1
	r.do(long).wantStatus(413, "TOO_LARGE")
	small := func(n int) []byte {
		return []byte(`{"host":"a","x":"` + strings.Repeat("x", n-19) + `"}`)
	}
	r.do(r.request(nil, "POST", "/v1/relay/challenge", small(8<<10))).wantStatus(400, "BAD_KEY")
	r.do(unannounced(r.request(nil, "POST", "/v1/relay/challenge", small(8<<10)))).wantStatus(400, "BAD_KEY")
	r.do(r.request(nil, "POST", "/v1/relay/challenge", small(8<<10+1))).wantStatus(413, "TOO_LARGE")
	r.do(unannounced(r.request(nil, "POST", "/v1/relay/challenge", small(8<<10+1)))).wantStatus(413, "TOO_LARGE")
}

// A client that keeps sending a rejected body must receive the response and then a clean
// close of the connection.
func TestRefusedWhileStreaming(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	for name, x := range map[string]struct {
		head   string
		status int
	}{
		"over the cap": {r.rawHead(alpha, "POST", "/v2/relay/items", nil, "Content-Length: 9000000"), 413},
		"unsigned":     {r.rawHead(nil, "POST", "/v2/relay/items", nil, "Content-Length: 9000000"), 401},
		"health":       {r.rawHead(nil, "GET", "/healthz", nil, "Content-Length: 9000000"), 200},
		"info":         {r.rawHead(alpha, "GET", "/v2/relay/info", nil, "Content-Length: 9000000"), 200},
	} {
		c := r.dial()
		testkit.Must(io.WriteString(c, x.head))
		response := bufio.NewReader(c)
		res := testkit.Must(http.ReadResponse(response, nil)) // before any of the body was sent
		testkit.Equal(t, name+": status", res.StatusCode, x.status)
		testkit.Equal(t, name+": close", res.Close, true)
		testkit.Must(io.ReadAll(res.Body))
		sent, err := io.Copy(c, io.LimitReader(zeros{}, 9000000))
		if err != nil || sent != 9000000 {
			t.Errorf("%s: sent %d bytes, then %v; want all of them read", name, sent, err)
		}
		if n, err := response.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Errorf("%s: after the body: got %d, %v; want the end of the connection", name, n, err)
		}
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }

// Each case shortens only the timeout that it tests, so that a slow machine meets no other.
func TestSlowClients(t *testing.T) {
	t.Parallel()
	const short = 200 * time.Millisecond
	read := func(r *rig, sent string) (string, error) {
		c := r.dial()
		testkit.Must(io.WriteString(c, sent))
		got, err := io.ReadAll(c)
		return string(got), err
	}
	t.Run("half a header", func(t *testing.T) {
		r := newRig(t, times(server.Timeouts{Header: short, Idle: time.Hour}))
		if got, err := read(r, "GET /healthz HTTP/1.1\r\nHost: "); got != "" || !closedByServer(err) {
			t.Errorf("got %q, %v; want the connection closed", got, err)
		}
	})
	t.Run("an idle connection", func(t *testing.T) {
		r := newRig(t, times(server.Timeouts{Header: time.Hour, Idle: short}))
		if got := testkit.Must(read(r, r.rawHead(nil, "GET", "/healthz", nil))); !strings.HasSuffix(got, `{"ok":true}`) {
			t.Errorf("got %q; want a response, then EOF", got)
		}
	})
	t.Run("half a body", func(t *testing.T) {
		r := newRig(t, times(server.Timeouts{Body: short, Drain: 50 * time.Millisecond, Idle: short}))
		r.direct = true
		alpha := r.enrol("alpha")
		for name, head := range map[string]string{
			"signed":      r.rawHead(alpha, "POST", "/v2/relay/items", nil, "Content-Length: 100"),
			"chunked":     r.rawHead(alpha, "POST", "/v2/relay/items", nil, "Transfer-Encoding: chunked"),
			"unsigned":    r.rawHead(nil, "POST", "/v1/relay/challenge", nil, "Content-Length: 100"),
			"with Expect": r.rawHead(nil, "POST", "/v1/relay/challenge", nil, "Content-Length: 100", "Expect: 100-continue"),
		} {
			got := testkit.Must(read(r, head+"8\r\n{\"items\""))
			if !strings.Contains(got, "408 Request Timeout") || !strings.HasSuffix(got, `{"error":"the body took too long","code":"TIMEOUT"}`) {
				t.Errorf("%s: got %q; want 408", name, got)
			}
		}
	})
	t.Run("bad chunks", func(t *testing.T) {
		r := newRig(t, times(server.Timeouts{Drain: 50 * time.Millisecond, Idle: short}))
		r.direct = true
		got := testkit.Must(read(r, r.rawHead(r.enrol("alpha"), "POST", "/v2/relay/items", nil, "Transfer-Encoding: chunked")+"zz\r\n"))
		if !strings.Contains(got, "400 Bad Request") || !strings.HasSuffix(got, `"code":"BAD_BODY"}`) {
			t.Errorf("got %q; want 400", got)
		}
	})
}

// closedByServer reports whether a read that ended with err did so because the server closed
// the connection. A server that times out before it has read anything resets the connection.
func closedByServer(err error) bool { return err == nil || errors.Is(err, syscall.ECONNRESET) }

// The body timeout must not end a long poll after its body has been read.
func TestBodyTimeEndsWithTheBody(t *testing.T) {
	r := newRig(t, times(server.Timeouts{Body: 500 * time.Millisecond}))
	alpha := r.enrol("alpha")
	p := r.call(alpha, "GET", "/v2/relay/items?after=0&wait=1", "a body").page()
	testkit.Equal(t, "items", len(p.Items), 0)
}

func TestHugeHeader(t *testing.T) {
	r := newRig(t)
	c := r.dial()
	testkit.Must(io.WriteString(c, r.rawHead(nil, "GET", "/healthz", nil, "X: "+strings.Repeat("x", 30<<10))))
	got := string(testkit.Must(io.ReadAll(c)))
	if !strings.HasPrefix(got, "HTTP/1.1 431 ") {
		t.Errorf("got %q; want 431", got)
	}
}

func TestBodiesShareABudget(t *testing.T) {
	// With a limit of connections, the slow client would lose its memory after two seconds.
	r := newRig(t, connections(0), limits(func(l *relay.Limits) { l.BodyBytesInFlight = 100 << 10 }), times(server.Timeouts{Share: 20 * time.Millisecond}))
	alpha := r.enrol("alpha")
	body := padded(60 << 10)
	slow := r.dial()
	testkit.Must(io.WriteString(slow, r.rawHead(alpha, "POST", "/v2/relay/items", body, fmt.Sprintf("Content-Length: %d", len(body)), "Expect: 100-continue")))
	response := bufio.NewReader(slow)
	res := testkit.Must(http.ReadResponse(response, nil)) // 100 Continue shows that its memory is reserved
	testkit.Equal(t, "slow client's status", res.StatusCode, 100)

	r.call(alpha, "POST", "/v2/relay/items", body).wantStatus(503).wantBody(`{"error":"the relay is busy; try again","code":"BUSY"}`)
	r.call(alpha, "POST", "/v2/relay/items", padded(100)).wantStatus(200)
	r.call(nil, "GET", "/healthz", nil).wantStatus(200)

	testkit.Must(slow.Write(body))
	res = testkit.Must(http.ReadResponse(response, nil))
	testkit.Equal(t, "slow client's status", res.StatusCode, 200)
	testkit.Must(io.ReadAll(res.Body))
	r.call(alpha, "POST", "/v2/relay/items", body).wantStatus(200)
	slow.Close()
	for range 5 { // each aborted request must release its memory
		gone := r.dial()
		testkit.Must(io.WriteString(gone, r.rawHead(alpha, "POST", "/v2/relay/items", body, fmt.Sprintf("Content-Length: %d", len(body)))+"{"))
		gone.Close()
	}
	testkit.WaitUntil(t, "disconnected clients release their memory", func() bool {
		return r.call(alpha, "POST", "/v2/relay/items", body).status == 200
	})
}

// smallBufferListener shrinks send buffers, so that a client that does not read earns little
// time. It hides the socket's type, so that the server cannot enlarge them again.
type smallBufferListener struct{ net.Listener }

func (l smallBufferListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{c}, c.(*net.TCPConn).SetWriteBuffer(4096)
}

func TestClientThatNeverReads(t *testing.T) {
	r := newRig(t, times(server.Timeouts{Write: 500 * time.Millisecond, Share: 20 * time.Millisecond}),
		func(s *setup) {
			s.Listener = func(l net.Listener) net.Listener { return smallBufferListener{l} }
			s.Limits.BodyBytesInFlight = cap8
		})
	r.direct = true // only the stalled pulls meet the timeout
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	fill(r, alpha, beta, 5)
	for _, target := range []string{"/v2/relay/items?after=0", "/v1/relay/messages?after=0"} {
		c := r.dial()
		testkit.NoError(t, c.(*net.TCPConn).SetReadBuffer(4096))
		testkit.Must(io.WriteString(c, r.rawHead(beta, "GET", target, nil)))
		path, _, _ := strings.Cut(target, "?")
		testkit.WaitUntil(t, "the handler has ended", func() bool {
			return len(r.logs.find(map[string]string{"msg": "request", "method": "GET", "path": path, "status": "200"})) == 1
		})
		res, err := http.ReadResponse(bufio.NewReader(c), nil) // the timeout may even precede the header
		if err == nil {
			_, err = io.ReadAll(res.Body)
		}
		if err == nil {
			t.Errorf("%s: a truncated response was read without error", target)
		}
	}
	// This pull needs the whole budget, so the stalled pulls must have released theirs.
	r.call(beta, "GET", "/v2/relay/items?after=0&limit=1", nil).wantStatus(200)
}

// A host that keeps pulling without reading holds at most four pages, and other hosts can
// still pull.
func TestUnreadPullsAreBounded(t *testing.T) {
	r := newRig(t, times(server.Timeouts{Share: 20 * time.Millisecond}), noRates,
		func(s *setup) {
			s.Limits.BodyBytesInFlight = 5 * cap8
		})
	alpha, beta, gamma, delta := r.enrol("alpha"), r.enrol("beta"), r.enrol("gamma"), r.enrol("delta")
	fill(r, alpha, beta, 20)
	fill(r, alpha, gamma, 1)
	for range 40 {
		c := r.dial()
		testkit.NoError(t, c.(*net.TCPConn).SetReadBuffer(4096))
		testkit.Must(io.WriteString(c, r.rawHead(beta, "GET", fullPage, nil)))
	}
	testkit.WaitUntil(t, "all but four were refused", func() bool {
		return len(r.logs.find(map[string]string{"msg": "request", "method": "GET", "status": "503"})) == 36
	})
	r.call(beta, "GET", "/v2/relay/items?after=0", nil).wantStatus(503, "BUSY")
	for _, target := range []string{"/v2/relay/items?after=0", "/v1/relay/messages?after=0"} {
		r.call(gamma, "GET", target, nil).wantStatus(200)
		r.call(delta, "GET", target, nil).wantStatus(200)
	}
}

// fill pushes n envelopes that each have a 150 KiB message.
func fill(r *rig, from, to *wiretest.Host, n int) {
	r.t.Helper()
	for range n {
		id, w := from.Envelope(to, "hello", strings.Repeat("x", 150<<10))
		r.mustPush(from, item("envelope", id, w, to))
	}
}
