package load

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Verdicts, from best to worst. A Report has the worst one that applies.
const (
	VerdictOK          = "ok"
	VerdictInterrupted = "interrupted" // ended early with no faults
	VerdictLimited     = "limited"     // the relay's limits rejected requests or items
	VerdictRefused     = "refused"     // items were rejected for other reasons
	VerdictUnanswered  = "unanswered"  // the outcome of some items or queues is unknown
	VerdictStopped     = "stopped"     // the test could not continue
	VerdictFaulty      = "faulty"      // items were lost, duplicated, forged or changed
)

// Report is the result of a load test. Its JSON fields are stable; see docs/reference/load-test.md.
type Report struct {
	Verdict  string   `json:"verdict"`
	Headline string   `json:"headline"`
	Run      string   `json:"run"`
	Relay    Relay    `json:"relay"`
	Load     Load     `json:"load"`
	Measured Measured `json:"measured"`
	Latency  Latency  `json:"latency"`
	Totals   Totals   `json:"totals"`

	RefusedCalls map[string]int64 `json:"refused_requests"` // by status and code
	RefusedItems map[string]int64 `json:"refused_items"`    // by reason
	Limited      []Limited        `json:"limited"`
	Faults       []Fault          `json:"faults"`
	Outages      Outages          `json:"outages"`
	Left         Left             `json:"left"`
}

// Relay identifies the tested relay.
type Relay struct {
	URL         string `json:"url"`
	Fingerprint string `json:"fingerprint"`
	Epoch       string `json:"epoch"`
}

// Load is the requested load.
type Load struct {
	Senders   int     `json:"senders"`
	Targets   int     `json:"targets"`
	Size      int     `json:"body_bytes"`
	WireSize  int     `json:"item_bytes"`
	Batch     int     `json:"batch"`
	Rate      float64 `json:"rate"` // items per second; 0 means that each push follows the previous response
	Backlog   int     `json:"backlog"`
	DurationS float64 `json:"duration_s"`
	Items     int64   `json:"items"`
	WarmupS   float64 `json:"warmup_s"`
}

// Measured is the throughput from the end of the warm-up until the response to the last push.
type Measured struct {
	Seconds      float64 `json:"seconds"`
	Items        int64   `json:"items"`
	ItemsPerS    float64 `json:"items_per_s"`
	MBPerS       float64 `json:"mb_per_s"` // millions of wire bytes per second
	RequestsPerS float64 `json:"requests_per_s"`
	PulledPerS   float64 `json:"pulled_per_s"`
	Behind       int64   `json:"behind"` // items that were due at the fixed rate but never pushed
}

// Latency covers operations that began after the warm-up.
type Latency struct {
	Push     Quantiles `json:"push"`       // from when the push was due until its response
	Pull     Quantiles `json:"pull"`       // pulls for which items were waiting
	Delivery Quantiles `json:"delivery"`   // from the push's response until the item was pulled
	EndToEnd Quantiles `json:"end_to_end"` // from when the push was due until the item was pulled
}

// Quantiles summarises latencies, in milliseconds.
type Quantiles struct {
	Count int64   `json:"count"`
	P50   float64 `json:"p50_ms"`
	P95   float64 `json:"p95_ms"`
	P99   float64 `json:"p99_ms"`
	Max   float64 `json:"max_ms"`
}

// Totals are counts of items over the whole run, warm-up and drain included.
type Totals struct {
	Pushed     int64 `json:"pushed"`
	Accepted   int64 `json:"accepted"`
	Duplicates int64 `json:"duplicates"` // items that a repeated push found already stored
	Pulled     int64 `json:"pulled"`
	Acked      int64 `json:"acked"`
	Lost       int64 `json:"lost"`
	Duplicated int64 `json:"duplicated"`
	Unanswered int64 `json:"unanswered"` // items of abandoned pushes, whose outcome is unknown
	Retries    int64 `json:"retries"`    // retried requests
}

// Limited describes a relay limit that rejected part of the load.
type Limited struct {
	Limit    string `json:"limit"`
	Count    int64  `json:"count"`              // number of rejections
	Variable string `json:"variable,omitempty"` // the variable that raises the limit
	Want     int64  `json:"want,omitempty"`     // the value that the load needs, if known
}

// Fault counts one kind of protocol violation.
type Fault struct {
	Name     string   `json:"name"`
	Count    int64    `json:"count"`
	Text     string   `json:"text"`
	Examples []string `json:"examples"` // up to three, usually item IDs
}

// Outages summarises the periods in which the relay did not respond.
type Outages struct {
	Count     int64   `json:"count"`
	Seconds   float64 `json:"seconds"`
	LongestS  float64 `json:"longest_s"`
	CallsLost int64   `json:"calls_without_answer"`
}

// Left describes what the test leaves on the relay.
type Left struct {
	Hosts      int    `json:"hosts"`              // hosts that remain enrolled
	Prefix     string `json:"name_prefix"`        // the prefix of their names
	Empty      bool   `json:"queues_empty"`       // a final pull from the start found every queue empty
	NotDrained int64  `json:"queues_not_drained"` // queues whose final state is unknown
}

// OK reports whether the run completed without faults or rejections.
func (r Report) OK() bool { return r.Verdict == VerdictOK }

