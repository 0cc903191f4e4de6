// Package watch serves an evidence relay's liveness at /health, its readiness at /ready,
// and its Prometheus metrics at /metrics.
//
// The metrics are listed in docs/integrations/evidence.md. Labels come from fixed lists, and any other
// value becomes "error".
package watch

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// Options configures a Monitor.
type Options struct {
	// Ready checks the outbox and the sink. Its error is shown to unauthenticated clients.
	Ready func(ctx context.Context) error
	// Counts summarises the outbox. It is nil if the outbox does not support that.
	Counts func(ctx context.Context) (evidence.Counts, error)
	// RecoverAfter is the age at which a claim counts as abandoned.
	RecoverAfter time.Duration
	Log          *slog.Logger
	Now          func() time.Time // nil means time.Now
}

// Monitor records a relay's metrics and serves them with its health. It is safe for
// concurrent use.
type Monitor struct {
	log      *slog.Logger
	registry *prometheus.Registry
	ready    cachedQuery[struct{}]
	counts   *cachedQuery[evidence.Counts] // nil without Options.Counts

	mu          sync.Mutex
	claimFailed bool            // the last batch failed before it claimed any event
	lastResult  evidence.Result // the result of the last batch that showed whether writes work

	batches                                            *prometheus.CounterVec
	claimed, delivered, retried, deadLetter, recovered prometheus.Counter
	batchTime, deliveryTime                            prometheus.Histogram
	fenceTime                                          *prometheus.HistogramVec
}

var _ evidence.Watch = (*Monitor)(nil)

// The allowed values of the result labels.
var (
	results = []string{string(evidence.Success), string(evidence.Idle), string(evidence.DatabaseError), string(evidence.SinkError), otherLabel}
	fences  = []string{string(evidence.Alive), string(evidence.Tombstoned), string(evidence.StaleVersion), string(evidence.NotFound), otherLabel}
)

const otherLabel = "error"

// labelValue returns value if it is in list, and otherLabel otherwise.
func labelValue(value string, list []string) string {
	if slices.Contains(list, value) {
		return value
	}
	return otherLabel
}

// New returns a Monitor with its own Prometheus registry.
func New(o Options) *Monitor {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "ibex_relay_" + name + "_total", Help: help})
	}
	histogram := func(name, help string) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: "ibex_relay_" + name + "_duration_seconds", Help: help, Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300}}
	}
	s := &Monitor{
		log: o.Log, registry: prometheus.NewRegistry(),
		ready:        cachedQuery[struct{}]{now: o.Now, query: func(ctx context.Context) (struct{}, error) { return struct{}{}, o.Ready(ctx) }},
		batches:      prometheus.NewCounterVec(prometheus.CounterOpts{Name: "ibex_relay_batches_total", Help: "Batches by result. A batch without events is idle."}, []string{"result"}),
		claimed:      counter("claimed", "Events claimed."),
		delivered:    counter("delivered", "Events that the sink accepted."),
		retried:      counter("retried", "Failed events scheduled for a retry."),
		deadLetter:   counter("dead_letter", "Events that became poison."),
		recovered:    counter("recovered", "Abandoned claims recovered."),
		batchTime:    prometheus.NewHistogram(histogram("batch", "Duration of a batch.")),
		deliveryTime: prometheus.NewHistogram(histogram("delivery", "Duration of a write to the sink.")),
		fenceTime:    prometheus.NewHistogramVec(histogram("fence_check", "Duration of a session lookup."), []string{"result"}),
	}
	up := prometheus.NewGauge(prometheus.GaugeOpts{Name: "ibex_process_up", Help: "1 while the relay runs."})
	up.Set(1)
	after := prometheus.NewGauge(prometheus.GaugeOpts{Name: "ibex_relay_recover_after_seconds", Help: "Age at which a claim counts as abandoned."})
	after.Set(o.RecoverAfter.Seconds())
	s.registry.MustRegister(up, after, s.batches, s.claimed, s.delivered, s.retried, s.deadLetter, s.recovered, s.batchTime, s.deliveryTime, s.fenceTime)
	if o.Counts != nil {
		s.counts = &cachedQuery[evidence.Counts]{now: o.Now, query: o.Counts}
		s.registry.MustRegister(countsCollector{s})
	}
	for _, r := range results { // start at 0, because Prometheus sees no increase in a series that first appears as 1
		s.batches.WithLabelValues(r)
	}
	for _, f := range fences {
		s.fenceTime.WithLabelValues(f)
	}
	return s
}

