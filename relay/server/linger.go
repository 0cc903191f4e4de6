package server

import (
	"context"
	"net"
	"net/http"
	"time"
)

// lastRequestWait is how long the last accepted connections get to send their request.
// http.Server.Shutdown drops a request that it has not read yet, and a proxy cannot
// safely repeat a POST that it has sent.
const lastRequestWait = 100 * time.Millisecond

// delayStop gives a proxy time to move to other replicas without a failed request. For the
// linger time, /readyz fails and each response closes its connection. Then l refuses new
// connections.
func (f *Front) delayStop(l net.Listener) {
	if f.linger <= 0 || f.server.Load() == nil {
		return
	}
	f.SetReason("the replica is stopping")
	f.stopping.Store(true)
	time.Sleep(f.linger)
	_ = l.Close() // Shutdown closes it again
	time.Sleep(lastRequestWait)
}

// lingerListener hides its early Close from the http.Server until the shutdown begins.
type lingerListener struct {
	net.Listener
	stopping, stopped context.Context
}

func (l lingerListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil && l.stopping.Err() != nil {
		<-l.stopped.Done()
	}
	return c, err
}

// serveStopping handles a request during the linger time; see delayStop.
func (f *Front) serveStopping(w http.ResponseWriter, r *http.Request) {
	if requestTarget(r, f.prefix) == "/readyz" {
		f.serveNotReady(w, r)
		return
	}
	w.Header().Set("Connection", "close")
	f.server.Load().ServeHTTP(w, r)
}
