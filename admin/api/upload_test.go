package api

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// patternFile is a file of any size, in which a misplaced part changes the hash.
type patternFile struct{}

func (patternFile) ReadAt(p []byte, offset int64) (int, error) {
	for i := range p {
		p[i] = byte((offset + int64(i)) % 251)
	}
	return len(p), nil
}

func sendPattern(ctx context.Context, c *Client, size int64, progress func(string, int64, int64)) error {
	_, err := workflow.Upload(ctx, c, admin.UploadAction{Action: admin.Action{Actor: "operator"}, Name: "copy.db", Bytes: size}, patternFile{}, progress)
	return err
}

// partProxy passes the parts of an upload from a client to a relay.
type partProxy func(w http.ResponseWriter, r *http.Request, relay http.Handler)

func passPart(w http.ResponseWriter, r *http.Request, relay http.Handler) { relay.ServeHTTP(w, r) }

func behindProxy(s admin.API, proxy partProxy) http.Handler {
	relay := newHandler(s, slog.New(slog.DiscardHandler), defaultTimeouts)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == uploadPartPath {
			proxy(w, r, relay)
		} else {
			relay.ServeHTTP(w, r)
		}
	})
}

func loopbackClient(t *testing.T, h http.Handler) *Client {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return testkit.Must(Remote(server.URL, admin.TokenPrefix+strings.Repeat("ab", 32), nil))
}

// slowConn takes pause for each write.
type slowConn struct {
	net.Conn
	pause time.Duration
}

func (c slowConn) Write(p []byte) (int, error) {
	<-time.After(c.pause)
	return c.Conn.Write(p)
}

// pipeClient has no sockets, so that it can run on the clock of synctest.
func pipeClient(t *testing.T, h http.Handler, pause time.Duration) *Client {
	l := &pipeListener{make(chan net.Conn), make(chan struct{})}
	server := &http.Server{Handler: h, ReadTimeout: defaultTimeouts.body}
	go server.Serve(l)
	t.Cleanup(func() { testkit.NoError(t, server.Close()) })
	c := At("relay")
	c.http.Transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		l.conns <- far
		return slowConn{near, pause}, nil
	}
	return c
}

func limitParts(limit int64, status int) partProxy {
	return func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
		if r.ContentLength <= limit {
			relay.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		http.Error(w, "<html>refused</html>", status)
	}
}

func TestUploadThroughAProxy(t *testing.T) {
	const size = 1 << 20
	for _, tt := range []struct {
		name      string
		proxy     partProxy
		pause     time.Duration
		parts     int32 // 0 for any number
		wantError string
	}{
		{name: "a link that needs minutes for a part", proxy: passPart, pause: 10 * time.Second, parts: 1},
		{name: "a size limit", proxy: limitParts(size/4, http.StatusRequestEntityTooLarge), parts: 2 + 4},
		{name: "a tiny size limit", proxy: limitParts(1000, http.StatusRequestEntityTooLarge), wantError: "raise its limit"},
		{name: "a buffer with a time limit", proxy: limitParts(size/4, http.StatusGatewayTimeout), parts: 2 + 4},
		{name: "an outage", proxy: limitParts(0, http.StatusBadGateway), wantError: "repeat the command to continue"},
		{name: "cuts", parts: 16, proxy: func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
			cut := r.WithContext(r.Context())
			cut.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, size/16), iotest.ErrReader(io.ErrUnexpectedEOF)))
			relay.ServeHTTP(httptest.NewRecorder(), cut)
			panic(http.ErrAbortHandler)
		}},
		{name: "a lost response", parts: 1, proxy: func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
			relay.ServeHTTP(httptest.NewRecorder(), r)
			<-r.Context().Done()
		}},
		{name: "damage", parts: 1, wantError: "another SHA-256", proxy: func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
			body := testkit.Must(io.ReadAll(r.Body))
			body[size/2]++
			r.Body = io.NopCloser(bytes.NewReader(body))
			relay.ServeHTTP(w, r)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var parts atomic.Int32
			c := pipeClient(t, behindProxy(admintest.New(t, admintest.Options{}).Local, func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
				parts.Add(1)
				tt.proxy(w, r, relay)
			}), tt.pause)
			err := sendPattern(t.Context(), c, size, nil)
			if (err == nil) != (tt.wantError == "") || err != nil && !strings.Contains(err.Error(), tt.wantError) {
				t.Errorf("%s: got %v; want %q", tt.name, err, tt.wantError)
			}
			if tt.parts > 0 {
				testkit.Equal(t, tt.name+": requests", parts.Load(), tt.parts)
			}
		})
	}
}

