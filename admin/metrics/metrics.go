// Package metrics exports a relay's Prometheus metrics, which docs/reference/metrics.md lists.
//
// State is read from the relay's status at scrape time. Events are counted by hooks
// that never block: [Metrics.ObserveRequest], [Metrics.ObserveCommit] and
// [Metrics.ObserveRun]. The response is rendered at most once a second and shared, so a
// flood of scrapes costs no more than one.
//
// Label values come from fixed lists, so traffic cannot create new series.
package metrics

import (
	"context"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// Source provides the status for a scrape. It must be safe for concurrent use.
type Source interface {
	Status(ctx context.Context) (admin.Status, error)
}

// Options configures Metrics.
type Options struct {
	Version   string
	Retention time.Duration // how long mail is kept
	Hosted    bool          // enrolment requires an account token
	Log       *slog.Logger
	// DroppedLines returns how many log lines the process has dropped. It may be nil.
	DroppedLines func() int64
	Now          func() time.Time // nil means time.Now
}

// Metrics records the relay's metrics and serves scrapes. It is safe for concurrent use.
type Metrics struct {
	o          Options
	registry   *prometheus.Registry
	source     atomic.Pointer[attachedRelay]
	statusCall fault.Single[admin.Status] // shared by concurrent scrapes
	statusWait time.Duration              // statusTimeout, except in tests
	page       pageCache

	retention atomic.Int64 // a time.Duration

	requests  *prometheus.CounterVec
	durations *prometheus.HistogramVec
	waits     prometheus.Histogram
	refusals  *prometheus.CounterVec
	codes     codeLabels
	runs      *prometheus.CounterVec

	groupCalls, groupTime, syncTime  prometheus.Histogram
	groupErrors, lockTime, lockTrips prometheus.Counter
}

// attachedRelay holds the arguments of Attach.
type attachedRelay struct {
	source Source
	counts func() relay.Counts
}

// New returns Metrics with its own registry. agentmbx_up is 0 until Attach is called.
func New(o Options) *Metrics {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	m := &Metrics{
		o: o, statusWait: statusTimeout, registry: prometheus.NewRegistry(), page: pageCache{rendering: make(chan struct{}, 1)},
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "agentmbx_http_requests_total",
			Help: "Completed HTTP requests. Unknown endpoints are labelled other."}, []string{"method", "route", "code"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "agentmbx_http_request_duration_seconds",
			Help:    "Time from a request's headers to the end of its response, excluding long-poll waits.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}}, []string{"method", "route"}),
		waits: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "agentmbx_long_poll_wait_seconds",
			Help: "Time that pulls waited for mail.", Buckets: []float64{.1, .5, 1, 2, 5, 10, 15, 20, 25, 30, 60}}),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "agentmbx_refusals_total",
			Help: "Refused requests by error code. Responses without a code are labelled none."}, []string{"code"}),
		runs: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "agentmbx_job_runs_total",
			Help: "Job runs that finished in this process, plus runs interrupted by the crash of an earlier one."}, []string{"job_name", "outcome"}),
		groupCalls: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "agentmbx_commit_calls",
			Help: "Writes batched into one commit.", Buckets: []float64{1, 2, 4, 8, 16, 32, 64, 128, 256}}),
		groupTime: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "agentmbx_commit_duration_seconds",
			Help: "Duration of a batch of writes, from its first statement to the end of its commit.", Buckets: commitTimes}),
		syncTime: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "agentmbx_commit_sync_seconds",
			Help: "Duration of a batch's COMMIT, which is almost entirely one fsync of the write-ahead log.", Buckets: commitTimes}),
		groupErrors: prometheus.NewCounter(prometheus.CounterOpts{Name: "agentmbx_commit_errors_total",
			Help: "Batches of writes whose commit failed or has an unknown outcome, usually because the disk is full."}),
		lockTime: prometheus.NewCounter(prometheus.CounterOpts{Name: "agentmbx_write_lock_held_seconds_total",
			Help: "Time for which this replica held the database's write lock. Always 0 on SQLite."}),
		lockTrips: prometheus.NewCounter(prometheus.CounterOpts{Name: "agentmbx_write_lock_round_trips_total",
			Help: "Round trips to the database while this replica held the write lock. Always 0 on SQLite."}),
	}
	m.SetRetention(o.Retention)
	m.registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), buildInfo(o.Version),
		m.requests, m.durations, m.waits, m.refusals, m.runs, m.groupCalls, m.groupTime, m.syncTime, m.groupErrors, m.lockTime, m.lockTrips, &collector{m},
	)
	for _, code := range alertedCodes {
		m.refusals.WithLabelValues(m.codes.labelFor(code))
	}
	for _, job := range admin.JobNames(o.Hosted) {
		for _, outcome := range []string{store.OutcomeOK, store.OutcomeFailed, store.OutcomeCrashed} {
			m.runs.WithLabelValues(job, outcome)
		}
	}
	return m
}

