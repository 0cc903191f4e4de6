package metrics

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
)

// within is how long a scrape waits for the Status of a relay.
const within = 5 * time.Second

// sampling asks for one Status at a time: a store that hangs holds one goroutine,
// however many ask.
type sampling struct {
	mu  sync.Mutex
	now *sample // that is being taken
}

type sample struct {
	done   chan struct{}
	status admin.Status
	err    error
}

var errNone = errors.New("the relay is not serving yet")

// status asks the relay, and waits for an answer for a bounded time.
func (m *Metrics) status(a *attached) (admin.Status, error) {
	if a == nil {
		return admin.Status{}, errNone
	}
	x := &m.sampling
	x.mu.Lock()
	s := x.now
	if s == nil {
		s = &sample{done: make(chan struct{})}
		x.now = s
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), within)
			defer cancel()
			defer func() {
				if p := recover(); p != nil {
					s.err = fmt.Errorf("panic: %v", p)
				}
				x.mu.Lock()
				x.now = nil
				x.mu.Unlock()
				close(s.done)
			}()
			s.status, s.err = a.source.Status(ctx)
		}()
	}
	x.mu.Unlock()
	patience := time.NewTimer(within)
	defer patience.Stop()
	select {
	case <-s.done:
		return s.status, s.err
	case <-patience.C:
		return admin.Status{}, errors.New("timed out reading the relay's status")
	}
}

// collector turns a Status into metrics. When there is none, it says so and leaves
// out what it would tell.
type collector struct{ m *Metrics }

func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range descs {
		out <- d
	}
}

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	a := c.m.source.Load()
	st, err := c.m.status(a)
	out := gauges{ch}
	out.flag(descUp, err == nil)
	out.is(descRetention, time.Duration(c.m.retention.Load()).Seconds())
	if a != nil {
		out.counts(a.counts())
	}
	if err != nil {
		if !errors.Is(err, errNone) {
			c.m.o.Log.Warn("cannot read the relay's status; the scrape reports agentmbx_up 0", "err", err)
		}
		out.flag(descReady, false)
		return
	}
	out.status(st)
	for _, j := range st.Jobs {
		out.job(j)
	}
	if st.Issuer != nil {
		out.issuer(*st.Issuer)
	}
	if st.Offsite != nil {
		out.offsite(*st.Offsite)
	}
}

// gauges sends values of now.
type gauges struct{ ch chan<- prometheus.Metric }

func (g gauges) is(d *prometheus.Desc, v float64, labels ...string) {
	g.ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (g gauges) flag(d *prometheus.Desc, on bool, labels ...string) {
	v := 0.0
	if on {
		v = 1
	}
	g.is(d, v, labels...)
}

// at sends a time. One that never was is left out: 0 would be a date, too.
func (g gauges) at(d *prometheus.Desc, t time.Time, labels ...string) {
	if !t.IsZero() {
		g.is(d, float64(t.UnixMilli())/1000, labels...)
	}
}

func (g gauges) total(d *prometheus.Desc, n int64, labels ...string) {
	g.ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}

func (g gauges) counts(c relay.Counts) {
	g.total(descAccepted, c.Accepted)
	g.total(descDuplicates, c.Duplicates)
	g.total(descPulled, c.Pulled)
	g.total(descAcked, c.Acked)
	g.total(descExpired, c.Expired)
	g.total(descDiscarded, c.Discarded)
	for _, why := range relay.RefusedReasons {
		g.total(descRefused, c.Refused[why], why)
	}
}

func (g gauges) status(st admin.Status) {
	g.flag(descReady, st.Ready)
	g.is(descProblems, float64(len(st.Problems)))
	g.at(descStart, st.StartedAt)
	g.at(descCreated, st.CreatedAt)
	g.at(descHeartbeat, st.Heartbeat)
	g.replicas(st)
	t := st.Totals
	g.is(descItems, float64(t.Items-t.Held), "queued")
	g.is(descItems, float64(t.Held), "held")
	g.is(descBytes, float64(t.Bytes))
	g.at(descOldest, st.Oldest)
	g.is(descEnrolments, float64(t.Enrolments))
	g.is(descPolls, float64(st.LongPolls))
	g.is(descDenials, float64(st.Denials))
	z := st.Store
	g.is(descData, float64(z.Data))
	g.is(descWAL, float64(z.Log))
	if z.Disk > 0 { // else it is unknown
		g.is(descFree, float64(z.Free))
		g.is(descDisk, float64(z.Disk))
	}
	g.flag(descLow, z.Low)
	g.flag(descClock, st.Clock != nil)
	g.flag(descSweep, st.Clock != nil && !st.Clock.HeldUntil.IsZero())
	for _, state := range store.DeliveryStates {
		g.is(descDeliveries, float64(st.Deliveries[state]), state)
	}
	g.evidence(st.Evidence)
	if b := st.Backup; b != nil {
		g.at(descBackup, b.Receipt.At)
		g.is(descBackupBytes, float64(b.Receipt.Bytes))
	}
}

func (g gauges) replicas(st admin.Status) {
	if st.Backend != admin.BackendPostgreSQL {
		st.Replicas, st.Leader = 1, &admin.Replica{Self: true}
	}
	g.flag(descLeader, st.Leader != nil && st.Leader.Self)
	g.is(descReplicas, float64(st.Replicas))
}

func (g gauges) job(j jobs.State) {
	g.flag(descJobScheduled, j.Schedule != "", j.Name)
	g.flag(descJobRunning, j.Running != nil, j.Name)
	if r := j.Last; r != nil {
		g.flag(descJobFailed, r.Outcome != store.OutcomeOK, j.Name)
		g.at(descJobLast, r.StartedAt, j.Name)
		g.is(descJobTime, r.FinishedAt.Sub(r.StartedAt).Seconds(), j.Name)
	}
	if r := j.LastOK; r != nil {
		g.at(descJobOK, r.StartedAt, j.Name)
	}
}

func (g gauges) issuer(s relay.IssuerState) {
	g.is(descKeys, float64(len(s.Keys)))
	g.at(descKeysAt, s.FetchedAt)
	g.flag(descKeysUsable, s.Usable)
	g.flag(descKeysBad, s.Trouble != "")
}

func (g gauges) offsite(s admin.OffsiteStatus) {
	g.is(descOffsiteLag, s.Lag)
	g.flag(descOffsiteFailing, s.Error != "")
	if !s.CheckedAt.IsZero() {
		g.is(descOffsiteBackups, float64(s.Backups))
	}
	if s.Backup != nil {
		g.at(descOffsiteBackup, s.Backup.Receipt.At)
	}
}

// evidence tells where the relay's own events stand, where there are any.
func (g gauges) evidence(c *evidence.Counts) {
	if c == nil {
		return
	}
	for _, state := range store.EvidenceStates {
		g.is(descEvidence, float64(c.ByState[evidence.State(state)]), state)
	}
	g.at(descEvidenceOldest, c.Oldest)
}
