package embedded_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// BenchmarkPushEvidence compares pushes of 3 KiB items with and without evidence. The two
// relays alternate, so that other load on the machine affects both equally.
func BenchmarkPushEvidence(b *testing.B) {
	for _, batch := range []int{1, 100} {
		b.Run(fmt.Sprintf("%d items", batch), func(b *testing.B) {
			unbounded := func(o *relay.Options) {
				o.Limits.MaxQueueItems, o.Limits.MaxSenderItems, o.Limits.MaxQueueBytes, o.Limits.MaxSenderBytes = 1e9, 1e9, 1e12, 1e12
				o.Limits.PushesPerMinute = 1e9
			}
			type side struct {
				*rig
				from, to *wiretest.Host
				took     time.Duration
			}
			sides := []*side{{rig: newRig(b, unbounded)}, {rig: newRig(b, unbounded, func(o *relay.Options) { o.Observers = []relay.Observer{embedded.Producer{}} })}}
			for _, s := range sides {
				s.from, s.to = s.Enrol("from"), s.Enrol("to")
			}
			body, n := strings.Repeat("x", 900), 0
			for b.Loop() {
				for i := range sides {
					s := sides[(i+n)%2] // alternate which goes first
					items := make([]wire.PushItem, batch)
					for i := range items {
						items[i] = mail(s.from, s.to, body)
					}
					began := time.Now()
					s.push(s.from, items...)
					s.took += time.Since(began)
				}
				n++
			}
			for i, name := range []string{"without", "with"} {
				b.ReportMetric(float64(sides[i].took.Microseconds())/float64(n*batch), "µs/item-"+name)
			}
			b.ReportMetric(float64(sides[1].took)/float64(sides[0].took), "x")
			b.ReportMetric(0, "ns/op")
		})
	}
}