// alertedCodes are the error codes that alerting rules use. Their counters start at 0, like
// those of job runs, because Prometheus sees no increase in a counter that first appears as
// 1.
var alertedCodes = []string{"STORE_FULL", "STORE_GONE", "UNKNOWN_OUTCOME", "BUSY", "INTERNAL"}

var commitTimes = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5}

// buildInfo returns a gauge that is always 1 and whose labels identify the build.
func buildInfo(version string) prometheus.Collector {
	revision := "unknown"
	if b, ok := debug.ReadBuildInfo(); ok {
		for _, s := range b.Settings {
			if s.Key == "vcs.revision" {
				revision = s.Value
			}
		}
	}
	g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "agentmbx_build_info", Help: "Always 1; the labels identify the build.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": runtime.Version(), "revision": revision}})
	g.Set(1)
	return g
}

// Attach sets the running relay from which scrapes read the status and counts.
func (m *Metrics) Attach(s Source, counts func() relay.Counts) {
	m.source.Store(&attachedRelay{s, counts})
}

// SetRetention replaces Options.Retention.
func (m *Metrics) SetRetention(d time.Duration) { m.retention.Store(int64(d)) }

// ObserveRequest records a completed request. Use it as server.Options.Answered.
func (m *Metrics) ObserveRequest(a server.CompletedRequest) {
	m.requests.WithLabelValues(a.Method, a.Route, strconv.Itoa(a.Status)).Inc()
	if a.Status >= 400 && !a.Gone {
		m.refusals.WithLabelValues(m.codes.labelFor(a.Code)).Inc()
	}
	if a.Gone {
		return // an abandoned request has no meaningful duration
	}
	m.durations.WithLabelValues(a.Method, a.Route).Observe(a.Took.Seconds())
	if a.Waited > 0 {
		m.waits.Observe(a.Waited.Seconds())
	}
}

// ObserveCommit records a group commit. calls is the number of writes in it, took is its total
// duration, and sync is the duration of its COMMIT, or 0 if it never got that far.
func (m *Metrics) ObserveCommit(calls int, took, sync time.Duration, failed bool) {
	m.groupCalls.Observe(float64(calls))
	m.groupTime.Observe(took.Seconds())
	if sync > 0 {
		m.syncTime.Observe(sync.Seconds())
	}
	if failed {
		m.groupErrors.Inc()
	}
}

// ObserveLock records for how long, and for how many round trips, a group commit held the write lock.
func (m *Metrics) ObserveLock(held time.Duration, roundTrips int) {
	m.lockTime.Add(held.Seconds())
	m.lockTrips.Add(float64(roundTrips))
}

// ObserveRun counts a finished run of a job. Call it from service.Process.JobEnded.
func (m *Metrics) ObserveRun(r jobs.Run) { m.runs.WithLabelValues(r.Job, r.Outcome).Inc() }

// codeLabels tracks the error codes in use as labels. Codes come from the program, but the
// list is bounded in case one ever includes client input.
type codeLabels struct {
	mu   sync.Mutex
	seen []string
}

const maxCodes = 64

func (c *codeLabels) labelFor(code string) string {
	if code == "" {
		return "none"
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.seen, code) {
		if len(c.seen) >= maxCodes {
			return server.OtherRoute
		}
		c.seen = append(c.seen, code)
	}
	return code
}
