package tui

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// newLongListService returns a service with at least kit.MaxRows rows in its main lists.
func newLongListService() *fakeService {
	f := newFullService()
	q, it, e := f.queues[1], f.items[0], f.enrolments[0]
	for i := range kit.MaxRows {
		h := hostNamed(i+100, fmt.Sprintf("host-%05d", i))
		q.Target, e.Host = h, h
		it.ItemRef = relay.ItemRef{Target: f.queues[0].Target.Key, Seq: int64(i + 1), ID: fmt.Sprintf("01J8ZQ6YZZZZZZZZZZZZZZ%04d", i)}
		held := it
		held.Held = &admin.Hold{At: clock, Actor: "cli:ann", Reason: "looks odd"}
		f.queues, f.enrolments, f.items = append(f.queues, q), append(f.enrolments, e), append(f.items, it)
		f.quarantine = append(f.quarantine, admin.Quarantined{Kind: admin.QuarantineHeld, Item: &held})
	}
	return f
}

// BenchmarkViewOfLists draws each list at 200×60 with kit.MaxRows rows loaded.
func BenchmarkViewOfLists(b *testing.B) {
	for _, bb := range []struct {
		name string
		at   int
		open []string
	}{
		{"queues", atQueues, nil},
		{"items", atQueues, []string{"enter"}},
		{"item", atQueues, []string{"enter", "enter"}},
		{"enrolments", atHosts, nil},
		{"host", atHosts, []string{"enter"}},
		{"quarantine", atQuarantine, nil},
		{"backups", atBackups, nil},
		{"dialog", atHosts, []string{"x"}},
	} {
		b.Run(bb.name, func(b *testing.B) {
			s := newDriver(b, newLongListService())
			s.resize(200, 60)
			s.showTab(bb.at).press(bb.open...)
			s.press("G")
			for b.Loop() {
				_ = s.view()
			}
			b.ReportMetric(b.Elapsed().Seconds()*1000/float64(b.N), "ms/view")
		})
	}
}
