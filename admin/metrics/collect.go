package metrics

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
)

// statusTimeout is how long a scrape waits for the Status of a relay.
const statusTimeout = 5 * time.Second

var errNotServing = errors.New("the relay is not serving yet")

// readStatus returns the relay's status, waiting at most statusTimeout.
func (m *Metrics) readStatus(a *attachedRelay) (admin.Status, error) {
	if a == nil {
		return admin.Status{}, errNotServing
	}
	status, err := m.statusCall.Share(context.Background(), m.o.Log, m.statusWait, a.source.Status)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("timed out reading the relay's status: %w", err)
	}
	return status, err
}

// collector converts a Status to metrics. If the status cannot be read, it sets agentmbx_up
// to 0 and omits the metrics that depend on it.
type collector struct{ m *Metrics }

func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range descs {
		out <- d
	}
}

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	a := c.m.source.Load()
	st, err := c.m.readStatus(a)
	out := emitter{ch}
	out.emitBool(descUp, err == nil)
	out.emitGauge(descRetention, time.Duration(c.m.retention.Load()).Seconds())
	if a != nil {
		out.emitCounts(a.counts())
	}
	dropped := int64(0)
	if c.m.o.DroppedLines != nil {
		dropped = c.m.o.DroppedLines()
	}
	out.emitCounter(descLogDropped, dropped)
	if err != nil {
		if !errors.Is(err, errNotServing) {
			out.emitKnownConditions(a.source)
			c.m.o.Log.Warn("cannot read the relay's status; the scrape reports agentmbx_up 0", "err", err)
		}
		out.emitBool(descReady, false)
		return
	}
	out.emitStatus(st)
	for _, j := range st.Jobs {
		out.emitJob(j)
	}
	if st.Issuer != nil {
		out.emitIssuer(*st.Issuer)
	}
	if st.Offsite != nil {
		out.emitOffsite(*st.Offsite)
	}
}

// emitter sends current metric values to a scrape.
type emitter struct{ ch chan<- prometheus.Metric }