// Batch counts a batch and remembers its result for /ready.
func (m *Monitor) Batch(result evidence.Result, took time.Duration, b evidence.Batch) {
	m.mu.Lock()
	m.claimFailed = b.Claimed == 0 && result != evidence.Idle
	// A batch of only poison events may never have reached the sink, so it does not clear a
	// sink error.
	keepSinkError := m.lastResult == evidence.SinkError && result == evidence.Success && b.Delivered == 0
	if b.Claimed > 0 && !keepSinkError {
		m.lastResult = result
	}
	m.mu.Unlock()
	m.batches.WithLabelValues(labelValue(string(result), results)).Inc()
	m.batchTime.Observe(took.Seconds())
	m.claimed.Add(float64(b.Claimed))
	m.delivered.Add(float64(b.Delivered))
	m.retried.Add(float64(b.Retried))
	m.deadLetter.Add(float64(b.Poisoned))
	m.recovered.Add(float64(b.Recovered))
}

// batchProblem returns a fixed description of why batches are failing, or "" if they are not.
func (m *Monitor) batchProblem() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	const why = "; see the relay's log"
	switch {
	case m.claimFailed:
		return "the outbox: no events can be claimed" + why
	case m.lastResult == "", m.lastResult == evidence.Success:
		return ""
	case m.lastResult == evidence.SinkError:
		return "the sink: the last batch failed" + why
	}
	return "the outbox: the last batch failed" + why
}

// Fenced records a fence lookup.
func (m *Monitor) Fenced(found evidence.Fencing, took time.Duration) {
	m.fenceTime.WithLabelValues(labelValue(string(found), fences)).Observe(took.Seconds())
}

// Wrote records a write to the sink.
func (m *Monitor) Wrote(took time.Duration) { m.deliveryTime.Observe(took.Seconds()) }

var (
	descEvents  = prometheus.NewDesc("ibex_relay_events", "Events in the outbox.", []string{"state"}, nil)
	descWaiting = prometheus.NewDesc("ibex_relay_oldest_waiting_timestamp_seconds", "Time of the oldest waiting event.", nil, nil)
	descClaim   = prometheus.NewDesc("ibex_relay_oldest_claim_timestamp_seconds", "Time of the oldest unfinished claim.", nil, nil)
)

// countsCollector reads the outbox's counts at each scrape. It omits values that are unavailable.
type countsCollector struct{ s *Monitor }

func (c countsCollector) Describe(out chan<- *prometheus.Desc) {
	out <- descEvents
	out <- descWaiting
	out <- descClaim
}

func (c countsCollector) Collect(out chan<- prometheus.Metric) {
	counts, err := c.s.counts.get()
	if err != nil {
		c.s.log.Warn("evidence: cannot read the outbox counts for a scrape", "err", err)
		return
	}
	for _, state := range []evidence.State{evidence.Pending, evidence.InFlight, evidence.Delivered, evidence.Failed, evidence.Poison} {
		out <- prometheus.MustNewConstMetric(descEvents, prometheus.GaugeValue, float64(counts.ByState[state]), string(state))
	}
	for desc, at := range map[*prometheus.Desc]time.Time{descWaiting: counts.Oldest, descClaim: counts.Claimed} {
		if !at.IsZero() { // 0 would be read as a time in 1970
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(at.UnixMilli())/1000)
		}
	}
}
