package load_test

import (
	"context"
	"errors"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The report's figures match the actual requests and are consistent with each other.
func TestReport(t *testing.T) {
	const items, batch, pushes = 200, 7, 29
	r := newRig(t)
	var seen atomic.Int64
	c := small(newTamperProxy(t, r, func(x *exchange) bool {
		if x.path == push {
			seen.Add(1)
		}
		return false
	}), items)
	c.Batch = batch
	began := time.Now()
	p, err := load.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	testkit.Equal(t, "verdict", p.Verdict, load.VerdictOK)
	took := time.Since(began) // includes the drain, which Measured.Seconds does not
	testkit.Equal(t, "totals", p.Totals, load.Totals{Pushed: items, Accepted: items, Pulled: items, Acked: items})
	testkit.Equal(t, "pushes", seen.Load(), pushes)
	testkit.Equal(t, "pushes measured", p.Latency.Push.Count, pushes)
	testkit.Equal(t, "deliveries measured", [2]int64{p.Latency.Delivery.Count, p.Latency.EndToEnd.Count}, [2]int64{items, items})
	testkit.Equal(t, "items measured", p.Measured.Items, items)
	for _, rate := range []struct {
		what      string
		got, want float64
	}{
		{"items", p.Measured.ItemsPerS, items},
		{"MB", p.Measured.MBPerS, float64(items*p.Load.WireSize) / 1e6},
	} {
		if got := rate.got * p.Measured.Seconds; math.Abs(got-rate.want) > rate.want/1e6 {
			t.Errorf("%s a second, times seconds: got %g; want %g", rate.what, got, rate.want)
		}
	}
	for what, q := range map[string]load.Quantiles{"push": p.Latency.Push, "pull": p.Latency.Pull, "end to end": p.Latency.EndToEnd} {
		if !(0 < q.P50 && q.P50 <= q.P95 && q.P95 <= q.P99 && q.P99 <= q.Max && q.Max <= 1000*took.Seconds()) {
			t.Errorf("%s: got %+v; want each at least the one before", what, q)
		}
	}
	testkit.Equal(t, "left", p.Left, load.Left{Hosts: 4, Prefix: "bench-" + p.Run + "-", Empty: true})
	if p.RefusedCalls == nil || p.RefusedItems == nil || p.Limited == nil || p.Faults == nil {
		t.Errorf("got %+v; want empty lists, not null, in its JSON", p)
	}
}

// With a rate, pushes fall due regardless of the relay's speed, and latency is measured
// from the due time.
func TestRate(t *testing.T) {
	tests := []struct {
		name   string
		rate   float64
		warmup time.Duration
		check  func(t *testing.T, p load.Report)
	}{
		{"that it can take", 40, 500 * time.Millisecond, func(t *testing.T, p load.Report) {
			if got := p.Totals.Pushed + p.Measured.Behind; got < 57 || got > 61 {
				t.Errorf("got %d items due in 1.5 s; want 60, less one that may have been next for each sender", got)
			}
			if p.Measured.Items >= p.Totals.Accepted || p.Latency.Push.Count >= p.Totals.Accepted {
				t.Errorf("got %d items and %d pushes measured of %d; want none of the warm-up", p.Measured.Items, p.Latency.Push.Count, p.Totals.Accepted)
			}
		}},
		{"that nothing can take", load.MaxRate, 0, func(t *testing.T, p load.Report) {
			if got := p.Totals.Pushed + p.Measured.Behind; got < load.MaxRate*9/10 || p.Latency.Push.P50 < 100 {
				t.Errorf("got %d items due and a p50 of %g ms; want a million, and hundreds", got, p.Latency.Push.P50)
			}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := small(load.DefaultURL, 0)
			c.Rate, c.Duration, c.Warmup = tt.rate, time.Second, tt.warmup
			p := simulate(t, c)
			testkit.Equal(t, "verdict", p.Verdict, load.VerdictOK)
			tt.check(t, p)
		})
	}
}

// Items that were pushed before an interrupt are still pulled, acknowledged and reported.
func TestInterrupted(t *testing.T) {
	r := newRig(t)
	ctx, interrupt := context.WithCancel(t.Context())
	var seen atomic.Int64
	p, err := load.Run(ctx, small(newTamperProxy(t, r, func(x *exchange) bool {
		if x.path == push && seen.Add(1) == 20 {
			interrupt()
		}
		return false
	}), 1_000_000))
	if err != nil {
		t.Fatal(err)
	}
	n := seen.Load()
	testkit.Equal(t, "verdict", p.Verdict, load.VerdictInterrupted)
	testkit.Equal(t, "totals", p.Totals, load.Totals{Pushed: n, Accepted: n, Pulled: n, Acked: n})
	testkit.Equal(t, "queues empty", p.Left.Empty, true)
}

func TestEnrolmentShowsEachCountOnce(t *testing.T) {
	c := small(newRig(t).url, 1)
	c.Senders = 20
	next := 0
	c.Show = func(p load.Progress) {
		if p.Phase != "enrol" {
			return
		}
		if p.Hosts != next {
			t.Errorf("got %d hosts; want %d", p.Hosts, next)
		}
		next++
		for range 100 { // a slow terminal: other hosts finish meanwhile
			if _, err := wire.GenerateKey(); err != nil {
				t.Error(err)
			}
		}
	}
	if _, err := load.Run(t.Context(), c); err != nil || next != c.Senders+c.Targets+1 {
		t.Errorf("got %d reports, %v; want one for each host and one at the start", next, err)
	}
}

func TestInterruptedEnrolment(t *testing.T) {
	r := newRig(t)
	ctx, interrupt := context.WithCancel(t.Context())
	c := small(r.url, 1)
	c.Senders = 50
	c.Show = func(p load.Progress) {
		if p.Hosts == 3 {
			interrupt()
		}
	}
	_, err := load.Run(ctx, c)
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "remain enrolled") {
		t.Errorf("got %v; want the interrupt, and how many hosts stay", err)
	}
}

