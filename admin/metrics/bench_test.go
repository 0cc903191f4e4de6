package metrics_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// A scrape should cost the same with one item as with 100,000.
func BenchmarkScrape(b *testing.B) {
	cost := map[int]float64{}
	for _, items := range []int{1, 100_000} {
		b.Run(fmt.Sprint("items=", items), func(b *testing.B) {
			r := newRig(b)
			fill(b, r.SQLite, items)
			r.scrape()
			for b.Loop() {
				r.Clock.Advance(time.Second)
				if status, text := get(r.metrics); status != 200 || len(text) < 1000 {
					b.Fatalf("got %d", status)
				}
			}
			cost[items] = float64(b.Elapsed()) / float64(b.N)
			if one := cost[1]; items > 1 && one > 0 {
				b.ReportMetric(cost[items]/one, "of-one-item")
			}
		})
	}
}

// BenchmarkPush compares the median time of a push over HTTP with and without metrics. The
// two relays alternate, because disk speed varies.
func BenchmarkPush(b *testing.B) {
	rigs := [2]*rig{newRig(b), newRig(b, func(o *server.Options) { o.Answered = nil })}
	rigs[1].quiet.Store(true)
	var hosts [2][2]*wiretest.Host
	for i, r := range rigs {
		hosts[i] = [2]*wiretest.Host{r.enrol("alpha"), r.enrol("beta")}
	}
	var took [2][]time.Duration
	for n := 0; b.Loop(); n++ {
		for turn := range rigs {
			i := (n + turn) % 2
			body := mail(hosts[i][0], hosts[i][1])
			began := time.Now()
			if status, text := rigs[i].push(hosts[i][0], body); status != 200 {
				b.Fatalf("got %d %s", status, text)
			}
			took[i] = append(took[i], time.Since(began))
		}
	}
	for i := range took {
		slices.Sort(took[i])
	}
	half := len(took[0]) / 2
	b.ReportMetric(float64(took[0][half])/float64(took[1][half]), "of-one-that-counts-nothing")
}

// BenchmarkCount measures recording one request and one commit.
func BenchmarkCount(b *testing.B) {
	r := newRig(b)
	a := server.CompletedRequest{Method: "POST", Route: "/v2/relay/items", Status: 200, Took: 3 * time.Millisecond}
	for b.Loop() {
		r.metrics.ObserveRequest(a)
		r.metrics.ObserveCommit(1, 3*time.Millisecond, 2*time.Millisecond, false)
	}
}
