package postgrestest

import (
	"bytes"
	"sync"
)

// readyForQuery starts the last message of a response. One status byte follows.
var readyForQuery = []byte("Z\x00\x00\x00\x05")

// noTransaction is the status of a connection outside a transaction.
const noTransaction = 'I'

// exchange follows the requests and responses of one connection, for its forwarder's counts.
type exchange struct {
	forwarder *Forwarder

	mu      sync.Mutex
	pending bool // a request has no complete response yet
	busy    bool // the connection counts in Forwarder.busy
	closed  bool
	tail    []byte // the server's last bytes, because a message can span packets
}

// requestSent records a packet from the client.
func (e *exchange) requestSent() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.pending {
		e.forwarder.roundTrips.Add(1)
	}
	e.pending = true
	e.setBusy(!e.closed)
}

// responseReceived records a packet from the server, and reports whether it ends a response.
func (e *exchange) responseReceived(packet []byte) (complete bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	size := len(readyForQuery) + 1
	e.tail = append(e.tail, packet[max(0, len(packet)-size):]...)
	e.tail = e.tail[max(0, len(e.tail)-size):]
	if len(e.tail) < size || !bytes.HasPrefix(e.tail, readyForQuery) {
		return false
	}
	e.pending = false
	if e.tail[size-1] == noTransaction {
		e.setBusy(false)
	}
	return true
}

func (e *exchange) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.closed = true
	e.setBusy(false)
}

func (e *exchange) setBusy(busy bool) {
	switch {
	case busy && !e.busy:
		e.forwarder.busy.Add(1)
	case !busy && e.busy:
		e.forwarder.busy.Add(-1)
	}
	e.busy = busy
}
