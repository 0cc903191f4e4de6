package postgrestest

import (
	"bytes"
	"sync"
)

// readyForQuery starts the last message of a response. One status byte follows.
var readyForQuery = []byte("Z\x00\x00\x00\x05")

// exchange follows the requests and responses of one connection, for its forwarder's counts.
type exchange struct {
	forwarder *Forwarder

	mu      sync.Mutex
	pending bool   // a request has no complete response yet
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
	return true
}
