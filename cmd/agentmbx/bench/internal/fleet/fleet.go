// Package fleet imitates thousands of hosts in one process, and creates the aged store of their relay.
//
// An imitated host makes a daemon's requests with a daemon's client. It stores nothing, seals
// nothing and verifies no signature, which leaves most of the processor to the relay.
package fleet

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/driver"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// Sizes of the text in an item, in bytes.
const (
	messageBytes    = 500
	memberListBytes = 4000
)

// Fleet is the hosts of a seeded store. It is safe for concurrent use.
type Fleet struct {
	Seeded Summary

	hosts       []*host
	receipts    *os.File // see receiptsFile
	mail, lists *load.Mail
	ledger      ledger
	running     sync.WaitGroup

	relayDown atomic.Bool
	starts    atomic.Int64 // how often the relay has been stopped and started

	connected, served atomic.Int64
	requests, resent  atomic.Int64

	mu       sync.Mutex
	failures map[string]int64 // by reason
}

// Counts describes a fleet's progress.
type Counts struct {
	// Connected counts the hosts that have opened a session since the relay's last start.
	// Served counts those that have then also pushed everything that they had queued.
	Connected, Served int64

	Requests int64 // including those that failed
	Resent   int64 // receipts that the relay recognised as duplicates

	Sent        int64 // messages
	Unreceived  int64 // messages that have not arrived
	Unconfirmed int64 // messages whose sender has no receipt for their ack
	Doubled     int64 // copies that arrived again in one epoch, although no sender asked for that
}

// Open loads the hosts that [Seed] saved in dir. The caller must call Close.
func Open(dir string) (_ *Fleet, err error) {
	saved, err := readSeed(dir)
	if err != nil {
		return nil, err
	}
	f := &Fleet{Seeded: saved.Summary, hosts: make([]*host, len(saved.Hosts)), failures: map[string]int64{}}
	for i, id := range saved.Hosts {
		if f.hosts[i], err = newHost(f, id); err != nil {
			return nil, err
		}
	}
	for i, h := range f.hosts {
		for _, peer := range peersOf(i) {
			h.peers = append(h.peers, f.hosts[peer])
		}
		h.isIntroducer = i%GroupSize == 0
	}
	anyHost, err := load.NewHost("host")
	if err != nil {
		return nil, err
	}
	if f.mail, err = load.NewMail(anyHost, anyHost, messageBytes); err != nil {
		return nil, err
	}
	if f.lists, err = load.NewMail(anyHost, anyHost, memberListBytes); err != nil {
		return nil, err
	}
	f.receipts, err = os.Open(filepath.Join(dir, receiptsFile))
	return f, err
}

// Close waits for the hosts, which stop when the context of Start ends.
func (f *Fleet) Close() error {
	f.running.Wait()
	return f.receipts.Close()
}

// Start brings the hosts online at an even pace during ramp, and returns at once. They then
// behave like daemons that started at unrelated times. transport is called with each host's index.
func (f *Fleet) Start(ctx context.Context, url string, ramp time.Duration, transport func(host int) http.RoundTripper) error {
	for i, h := range f.hosts {
		if err := h.start(ctx, url, transport(i), ramp*time.Duration(i)/time.Duration(len(f.hosts))); err != nil {
			return err
		}
	}
	return nil
}

// RelayStopped makes the hosts skip their requests, which could only fail. They keep their
// retry schedule.
func (f *Fleet) RelayStopped() { f.relayDown.Store(true) }

// RelayStarted undoes RelayStopped, and counts the connected and served hosts afresh.
func (f *Fleet) RelayStarted() {
	f.starts.Add(1)
	f.connected.Store(0)
	f.served.Store(0)
	f.relayDown.Store(false)
}

// Offer sends messages between random peers at a rate per second, until ctx ends. When a
// message arrives, latency gets the time since it was due to be sent.
func (f *Fleet) Offer(ctx context.Context, rate float64, latency *load.Histogram) {
	driver.Start(ctx, driver.Plan{Senders: 1, Rate: rate}).Drive(func() {}, func(_ int, due time.Time) bool {
		from := f.hosts[rand.IntN(len(f.hosts))]
		from.send(from.peers[rand.IntN(len(from.peers))], due, latency)
		return true
	})
}

// Counts returns the present counts.
func (f *Fleet) Counts() Counts {
	c := f.ledger.counts()
	c.Connected, c.Served = f.connected.Load(), f.served.Load()
	c.Requests, c.Resent = f.requests.Load(), f.resent.Load()
	return c
}

// TakeFailures returns how many requests have failed for each reason since the last call. It
// leaves out those that failed while the relay was stopped.
func (f *Fleet) TakeFailures() map[string]int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	taken := f.failures
	f.failures = map[string]int64{}
	return taken
}

func (f *Fleet) recordFailure(reason string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures[reason]++
}

// WaitUntil returns when done reports true, or when ctx ends. It also fails if the relay has
// rejected or changed an item.
func (f *Fleet) WaitUntil(ctx context.Context, done func(Counts) bool) error {
	for {
		if err := f.ledger.firstFault(); err != nil || done(f.Counts()) {
			return err
		}
		if err := backoff.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

var errRelayStopped = errors.New("the relay is stopped")

// countingTransport counts one host's requests.
type countingTransport struct {
	fleet *Fleet
	next  http.RoundTripper
}

func (t countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	t.fleet.requests.Add(1)
	res, err := t.next.RoundTrip(r)
	errno, isErrno := errors.AsType[syscall.Errno](err)
	switch {
	case t.fleet.relayDown.Load():
	case isErrno: // without the addresses
		t.fleet.recordFailure(errno.Error())
	case err != nil && r.Context().Err() != nil:
		t.fleet.recordFailure("timeout of " + r.URL.Path)
	case err != nil:
		t.fleet.recordFailure("connection closed")
	case res.StatusCode != http.StatusOK:
		t.fleet.recordFailure(res.Status + " from " + r.URL.Path)
	}
	return res, err
}
