package relay_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// BenchmarkPurge purges 20,000 items among 220,000 dedup rows while another host pushes.
func BenchmarkPurge(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		r := newRig(b, withAccounts, limits(func(l *relay.Limits) { l.PushesPerMinute, l.MaxQueueItems, l.MaxSenderItems = 1e6, 1e6, 1e6 }))
		ann, bob, eve := r.enrol("ann", "acme"), r.enrol("bob"), r.enrol("eve")
		r.insertMany(ann, bob, 10_000)
		r.insertMany(bob, ann, 10_000)
		for i := range 20 {
			r.insertMany(r.enrol(fmt.Sprint("host", i)), eve, 10_000)
			r.ack(eve, int64(i+1)*10_000)
		}
		b.StartTimer()
		purged := make(chan relay.PurgeCounts, 1)
		go func() { purged <- r.purge("acme") }()
		var took []time.Duration
		for len(purged) == 0 {
			it, start := mail(bob, eve), time.Now()
			r.pushed(bob, it, "accepted")
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		b.ReportMetric(took[len(took)/2].Seconds()*1000, "median-push-ms")
		b.ReportMetric(took[len(took)-1].Seconds()*1000, "slowest-push-ms")
	}
}