func (e emitter) emitGauge(d *prometheus.Desc, v float64, labels ...string) {
	e.ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (e emitter) emitBool(d *prometheus.Desc, on bool, labels ...string) {
	v := 0.0
	if on {
		v = 1
	}
	e.emitGauge(d, v, labels...)
}

// emitTime sends t as a Unix time. It omits a zero time, because 0 would read as a real date.
func (e emitter) emitTime(d *prometheus.Desc, t time.Time, labels ...string) {
	if !t.IsZero() {
		e.emitGauge(d, float64(t.UnixMilli())/1000, labels...)
	}
}

func (e emitter) emitCounter(d *prometheus.Desc, n int64, labels ...string) {
	e.ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}

func (e emitter) emitCounts(c relay.Counts) {
	e.emitCounter(descAccepted, c.Accepted)
	e.emitCounter(descDuplicates, c.Duplicates)
	e.emitCounter(descPulled, c.Pulled)
	e.emitCounter(descAcked, c.Acked)
	e.emitCounter(descExpired, c.Expired)
	e.emitCounter(descDiscarded, c.Discarded)
	for _, why := range relay.RefusedReasons {
		e.emitCounter(descRefused, c.Refused[why], why)
	}
}

func (e emitter) emitStatus(st admin.Status) {
	e.emitBool(descReady, st.Ready)
	e.emitGauge(descProblems, float64(len(st.Problems)))
	e.emitConditions(st.Conditions)
	e.emitTime(descStart, st.StartedAt)
	e.emitTime(descCreated, st.CreatedAt)
	e.emitTime(descHeartbeat, st.Heartbeat)
	e.emitReplicas(st)
	t := st.Totals
	e.emitGauge(descItems, float64(t.Items-t.Held), "queued")
	e.emitGauge(descItems, float64(t.Held), "held")
	e.emitGauge(descBytes, float64(t.Bytes))
	e.emitTime(descOldest, st.Oldest)
	e.emitTime(descNextExpiry, st.NextExpiry)
	e.emitGauge(descEnrolments, float64(t.Enrolments))
	if hosts := st.Hosts; hosts != nil {
		e.emitGauge(descOnline, float64(hosts.Online))
		e.emitGauge(descWatched, float64(hosts.Watched))
		e.emitGauge(descAway, float64(hosts.Away))
	}
	e.emitGauge(descPolls, float64(st.LongPolls))
	e.emitGauge(descDenials, float64(st.Denials))
	size := st.Store
	e.emitGauge(descData, float64(size.Data))
	e.emitGauge(descWAL, float64(size.Log))
	if size.Disk > 0 { // 0 means unknown
		e.emitGauge(descFree, float64(size.Free))
		e.emitGauge(descDisk, float64(size.Disk))
	}
	e.emitBool(descLow, size.Low)
	if st.Forecast != nil {
		e.emitGauge(descForecast, float64(st.Forecast.Store))
	}
	e.emitBool(descClock, st.Clock != nil)
	e.emitBool(descSweep, st.Clock != nil && !st.Clock.HeldUntil.IsZero())
	for _, state := range store.DeliveryStates {
		e.emitGauge(descDeliveries, float64(st.Deliveries[state]), state)
	}
	e.emitEvidence(st.Evidence)
	if b := st.Backup; b != nil {
		e.emitTime(descBackup, b.Receipt.At)
		e.emitGauge(descBackupBytes, float64(b.Receipt.Bytes))
	}
}

// emitConditions sends a series for every condition, so that none appears or disappears.
func (e emitter) emitConditions(active []admin.Condition) {
	counts := map[string]int{}
	for _, c := range active {
		counts[c.ID]++
	}
	for _, k := range health.Kinds() {
		e.emitGauge(descCondition, float64(counts[k.ID]), k.ID, string(k.Severity))
	}
}

// conditionCache is a Source, such as service.Local, that knows its conditions without a store.
type conditionCache interface {
	KnownConditions() []admin.Condition
}

var _ conditionCache = (*service.Local)(nil)

// emitKnownConditions sends the conditions of a relay whose status cannot be read.
func (e emitter) emitKnownConditions(source Source) {
	if cache, ok := source.(conditionCache); ok {
		e.emitConditions(cache.KnownConditions())
	}
}

func (e emitter) emitReplicas(st admin.Status) {
	if st.Backend != admin.BackendPostgreSQL {
		st.Replicas, st.Leader = 1, &admin.Replica{Self: true}
	}
	e.emitBool(descLeader, st.Leader != nil && st.Leader.Self)
	e.emitGauge(descReplicas, float64(st.Replicas))
	e.emitGauge(descLock, st.LockShare)
}

func (e emitter) emitJob(j jobs.State) {
	e.emitBool(descJobScheduled, j.Schedule != "", j.Name)
	e.emitBool(descJobRunning, j.Running != nil, j.Name)
	if r := j.Last; r != nil {
		e.emitBool(descJobFailed, r.Outcome != store.OutcomeOK, j.Name)
		e.emitTime(descJobLast, r.StartedAt, j.Name)
		e.emitGauge(descJobTime, r.FinishedAt.Sub(r.StartedAt).Seconds(), j.Name)
	}
	if r := j.LastOK; r != nil {
		e.emitTime(descJobOK, r.StartedAt, j.Name)
	}
}

func (e emitter) emitIssuer(s relay.IssuerState) {
	e.emitGauge(descKeys, float64(len(s.Keys)))
	e.emitTime(descKeysAt, s.FetchedAt)
	e.emitBool(descKeysUsable, s.Usable)
	e.emitBool(descKeysBad, s.Trouble != "")
}

func (e emitter) emitOffsite(s admin.OffsiteStatus) {
	e.emitGauge(descOffsiteLag, s.Lag)
	e.emitBool(descOffsiteFailing, s.Error != "")
	if s.Mail != nil && s.Mail.On {
		e.emitGauge(descOffsiteMailLag, s.Mail.Lag)
	}
	if !s.CheckedAt.IsZero() {
		e.emitGauge(descOffsiteBackups, float64(s.Backups))
	}
	if s.Backup != nil {
		e.emitTime(descOffsiteBackup, s.Backup.Receipt.At)
	}
}

// emitEvidence sends the evidence metrics, unless c is nil.
func (e emitter) emitEvidence(c *evidence.Counts) {
	if c == nil {
		return
	}
	for _, state := range store.EvidenceStates {
		e.emitGauge(descEvidence, float64(c.ByState[evidence.State(state)]), state)
	}
	e.emitTime(descEvidenceOldest, c.Oldest)
}
