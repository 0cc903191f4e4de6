package fleet

import (
	"bytes"
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
)

// message is an envelope that a host has sent.
type message struct {
	id       string
	wire     []byte
	from, to *host
	due      time.Time
	latency  *load.Histogram

	isList    bool // a member list, which has no receipts and is never resent
	isRequest bool // see dueList

	// The ledger's lock guards these.
	arrived, acked bool
	epoch          string // of the last copy that arrived
	copies         int    // that arrived in that epoch
	redeliveries   int    // pushes that asked the relay for another copy
}

// ledger follows every message from its sender to its recipient and back.
type ledger struct {
	mu       sync.Mutex
	messages map[string]*message
	totals   Counts
	fault    error
}

func (l *ledger) add(m *message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.messages == nil {
		l.messages = map[string]*message{}
	}
	l.messages[m.id] = m
	if !m.isList {
		l.totals.Sent++
		l.totals.Unreceived++
		l.totals.Unconfirmed++
	}
}

func (l *ledger) recordRedelivery(m *message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m.redeliveries++
}

// hasBytes reports whether wire is the message. The bytes of a member list are not compared.
func (m *message) hasBytes(wire []byte) bool { return m.isList || bytes.Equal(m.wire, wire) }

// recordArrival returns the message that a host has pulled, and whether this is its first copy.
// It returns nil and records a fault if those bytes were not sent to that host.
func (l *ledger) recordArrival(to *host, id string, wire []byte, epoch string) (m *message, first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m = l.messages[id]
	if m == nil || m.to != to || !m.hasBytes(wire) {
		l.fault = cmp.Or(l.fault, fmt.Errorf("%s received item %s, which was not sent to it with those bytes", to.Name, id))
		return nil, false
	}
	if m.epoch != epoch {
		m.epoch, m.copies = epoch, 0
	}
	m.copies++
	if m.copies > 1+m.redeliveries {
		l.totals.Doubled++
	}
	first, m.arrived = !m.arrived, true
	if first && !m.isList {
		l.totals.Unreceived--
		m.latency.Add(time.Since(m.due))
	}
	return m, first
}

// recordAck records that the sender has the receipt for a message's ack.
func (l *ledger) recordAck(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := l.messages[id]; m != nil && !m.acked {
		m.acked = true
		l.totals.Unconfirmed--
	}
}

func (l *ledger) recordFault(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = cmp.Or(l.fault, err)
}

func (l *ledger) firstFault() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fault
}

func (l *ledger) counts() Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.totals
}
