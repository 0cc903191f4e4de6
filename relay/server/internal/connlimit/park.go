package connlimit

import (
	"errors"
	"net/http"
	"os"
	"time"
)

// Request is a handler's state while its request is parked.
type Request interface {
	// Deadline returns when the wait ends at the latest.
	Deadline() time.Time
	// Notify sets the function that ends the wait early, or removes it if wake is nil.
	Notify(wake func())
	// Expire makes the request respond without waiting again.
	Expire()
	// Close is called if the request will not resume, or its client has disconnected.
	Close()
}

// maxLeanRequest is the largest request after which a TLS connection can be parked. crypto/tls
// never shrinks its input buffer, which a larger request grows to as much as 40 KiB.
const maxLeanRequest = 6 << 10

// Park takes the connection from the server while q waits. If it returns true, the handler
// must return without using w or q again. r's body must have been read.
//
// The wait also ends if the client sends more or disconnects. The server then receives a
// GET request for path, whose handler gets q from [Conn.Resume] and sends the response.
func (c *Conn) Park(w http.ResponseWriter, r *http.Request, path string, q Request) bool {
	if c != nil && !c.isLean() {
		w.Header().Set("Connection", "close") // the client's next connection can be parked
		if c.Crowded() {
			q.Expire()
		}
		return false
	}
	if c == nil || !c.listener.addParked() {
		return false
	}
	_, buffers, err := http.NewResponseController(w).Hijack()
	if err != nil { // the request can still wait in its handler
		c.listener.parked.Done()
		return false
	}
	chunked := r.ProtoAtLeast(1, 1)
	connection := "keep-alive"
	endsWithConnection := !chunked && streamOf(q) != nil
	if r.Close || endsWithConnection {
		connection = "close"
	}
	pipelined, _ := buffers.Peek(buffers.Reader.Buffered()) // reads nothing, so it cannot fail
	early := string(pipelined) + string(c.unread)
	next := &Conn{Conn: c.Conn, listener: c.listener, parked: q, closesAfterParking: connection == "close",
		unread: []byte("GET " + path + " " + r.Proto + "\r\nHost: parked\r\nConnection: " + connection + "\r\n\r\n" + early)}
	go func() {
		if early == "" {
			next.wait(chunked)
		} else {
			q.Expire() // the client's next request is waiting behind this one
		}
		if streamOf(q).HasBegun() {
			next.unmatched = headerEnd
		}
		select {
		case next.listener.resumed <- next:
		case <-next.listener.closed.Done():
			next.abandon()
		}
	}()
	return true
}

// isLean reports whether the connection holds so little memory that it need not count
// against the limit. A client that pipelines requests may not have read earlier responses.
func (c *Conn) isLean() bool { return !c.bulky.Load() && !c.hasBacklog() }

func (l *Listener) addParked() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.draining {
		l.parked.Add(1)
	}
	return !l.draining
}

// wait returns when the request must resume, and sends its keep-alives until then.
func (c *Conn) wait(chunked bool) {
	stream, deadline := streamOf(c.parked), c.parked.Deadline()
	for stream.IsDueBefore(deadline) {
		if !c.waitUntil(stream.Next) || time.Now().Before(stream.Next) {
			return
		}
		if stream.Problem() != nil {
			c.parked.Expire()
			return
		}
		if !c.sendKeepAlive(stream, chunked) {
			c.parked.Close()
			c.closeSocket()
			return
		}
	}
	c.waitUntil(deadline)
}

// waitUntil blocks in a read, so that one small goroutine notices both a disconnect and, through
// the read deadline, the end of the wait. If a deadline cannot be set, the read fails too. It reports
// whether the client has stayed silent.
func (c *Conn) waitUntil(deadline time.Time) (silent bool) {
	_ = c.SetReadDeadline(deadline)
	c.parked.Notify(func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	var b [1]byte
	n, err := c.Conn.Read(b[:])
	c.parked.Notify(nil)
	c.unread = append(c.unread, b[:n]...)
	silent = errors.Is(err, os.ErrDeadlineExceeded)
	if err != nil && !silent {
		c.parked.Close()
	}
	return silent
}

// Resume returns the parked request that the current request continues, or nil.
func (c *Conn) Resume() (q Request) {
	if c != nil && c.parked != nil {
		q, c.parked = c.parked, nil
		c.listener.parked.Done()
	}
	return q
}

// abandon closes the connection and any request that is still parked on it.
func (c *Conn) abandon() {
	c.closeSocket()
	if q := c.Resume(); q != nil {
		q.Close()
	}
}
