package host

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// everyCall lists the requests that a host makes to a relay.
var everyCall = []string{callInfo, callChallenge, callEnrol, callAd, callAdV1, callSenders, callEncKey, callPush, callPull, callAck}

var fiveMB = []byte(`{"v":2,"x":"` + strings.Repeat("x", 5<<20) + `"}`)

// Whichever request gets a malformed response, the tick ends in a known state, LAN delivery
// still runs, and no mail is lost.
func TestMalformedResponses(t *testing.T) {
	replies := map[string]func(c *proxiedCall){
		"a web page": func(c *proxiedCall) {
			c.status, c.response = 200, []byte("<!doctype html><html><body>Sign in to the hotel's network</body></html>")
			c.header.Set("Content-Type", "text/html")
		},
		"nothing":       func(c *proxiedCall) { c.status, c.response = 200, nil },
		"null":          func(c *proxiedCall) { c.status, c.response = 200, []byte("null") },
		"a list":        func(c *proxiedCall) { c.status, c.response = 200, []byte("[1,2,3]") },
		"an empty one":  func(c *proxiedCall) { c.status, c.response = 200, []byte("{}") },
		"a deep one":    func(c *proxiedCall) { c.status, c.response = 200, []byte(strings.Repeat(`{"a":`, 20_000)) },
		"204":           func(c *proxiedCall) { c.status, c.response = 204, nil },
		"a redirect":    func(c *proxiedCall) { c.status, c.response = 307, nil; c.header.Set("Location", "/elsewhere") },
		"a moved relay": func(c *proxiedCall) { c.status, c.response = 301, nil; c.header.Set("Location", "http://127.0.0.1:1/") },
		"400":           func(c *proxiedCall) { c.status, c.response = 400, []byte(`{"error":"no"}`) },
		"401":           func(c *proxiedCall) { c.status, c.response = 401, []byte(`{"error":"bad relay hop"}`) },
		"403":           func(c *proxiedCall) { c.status, c.response = 403, []byte(`{"error":"no","code":"REVOKED"}`) },
		"404":           func(c *proxiedCall) { c.status, c.response = 404, []byte(`{"error":"not found"}`) },
		"409":           func(c *proxiedCall) { c.status, c.response = 409, []byte(`{"error":"no","code":"EPOCH"}`) },
		"413":           func(c *proxiedCall) { c.status, c.response = 413, []byte(`{"error":"too large"}`) },
		"429": func(c *proxiedCall) {
			c.status, c.response = 429, []byte(`{"error":"slow down"}`)
			c.header.Set("Retry-After", "1000000000")
		},
		"500": func(c *proxiedCall) { c.status, c.response = 500, []byte("panic: \x1b[2J goroutine 1 [running]") },
		"503": func(c *proxiedCall) { c.status, c.response = 503, nil },
		"999": func(c *proxiedCall) { c.status, c.response = 999, nil },
		"5 MB": func(c *proxiedCall) {
			c.status, c.response = 200, []byte(`{"v":2,"x":"`+strings.Repeat("x", 5<<20)+`"}`)
		},
		"5 MB of refusal": func(c *proxiedCall) { c.status, c.response = 500, fiveMB },
		"no answer":       func(c *proxiedCall) { c.status = 0 },
	}
	for name, lie := range replies {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "a web page", "a redirect", "401", "409", "no answer")
			w := newWorld(t)
			relay := w.newProxy()
			alpha, beta := w.pairedHosts(false)
			near := w.host("near") // a third host, reachable on the LAN
			pair(alpha, near, true)
			var msgs, nearby []string
			for i, call := range everyCall {
				relay.setHooks(func(c *proxiedCall) bool {
					if c.call != call {
						return false
					}
					lie(c)
					return true
				}, nil)
				msgs = append(msgs, alpha.send(beta, fmt.Sprint("over the relay ", i)))
				nearby = append(nearby, alpha.send(near, fmt.Sprint("over the LAN ", i)))
				for _, h := range []*testHost{alpha, beta} {
					r := h.tick()
					wantStateIn(t, call, r.Relay.State)
					if d := r.Relay.Detail; d != display.Line(d) || len(d) > 600 {
						t.Errorf("%s: got the detail %q; want it short and printable", call, d)
					}
				}
				w.clock.Advance(61 * time.Minute)
				wantNotLost(alpha, beta, msgs...)
				testkit.Equal(t, call+": LAN mail meanwhile", near.copiesOf(nearby[i]), 1)
			}
			testkit.Equal(t, "followed a redirect", relay.count("GET /elsewhere")+relay.count("POST /elsewhere"), 0)
			relay.clearHooks()
			settle(alpha, beta, near)
			wantArriveOnce(alpha, beta, msgs...)
			testkit.Equal(t, "quarantine", beta.count("quarantine")+alpha.count("quarantine"), 0)
			relay.sawNoBody()
		})
	}
}

// countingTransport counts the bytes that are read from each response's body.
type countingTransport struct {
	mu     sync.Mutex
	bodies []*countingBody
}

