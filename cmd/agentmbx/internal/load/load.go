// Package load implements the load test of "agentmbx bench". It drives a relay
// through the public protocol and verifies every response.
//
// It enrols temporary hosts, of which some push sealed mail and others pull and
// acknowledge it. Each accept statement is verified with the key that the relay had
// at the start. Each received item is checked for its hash, its order and duplicates.
// Measurements and faults are returned in a [Report]; the package prints nothing.
//
// Memory use does not grow with the length of a run: items in flight are limited per
// target, and latencies are kept in fixed-size histograms.
package load

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/driver"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ConfigError reports a Config that is invalid or exceeds the relay's limits. Its text
// says what to change.
type ConfigError struct{ Text string }

func (e *ConfigError) Error() string { return e.Text }

func configErrorf(format string, args ...any) error {
	return &ConfigError{fmt.Sprintf(format, args...)}
}

// RefusedError reports a relay on another machine when Config.Remote is not set.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// NoRelayError is returned when the URL is unreachable.
type NoRelayError struct {
	URL      string
	Settings []string // the relay settings that this load requires, as VARIABLE=VALUE
}

func (e *NoRelayError) Error() string { return "no relay responds at " + e.URL }

// loadRun holds the state of one load test.
type loadRun struct {
	Config
	id        string
	guard     *loopbackGuard
	transport *http.Transport
	client    *client.Client
	enrolment enrolment

	key    wire.PublicKey // the relay's key at the start
	epoch  string
	limits client.Limits
	mail   *Mail

	senders []*sender
	targets []*target

	requestCtx     context.Context // cancelled to abandon all requests
	cancelRequests context.CancelFunc
	pollCtx        context.Context // cancelled after the last push, to end long polls
	cancelPolls    context.CancelFunc

	schedule      *driver.Run
	backlogShrank notifier // a target's backlog has shrunk

	counts     counts
	latencies  latencies
	faults     faults
	outages    outages
	rejections rejections

	interrupted bool         // the caller's context ended while senders were active
	stopReason  atomic.Value // a string: the first problem that ended the run early
}

// counts holds a run's counters, which only increase.
type counts struct {
	claimed    atomic.Int64 // items of --items that senders have claimed
	pushed     atomic.Int64 // items in pushes that have started
	accepted   atomic.Int64 // items with the status accepted
	duplicates atomic.Int64 // items with the status duplicate
	bytes      atomic.Int64 // wire bytes of accepted and duplicate items
	pulled     atomic.Int64
	acked      atomic.Int64
	requests   atomic.Int64 // pushes, pulls and acks that got a response
	retries    atomic.Int64
	unanswered atomic.Int64 // items whose push was abandoned
	missed     atomic.Int64 // items that were due at a fixed rate but never sent
	undrained  atomic.Int64 // targets whose queue was not seen to be empty
}

// latencies covers the operations that began after the warm-up.
type latencies struct {
	push, pull, delivery, endToEnd Histogram
	recent                         Histogram // pushes since the last Progress, including the warm-up
}

// Run runs a load test. It returns an error only if the load could not start: an
// *ConfigError, *RefusedError or *NoRelayError, an error from the relay, or ctx's error.
// If ctx ends after enrolment, the test stops early and Run returns its report.
func Run(ctx context.Context, c Config) (Report, error) {
	r, err := newRun(ctx, c)
	if err != nil {
		return Report{}, err
	}
	return r.runPhases(ctx)
}

// runPhases checks the relay, enrols the hosts and drives the load.
func (r *loadRun) runPhases(ctx context.Context) (Report, error) {
	defer r.transport.CloseIdleConnections()
	if err := r.checkRelay(ctx); err != nil {
		return Report{}, err
	}
	if err := r.enrolAll(ctx); err != nil {
		return Report{}, err
	}
	return r.driveLoad(ctx), nil
}

func newRun(ctx context.Context, c Config) (*loadRun, error) {
	c, err := c.validated()
	if err != nil {
		return nil, err
	}
	r := &loadRun{Config: c, id: newRunID()}
	if r.guard, err = newGuard(ctx, c); err != nil {
		return nil, err
	}
	r.transport = r.newTransport()
	if r.client, err = client.New(c.URL, client.Options{Timeout: c.Timeout, Transport: r.transport}); err != nil {
		return nil, err
	}
	return r, r.makeHosts()
}