func TestUploadContinuesAfterAnInterrupt(t *testing.T) {
	t.Parallel()
	const size = admin.MaxUploadPart + 1000
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var sent atomic.Int64
	c := loopbackClient(t, behindProxy(admintest.New(t, admintest.Options{}).Local, func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
		sent.Add(r.ContentLength)
		relay.ServeHTTP(w, r)
		interrupt()
	}))
	if err := sendPattern(ctx, c, size, nil); err == nil || !strings.Contains(err.Error(), "interrupted") {
		t.Fatalf("got %v; want an interruption", err)
	}
	testkit.NoError(t, sendPattern(t.Context(), c, size, nil))
	testkit.Equal(t, "bytes sent", sent.Load(), size)
}

// The heap has both the client and the relay. The test is not parallel, so nothing else uses it.
//
//test:slow
func TestUploadMemoryDoesNotGrowWithItsSize(t *testing.T) {
	c := loopbackClient(t, behindProxy(admintest.New(t, admintest.Options{}).Local, passPart))
	measure := func(size int64) (peak, allocated uint64) {
		var before, now runtime.MemStats
		runtime.ReadMemStats(&before)
		samples := 0
		testkit.NoError(t, sendPattern(t.Context(), c, size, func(string, int64, int64) {
			if samples++; samples%8 == 0 {
				runtime.GC()
				runtime.ReadMemStats(&now)
				peak = max(peak, now.HeapAlloc)
			}
		}))
		runtime.ReadMemStats(&now)
		return peak, now.TotalAlloc - before.TotalAlloc
	}
	const size = admin.MaxUploadPart
	small, _ := measure(size)
	large, allocated := measure(10 * size)
	t.Logf("peak heap: %d bytes, and %d for ten times the size, which allocated %d in all", small, large, allocated)
	if ratio := float64(large) / float64(small); ratio > 1.25 || allocated > size {
		t.Errorf("got %.2f times the heap, and %d bytes allocated; want the same heap, and less than one part", ratio, allocated)
	}
}

func TestUploadRetriesItsFirstRequest(t *testing.T) {
	badGateway := func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		http.Error(w, "<html>no server</html>", http.StatusBadGateway)
	}
	for _, tt := range []struct {
		name               string
		fault              partProxy
		failures, requests int32
		wantError          string
	}{
		{name: "a deploy", fault: badGateway, failures: 3, requests: 4},
		{name: "an outage", fault: badGateway, failures: 100, requests: 9, wantError: "repeat the command"},
		{name: "a lost response", failures: 1, requests: 2, fault: func(_ http.ResponseWriter, r *http.Request, relay http.Handler) {
			relay.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}},
		{name: "an older relay", failures: 100, requests: 1, wantError: "upgrade it", fault: func(w http.ResponseWriter, r *http.Request, relay http.Handler) {
			r.URL.Path = "/v1/unknown"
			relay.ServeHTTP(w, r)
		}},
		{name: "a refusal", failures: 100, requests: 1, wantError: "read-only", fault: func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			behindProxy(admin.ReadOnly(nil), passPart).ServeHTTP(w, r)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			local := admintest.New(t, admintest.Options{}).Local
			relay := behindProxy(local, passPart)
			var requests atomic.Int32
			err := sendPattern(t.Context(), pipeClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/uploads" && requests.Add(1) <= tt.failures {
					tt.fault(w, r, relay)
				} else {
					relay.ServeHTTP(w, r)
				}
			}), 0), 1000, nil)
			if (err == nil) != (tt.wantError == "") || err != nil && !strings.Contains(err.Error(), tt.wantError) {
				t.Errorf("%s: got %v; want %q", tt.name, err, tt.wantError)
			}
			testkit.Equal(t, tt.name+": requests", requests.Load(), tt.requests)
			if err == nil {
				testkit.Equal(t, tt.name+": log entries", len(testkit.Must(local.Log(t.Context(), admin.LogFilter{Op: "upload", Limit: 10}))), 1)
			}
		})
	}
}