func (c *countingTransport) RoundTrip(in *http.Request) (*http.Response, error) {
	res, err := http.DefaultTransport.RoundTrip(in)
	if err != nil {
		return nil, err
	}
	body := &countingBody{ReadCloser: res.Body}
	res.Body = body
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bodies = append(c.bodies, body)
	return res, nil
}

// largest returns the most bytes that were read from one body.
func (c *countingTransport) largest() (n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, body := range c.bodies {
		n = max(n, body.bytes.Load())
	}
	return n
}

type countingBody struct {
	io.ReadCloser
	bytes atomic.Int64
}

func (b *countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

// The host stops reading a 40 MB page when it reaches the size limit.
func TestHugePage(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := threeWaiting(w)
	var read countingTransport // the sender's count would include the socket buffers
	beta.opts.Transport = &read
	beta.reopen()
	w.relay.on("GET", itemsPath, func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
		for range 40 {
			if _, err := out.Write(make([]byte, 1<<20)); err != nil {
				return
			}
		}
	})
	r := beta.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayBadResponse)
	if n := read.largest(); n > 20<<20 {
		t.Errorf("%d bytes of a page were read; want it given up at the bound", n)
	}
	w.relay.intercept(nil)
	wantArriveOnce(alpha, beta, msgs...)
}

// Every request times out, whether the relay sends nothing or trickles bytes.
func TestCallsThatHang(t *testing.T) {
	for name, hang := range map[string]func(out http.ResponseWriter, in *http.Request){
		"silence": func(_ http.ResponseWriter, in *http.Request) { <-in.Context().Done() },
		"a head and silence": func(out http.ResponseWriter, in *http.Request) {
			out.WriteHeader(http.StatusOK)
			_ = http.NewResponseController(out).Flush()
			<-in.Context().Done()
		},
		"drops": func(out http.ResponseWriter, in *http.Request) {
			for in.Context().Err() == nil {
				if _, err := out.Write([]byte(" ")); err != nil {
					return
				}
				_ = http.NewResponseController(out).Flush()
				select {
				case <-in.Context().Done():
				case <-time.After(10 * time.Millisecond):
				}
			}
		},
		"half an answer": func(out http.ResponseWriter, _ *http.Request) {
			out.Header().Set("Content-Length", "1000")
			_, _ = out.Write([]byte(`{"results":[`))
		},
	} {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "half an answer")
			w := newWorld(t)
			alpha, beta, msgs := twoOverRelay(w, "one", "two")
			for _, h := range []*testHost{alpha, beta} {
				h.opts.Transport = timeoutTransport{300 * time.Millisecond}
				h.reopen()
			}
			for _, call := range []string{callInfo, callEncKey, callPush, callPull, callAck} {
				method, path, _ := strings.Cut(call, " ")
				w.relay.on(method, path, func(out http.ResponseWriter, in *http.Request, _ http.Handler) {
					_, _ = io.Copy(io.Discard, in.Body) // the server detects a disconnect only after reading the body
					hang(out, in)
				})
				for _, h := range []*testHost{alpha, beta} {
					wantStateIn(t, call, h.tick().Relay.State, hostdb.RelayOK, hostdb.RelayDown, hostdb.RelayBadResponse)
				}
				w.clock.Advance(time.Minute)
				wantNotLost(alpha, beta, msgs...)
			}
			w.relay.intercept(nil)
			for _, h := range []*testHost{alpha, beta} {
				h.opts.Transport = nil
				h.reopen()
			}
			wantArriveOnce(alpha, beta, msgs...)
		})
	}
}

// A slow relay delays LAN delivery only for a limited time. Mail that was not pushed stays due.
func TestSlowRelay(t *testing.T) {
	w := newWorld(t)
	alpha, near := w.host("alpha"), w.host("near")
	pair(alpha, near, true)
	var far []*testHost
	var msgs []string
	for i := range 8 {
		h := w.host(fmt.Sprintf("far%02d", i))
		pair(alpha, h, false)
		h.tick()
		far = append(far, h)
	}
	alpha.tick()
	for _, h := range far {
		msgs = append(msgs, alpha.send(h, "far"))
	}
	alpha.lanFailedTwice()
	local := alpha.send(near, "near")
	relay := w.newProxy()
	relay.setHooks(func(c *proxiedCall) bool { w.clock.Advance(14 * time.Second); return false }, nil)
	before := relay.count("")
	alpha.tick()
	if calls := relay.count("") - before; calls > 6 {
		t.Errorf("got %d slow calls in a tick; want it to leave the rest for the next one", calls)
	}
	testkit.Equal(t, "near", near.copiesOf(local), 1)
	for i, h := range far {
		wantNotLost(alpha, h, msgs[i])
	}
	relay.clearHooks()
	settle(append(far, alpha, near)...)
	for i, h := range far {
		testkit.Equal(t, h.Name(), h.copiesOf(msgs[i]), 1)
	}
}