// A relay that restarts under load loses and duplicates nothing, and the report shows an outage.
func TestRestart(t *testing.T) {
	r := newRig(t)
	c := small(r.url, 1_000_000) // runs until it is interrupted, so it cannot end before the restart
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	failed := make(chan struct{}, 1)
	c.Pause = func(ctx context.Context, d time.Duration) error {
		if d >= load.FirstRetryDelay { // not the pause after an empty page
			select {
			case failed <- struct{}{}:
			default:
			}
		}
		return shortPause(ctx, d)
	}
	var restartedAt int64 // the number of items until then
	c.Interval = time.Millisecond
	c.Show = func(p load.Progress) {
		if p.Phase != "load" || p.Items < restartedAt+50 {
			return
		}
		if restartedAt > 0 {
			interrupt()
			return
		}
		restartedAt = p.Items
		r.Stop()
		select {
		case <-failed: // discard an earlier signal
		default:
		}
		<-failed
		r.Start()
	}
	p, err := load.Run(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	n := p.Totals.Pushed
	testkit.Equal(t, "verdict", p.Verdict, load.VerdictInterrupted) // any problem has a worse one
	testkit.Equal(t, "items held, pulled, acked", [3]int64{p.Totals.Accepted + p.Totals.Duplicates, p.Totals.Pulled, p.Totals.Acked}, [3]int64{n, n, n})
	if o := p.Outages; restartedAt == 0 || o.Count < 1 || o.Seconds <= 0 || o.LongestS > o.Seconds || o.CallsLost < 1 || p.Totals.Retries < 1 {
		t.Errorf("got %+v, %d retries; want an outage", o, p.Totals.Retries)
	}
}

// If an unpublished limit rejects part of the load, the report names it.
func TestLimited(t *testing.T) {
	p := simulate(t, small(load.DefaultURL, 150), func(o *relay.Options) { o.Limits.PushesPerMinute = 5 })
	testkit.Equal(t, "verdict", p.Verdict, load.VerdictLimited)
	testkit.Equal(t, "accepted, pulled, refused", [3]int64{p.Totals.Accepted, p.Totals.Pulled, p.RefusedItems["rate"]}, [3]int64{10, 10, 140})
	if len(p.Limited) != 1 || p.Limited[0] != (load.Limited{Limit: "pushes_per_minute", Count: 140, Variable: "MBX_RELAY_LIMIT_PUSHES_PER_MINUTE", Want: 150}) {
		t.Errorf("got %+v; want the pushes a minute", p.Limited)
	}
}

// A relay with the settings that NoRelayError lists accepts the load.
func TestSettings(t *testing.T) {
	c := small("http://127.0.0.1:1", 500)
	c.Batch, c.Backlog = 250, 2500
	_, err := load.Run(t.Context(), c)
	var none *load.NoRelayError
	if !errors.As(err, &none) {
		t.Fatalf("got %v; want no relay", err)
	}
	lifted := ""
	r := newRig(t, func(o *relay.Options) {
		o.Limits = relay.DefaultLimits()
		for _, f := range relay.LimitFields(&o.Limits) {
			for _, s := range none.Settings {
				if value, ok := strings.CutPrefix(s, "MBX_RELAY_LIMIT_"+strings.ToUpper(f.Name)+"="); ok {
					*f.Value = testkit.Must(strconv.ParseInt(value, 10, 64))
					lifted += f.Name + " "
				}
			}
		}
	})
	testkit.Equal(t, "limits lifted", lifted, "max_batch max_sender_items enrol_per_minute ")
	c.URL = r.url
	p, err := load.Run(t.Context(), c)
	if err != nil || p.Verdict != load.VerdictOK {
		t.Errorf("got %v, %s; want it let through", err, p.Headline)
	}
}

func TestEnrolment(t *testing.T) {
	tests := []struct {
		name   string
		change func(*relay.Options)
		want   string
	}{
		{"over the rate", func(o *relay.Options) { o.Limits.EnrolPerMinute = 4 }, "start it with MBX_RELAY_LIMIT_ENROL_PER_MINUTE=10000"},
		{"relay full", func(o *relay.Options) { o.Limits.Enrolments = 2 }, "MBX_RELAY_LIMIT_ENROLMENTS"},
		{"accounts only", func(o *relay.Options) { o.Authority = denyAll{} }, "MBX_RELAY_AUTHORITY=host-key"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := small(newRig(t, tt.change).url, 1)
			c.Enrol = moment
			if _, err := load.Run(t.Context(), c); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v; want %q", err, tt.want)
			}
		})
	}
}

// denyAll is an authority that denies every enrolment.
type denyAll struct{}

func (denyAll) Authorize(context.Context, relay.Applicant) (relay.Grant, error) {
	return relay.Grant{Reason: "no token"}, nil
}