func (r *loadRun) buildReport(t tally, over time.Time) Report {
	c := &r.counts
	seconds := max(0, over.Sub(r.schedule.Measured).Seconds())
	per := func(n float64) float64 {
		if seconds == 0 {
			return 0
		}
		return n / seconds
	}
	o := &r.outages
	if !o.since.IsZero() {
		o.endOutage(time.Now())
	}
	p := Report{
		Run:   r.id,
		Relay: Relay{URL: r.URL, Fingerprint: r.key.Fingerprint(), Epoch: r.epoch},
		Load: Load{
			Senders: r.Senders, Targets: r.Targets, Size: r.Size, WireSize: r.mail.Size(), Batch: r.Batch, Rate: r.Rate,
			Backlog: r.Backlog, DurationS: r.Duration.Seconds(), Items: r.Items, WarmupS: r.Warmup.Seconds(),
		},
		Measured: Measured{
			Seconds: seconds, Items: t.accepted, ItemsPerS: per(float64(t.accepted)), MBPerS: per(float64(t.bytes) / 1e6),
			RequestsPerS: per(float64(t.requests)), PulledPerS: per(float64(t.pulled)), Behind: c.missed.Load(),
		},
		Latency: Latency{
			Push: quantiles(&r.latencies.push), Pull: quantiles(&r.latencies.pull),
			Delivery: quantiles(&r.latencies.delivery), EndToEnd: quantiles(&r.latencies.endToEnd),
		},
		Totals: Totals{
			Pushed: c.pushed.Load(), Accepted: c.accepted.Load(), Duplicates: c.duplicates.Load(), Pulled: c.pulled.Load(), Acked: c.acked.Load(),
			Lost: r.faults.count(FaultLost), Duplicated: r.faults.count(FaultDuplicated),
			Unanswered: c.unanswered.Load(), Retries: c.retries.Load(),
		},
		RefusedCalls: orEmpty(r.rejections.requests),
		RefusedItems: orEmpty(r.rejections.items),
		Limited:      r.listLimited(),
		Faults:       r.faults.list(),
		Outages:      Outages{Count: o.n, Seconds: o.sum.Seconds(), LongestS: o.longest.Seconds(), CallsLost: o.calls},
		Left: Left{
			Hosts: r.enrolment.hosts, Prefix: r.hostPrefix(), Empty: c.undrained.Load() == 0 && r.faults.count(FaultLeft) == 0, NotDrained: c.undrained.Load(),
		},
	}
	p.Verdict, p.Headline = r.chooseVerdict(p)
	return p
}

func quantiles(h *Histogram) Quantiles {
	ms := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	return Quantiles{h.Count(), ms(h.Quantile(0.50)), ms(h.Quantile(0.95)), ms(h.Quantile(0.99)), ms(h.Max())}
}

func orEmpty(m map[string]int64) map[string]int64 {
	if m == nil {
		return map[string]int64{}
	}
	return m
}

// listLimited returns the limits that rejected part of the load, with the settings that
// raise them.
func (r *loadRun) listLimited() []Limited {
	list := []Limited{}
	var l relay.Limits
	for _, name := range slices.Sorted(maps.Keys(r.rejections.limits)) {
		e := Limited{Limit: name, Count: r.rejections.limits[name]}
		if slices.ContainsFunc(relay.LimitFields(&l), func(f relay.LimitField) bool { return f.Name == name }) {
			e.Variable = limitVariable(name)
		}
		for _, n := range r.requiredLimits() {
			if n.limit == name && n.want > n.field.Default {
				e.Want = n.want
			}
		}
		list = append(list, e)
	}
	return list
}

// chooseVerdict returns the worst verdict that applies, and a one-line summary.
func (r *loadRun) chooseVerdict(report Report) (verdict, headline string) {
	t := report.Totals
	var refusedItems int64
	for _, n := range report.RefusedItems {
		refusedItems += n
	}
	why, _ := r.stopReason.Load().(string)
	switch {
	case len(report.Faults) > 0:
		headline = fmt.Sprintf("FAULTY: %d lost, %d duplicated, %s", t.Lost, t.Duplicated, display.Plural(r.faults.total()-t.Lost-t.Duplicated, "other fault"))
		if why != "" {
			headline += "; stopped: " + why
		}
		return VerdictFaulty, headline
	case why != "":
		return VerdictStopped, "STOPPED: " + why
	case t.Unanswered > 0 || report.Left.NotDrained > 0:
		return VerdictUnanswered, fmt.Sprintf("UNANSWERED: %s got no response, and %s", display.Plural(t.Unanswered, "item"), display.PluralOf(report.Left.NotDrained, "queue was not emptied", "queues were not emptied"))
	case len(report.Limited) > 0:
		return VerdictLimited, "LIMITED: the relay's limits rejected part of the load, so the figures do not show its capacity"
	case refusedItems > 0:
		return VerdictRefused, fmt.Sprintf("REFUSED: the relay rejected %s", display.Plural(refusedItems, "item"))
	case r.interrupted:
		return VerdictInterrupted, "interrupted: the report is partial; nothing lost, nothing duplicated"
	}
	return VerdictOK, "ok: every accept verified, nothing lost, nothing duplicated"
}
