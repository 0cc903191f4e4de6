package metrics

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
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
	return m.statusCall.Share(context.Background(), m.o.Log, statusTimeout, a.source.Status)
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

func (g emitter) emitGauge(d *prometheus.Desc, v float64, labels ...string) {
	g.ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (g emitter) emitBool(d *prometheus.Desc, on bool, labels ...string) {
	v := 0.0
	if on {
		v = 1
	}
	g.emitGauge(d, v, labels...)
}

// emitTime sends t as a Unix time. It omits a zero time, because 0 would read as a real date.
func (g emitter) emitTime(d *prometheus.Desc, t time.Time, labels ...string) {
	if !t.IsZero() {
		g.emitGauge(d, float64(t.UnixMilli())/1000, labels...)
	}
}

func (g emitter) emitCounter(d *prometheus.Desc, n int64, labels ...string) {
	g.ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}

func (g emitter) emitCounts(c relay.Counts) {
	g.emitCounter(descAccepted, c.Accepted)
	g.emitCounter(descDuplicates, c.Duplicates)
	g.emitCounter(descPulled, c.Pulled)
	g.emitCounter(descAcked, c.Acked)
	g.emitCounter(descExpired, c.Expired)
	g.emitCounter(descDiscarded, c.Discarded)
	for _, why := range relay.RefusedReasons {
		g.emitCounter(descRefused, c.Refused[why], why)
	}
}

func (g emitter) emitStatus(st admin.Status) {
	g.emitBool(descReady, st.Ready)
	g.emitGauge(descProblems, float64(len(st.Problems)))
	g.emitConditions(st.Conditions)
	g.emitTime(descStart, st.StartedAt)
	g.emitTime(descCreated, st.CreatedAt)
	g.emitTime(descHeartbeat, st.Heartbeat)
	g.emitReplicas(st)
	t := st.Totals
	g.emitGauge(descItems, float64(t.Items-t.Held), "queued")
	g.emitGauge(descItems, float64(t.Held), "held")
	g.emitGauge(descBytes, float64(t.Bytes))
	g.emitTime(descOldest, st.Oldest)
	g.emitGauge(descEnrolments, float64(t.Enrolments))
	g.emitGauge(descPolls, float64(st.LongPolls))
	g.emitGauge(descDenials, float64(st.Denials))
	z := st.Store
	g.emitGauge(descData, float64(z.Data))
	g.emitGauge(descWAL, float64(z.Log))
	if z.Disk > 0 { // 0 means unknown
		g.emitGauge(descFree, float64(z.Free))
		g.emitGauge(descDisk, float64(z.Disk))
	}
	g.emitBool(descLow, z.Low)
	g.emitBool(descClock, st.Clock != nil)
	g.emitBool(descSweep, st.Clock != nil && !st.Clock.HeldUntil.IsZero())
	for _, state := range store.DeliveryStates {
		g.emitGauge(descDeliveries, float64(st.Deliveries[state]), state)
	}
	g.emitEvidence(st.Evidence)
	if b := st.Backup; b != nil {
		g.emitTime(descBackup, b.Receipt.At)
		g.emitGauge(descBackupBytes, float64(b.Receipt.Bytes))
	}
}

// emitConditions sends a series for every condition, so that none appears or disappears.
func (g emitter) emitConditions(active []admin.Condition) {
	counts := map[string]int{}
	for _, c := range active {
		counts[c.ID]++
	}
	for id, severity := range admin.ConditionSeverities() {
		g.emitGauge(descCondition, float64(counts[id]), id, severity)
	}
}

// emitKnownConditions sends the conditions of a relay whose status cannot be read.
func (g emitter) emitKnownConditions(source Source) {
	if relay, ok := source.(interface{ KnownConditions() []admin.Condition }); ok {
		g.emitConditions(relay.KnownConditions())
	}
}

func (g emitter) emitReplicas(st admin.Status) {
	if st.Backend != admin.BackendPostgreSQL {
		st.Replicas, st.Leader = 1, &admin.Replica{Self: true}
	}
	g.emitBool(descLeader, st.Leader != nil && st.Leader.Self)
	g.emitGauge(descReplicas, float64(st.Replicas))
}

func (g emitter) emitJob(j jobs.State) {
	g.emitBool(descJobScheduled, j.Schedule != "", j.Name)
	g.emitBool(descJobRunning, j.Running != nil, j.Name)
	if r := j.Last; r != nil {
		g.emitBool(descJobFailed, r.Outcome != store.OutcomeOK, j.Name)
		g.emitTime(descJobLast, r.StartedAt, j.Name)
		g.emitGauge(descJobTime, r.FinishedAt.Sub(r.StartedAt).Seconds(), j.Name)
	}
	if r := j.LastOK; r != nil {
		g.emitTime(descJobOK, r.StartedAt, j.Name)
	}
}

func (g emitter) emitIssuer(s relay.IssuerState) {
	g.emitGauge(descKeys, float64(len(s.Keys)))
	g.emitTime(descKeysAt, s.FetchedAt)
	g.emitBool(descKeysUsable, s.Usable)
	g.emitBool(descKeysBad, s.Trouble != "")
}

func (g emitter) emitOffsite(s admin.OffsiteStatus) {
	g.emitGauge(descOffsiteLag, s.Lag)
	g.emitBool(descOffsiteFailing, s.Error != "")
	if !s.CheckedAt.IsZero() {
		g.emitGauge(descOffsiteBackups, float64(s.Backups))
	}
	if s.Backup != nil {
		g.emitTime(descOffsiteBackup, s.Backup.Receipt.At)
	}
}

// emitEvidence sends the evidence metrics, unless c is nil.
func (g emitter) emitEvidence(c *evidence.Counts) {
	if c == nil {
		return
	}
	for _, state := range store.EvidenceStates {
		g.emitGauge(descEvidence, float64(c.ByState[evidence.State(state)]), state)
	}
	g.emitTime(descEvidenceOldest, c.Oldest)
}
