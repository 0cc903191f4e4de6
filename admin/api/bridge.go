package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

const (
	// originHeader has a Bridge's Origin. Only the socket accepts it.
	originHeader = "Agentmbx-Origin"
	// codeNotRunning is the error code with which a Bridge reports ErrNotRunning.
	codeNotRunning = "NOT_RUNNING"
	// abandonedAfter is how long a Bridge waits for a client that is silent, and then for its reply to a ping.
	abandonedAfter = 10 * time.Minute
)

// Bridge is the server's end of a [Tunnel]. It passes each request to the admin socket on a
// connection of its own, so the tunnel outlasts restarts of the relay.
type Bridge struct {
	// StoreDir returns the folder of the store. The client gets its error.
	StoreDir func() (string, error)
	// Origin names the caller in the relay log, before the actor that the caller claims. It
	// starts with admin.SSHActor. The relay applies the rules for remote callers.
	Origin string
	// The next steps if no relay runs, or if this user may not use its socket.
	StoppedAdvice, DeniedAdvice string
}

// Serve serves one stream until it ends or ctx is done.
func (b Bridge) Serve(ctx context.Context, stream io.ReadWriteCloser) error {
	l := &streamListener{conns: make(chan net.Conn, 1), ended: make(chan struct{})}
	l.conns <- streamConn{stream}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { close(l.ended) })
	srv := &http.Server{
		Handler:   http.HandlerFunc(b.forward),
		Protocols: onlyHTTP2(),
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: abandonedAfter, PingTimeout: abandonedAfter,
			MaxReceiveBufferPerConnection: 2 << 20, MaxReceiveBufferPerStream: 2 << 20, // as much as SSH's window
		},
		MaxHeaderBytes: maxHeaderBytes,
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				cancel()
			}
		},
	}
	if err := srv.Serve(l); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

func (b Bridge) forward(w http.ResponseWriter, r *http.Request) {
	dir, err := b.StoreDir()
	if err != nil {
		writeJSON(w, http.StatusConflict, errorResponse{Error: "on the server: " + err.Error(), Code: admin.Kind(err)})
		return
	}
	var connected atomic.Bool
	proxy := httputil.ReverseProxy{
		Transport: At(dir).http.Transport, // it reuses no connection, and so repeats no request
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = "http", "relay"
			p.Out.Header.Set(originHeader, b.Origin)
		},
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), // the client reports a response that ends early
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if connected.Load() {
				panic(http.ErrAbortHandler) // the client must see that the outcome is unknown
			}
			writeJSON(w, http.StatusConflict, b.describeDialError(dir, err))
		},
	}
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	proxy.ServeHTTP(w, r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
}

func (b Bridge) describeDialError(dir string, err error) errorResponse {
	switch {
	case errors.Is(err, ErrNotRunning):
		return errorResponse{Error: fmt.Sprintf("no relay is running in %s on the server: %s", dir, b.StoppedAdvice), Code: codeNotRunning}
	case errors.Is(err, fs.ErrPermission):
		return errorResponse{Error: fmt.Sprintf("the SSH user may not use the admin socket in %s on the server: %s", dir, b.DeniedAdvice), Code: "REFUSED"}
	}
	return errorResponse{Error: "on the server: " + err.Error(), Code: admin.Kind(err)}
}

// stoppedError is a Bridge's report that no relay is running. The call was not sent.
type stoppedError struct{ text string }

func (e *stoppedError) Error() string { return e.text }
func (e *stoppedError) Unwrap() error { return ErrNotRunning }

// streamListener accepts one connection, and then waits until it has ended.
type streamListener struct {
	conns chan net.Conn
	ended chan struct{}
}

func (l *streamListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ended:
		return nil, net.ErrClosed
	}
}

func (l *streamListener) Close() error   { return nil }
func (l *streamListener) Addr() net.Addr { return &net.UnixAddr{} }
