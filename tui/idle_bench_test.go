package tui

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// newFleetRelay returns a relay on which every host is offline with mail, and the first has mail from 500 others.
func newFleetRelay(b *testing.B, n int) *realRelay {
	r := newRealRelayWith(b, func(o *relay.Options) { o.Limits.EnrolPerMinute = int64(n) })
	hosts := make([]*wiretest.Host, n)
	for i := range hosts {
		r.now = r.now.Add(time.Duration(i*7919%1000) * time.Millisecond)
		hosts[i] = r.enrol(fmt.Sprintf("worker-%05d.example.org", i))
		r.pullAs("0.13.0", hosts[i])
		r.sent %= 9000 // an ID has four digits for it
		r.sendMessage(hosts[i/2], hosts[i])
		if i < 500 {
			r.sendMessage(hosts[i], hosts[0])
		}
	}
	r.watch(relay.MinWatchAfter, hosts[n-4:]...)
	r.serve(15 * time.Minute)
	for _, job := range []string{admin.JobSweep, admin.JobBackup, admin.JobDrill} { // their results are in the status
		run := testkit.Must(r.local.StartJob(b.Context(), jobs.Request{Job: job, By: "cli:test"}))
		testkit.WaitUntil(b, job, func() bool { return testkit.Must(r.local.Run(b.Context(), run.ID)).Outcome != "" })
	}
	return r
}

// BenchmarkIdleTraffic reports the bytes a second that an idle TUI sends and receives, with 10,000
// hosts. Its clock is injected, so the figures do not depend on the machine's speed.
func BenchmarkIdleTraffic(b *testing.B) {
	r := newFleetRelay(b, 10_000)
	for _, tt := range []struct{ name, keys string }{
		{"overview", "1"},
		{"queues", "2"},
		{"queues at the end", "2 G"},
		{"queue at the end", "2 enter G"},
		{"senders of a queue", "2 enter o"},
		{"hosts", "3"},
		{"hosts at the end", "3 G"},
		{"hosts sorted", "3 s G"},
		{"hosts filtered", "3 / 99 enter G"},
		{"hosts filtered by two words", "3 / worker space 99 enter G"},
		{"hosts marked", "3 A"},
		{"host", "3 G enter"},
		{"quarantine", "4"},
		{"backups", "5"},
		{"jobs", "6"},
		{"log", "7 G"},
		{"items at the end", ": items enter G"},
		{"items filtered", ": items enter / 09999 enter"},
		{"messages", ": trace space since:12h enter"},
		{"stats", ": stats space 30d enter"},
	} {
		b.Run(tt.name, func(b *testing.B) {
			s := overTCP(b, r.local)
			s.now = r.now
			s.resize(140, 50) // with a preview
			for _, key := range strings.Fields(tt.keys) {
				s.press(strings.ReplaceAll(key, "space", " "))
			}
			var rate float64
			var interval time.Duration
			for b.Loop() {
				rate, interval = s.idleRate(time.Minute)
			}
			s.lacks("annot ").lacks("✗ REQUEST FAILED")
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(rate, "bytes/s")
			b.ReportMetric(interval.Seconds(), "s/refresh")
			target := listTarget
			if s.app.isOnOverview() {
				target = overviewTarget
			}
			if rate >= float64(target) {
				b.Errorf("got %.0f bytes a second; want under %d", rate, target)
			}
		})
	}
}