// newTransport dials only what the guard allows, and keeps a connection for each host.
func (r *loadRun) newTransport() *http.Transport {
	t := client.NewTransport()
	if !r.guard.remote {
		t.Proxy = nil // a proxy could forward the load to another machine
	}
	t.DialContext = r.guard.dial
	t.MaxIdleConns = 0 // no overall limit
	t.MaxIdleConnsPerHost = r.Senders + r.Targets + 8
	return t
}

// checkRelay fetches the relay's identity and checks that the load fits its published limits.
func (r *loadRun) checkRelay(ctx context.Context) error {
	in, err := r.client.Info(ctx, nil)
	switch {
	case r.guard.blockedConnection():
		return r.guard.refusedError()
	case ctx.Err() != nil:
		return ctx.Err()
	case netutil.ProxyFailure(err) != nil, netutil.IsCloudflare(err):
		return err
	case errors.Is(err, client.ErrUnreachable):
		return &NoRelayError{URL: r.URL, Settings: limitSettings(r.exceededLimits(nil))}
	case err != nil:
		return fmt.Errorf("%s is not a compatible relay: %w", r.URL, err)
	}
	r.key, r.epoch, r.limits = in.RelayKey, in.Epoch, in.Limits
	unpublished, err := r.fitToLimits(in.Served)
	if err != nil {
		return err
	}
	r.Say(fmt.Sprintf("relay %s, key %s, version %s, epoch %s", r.URL, in.RelayKey.Fingerprint(), in.Version, in.Epoch))
	r.Say("this load needs " + strings.Join(unpublished, " ") + "; the relay does not publish these limits, so check its settings")
	return nil
}

// driveLoad runs the load, drains the queues and returns the report.
func (r *loadRun) driveLoad(ctx context.Context) Report {
	r.requestCtx, r.cancelRequests = context.WithCancel(context.WithoutCancel(ctx))
	defer r.cancelRequests()
	r.schedule = driver.Start(ctx, driver.Plan{Senders: r.Senders, Rate: r.Rate / float64(r.Batch), Warmup: r.Warmup, Duration: r.Duration})
	r.pollCtx, r.cancelPolls = context.WithCancel(r.requestCtx)
	defer r.cancelPolls()

	var watch, pulling, pushing sync.WaitGroup
	watch.Go(r.reportProgress)
	for _, t := range r.targets {
		pulling.Go(func() { r.receiveItems(t) })
	}
	var warm tally // the counts at the end of the warm-up
	pushing.Go(func() {
		missed := r.schedule.Drive(func() { warm = r.readTally() }, r.sendBatch)
		if r.Items == 0 {
			r.counts.missed.Store(missed * int64(r.Batch))
		}
	})

	// No push starts after this. Those in flight have Config.Drain to finish.
	<-r.schedule.Sending.Done()
	r.interrupted = ctx.Err() != nil
	limit := time.AfterFunc(r.Drain, r.cancelRequests)
	defer limit.Stop()
	pushing.Wait()
	over := time.Now()
	total := r.readTally()

	limit.Reset(r.Drain)
	r.cancelPolls()
	pulling.Wait()
	r.cancelRequests()
	watch.Wait()
	return r.buildReport(total.since(warm), over)
}

// tally is a snapshot of the throughput counters.
type tally struct{ accepted, bytes, pulled, requests int64 }

func (r *loadRun) readTally() tally {
	c := &r.counts
	return tally{c.accepted.Load() + c.duplicates.Load(), c.bytes.Load(), c.pulled.Load(), c.requests.Load()}
}

func (t tally) since(was tally) tally {
	return tally{t.accepted - was.accepted, t.bytes - was.bytes, t.pulled - was.pulled, t.requests - was.requests}
}

// isMeasured reports whether an operation that began at the given time is past the warm-up.
func (r *loadRun) isMeasured(at time.Time) bool { return !at.Before(r.schedule.Measured) }

// abortRun stops the run at once, after a problem that would make further results meaningless.
func (r *loadRun) abortRun(why string) {
	r.stopReason.CompareAndSwap(nil, why)
	r.schedule.Stop()
	r.cancelRequests()
}

// notifier wakes all goroutines that wait for a change.
type notifier struct {
	mu sync.Mutex
	ch chan struct{}
}

// nextSignal returns a channel that the next signalAll closes.
func (n *notifier) nextSignal() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch == nil {
		n.ch = make(chan struct{})
	}
	return n.ch
}

func (n *notifier) signalAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch != nil {
		close(n.ch)
		n.ch = nil
	}
}
