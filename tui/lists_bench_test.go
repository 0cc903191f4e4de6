package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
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

// keyLimit is the time within which a key press must be drawn.
const keyLimit = 50 * time.Millisecond

// newFleetService has hosts with a queue each, and 12 former keys.
func newFleetService(hosts int) *fakeService {
	f := newFullService()
	q, e := f.queues[1], f.enrolments[1]
	for i := range hosts * 13 {
		key := wire.PublicKey{byte(i >> 16), byte(i >> 8), byte(i), 9}
		e.Host = admin.Host{Key: key, Fingerprint: key.Fingerprint(), Name: fmt.Sprintf("worker-%05d.agents.frankfurt.example.org", i/13)}
		e.RevokedAt, e.RotatedTo, e.LastSeen = clock, q.Target, clock.Add(-time.Duration(i*7919%100_000)*time.Second)
		if i%13 == 0 {
			q.Target, e.RevokedAt, e.RotatedTo = e.Host, time.Time{}, admin.Host{}
			f.queues = append(f.queues, q)
		}
		f.enrolments = append(f.enrolments, e)
	}
	return f
}

// unfilteredLists pages through the long lists without the fake's scan, which would take most of the run.
type unfilteredLists struct{ *fakeService }

func (f unfilteredLists) Enrolments(_ context.Context, q admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	return pageOf(f.enrolments, q.Paging)
}

func (f unfilteredLists) Queues(_ context.Context, q admin.QueueFilter) (admin.Page[admin.Queue], error) {
	return pageOf(f.queues, q.Paging)
}

// BenchmarkKeyPress measures the time from a key to its picture, with all rows loaded. The app
// handles one message at a time, so a key may also wait for a response that came just before it.
// "ms/key" is therefore the slowest key plus the slowest response, in the median round.
func BenchmarkKeyPress(b *testing.B) {
	for _, hosts := range []int{100, 10_000} {
		fleet := unfilteredLists{newFleetService(hosts)}
		for _, keys := range []string{"1", "2 G", "3 G", "3 s G", "3 A"} {
			b.Run(fmt.Sprintf("%d hosts/%s", hosts, keys), func(b *testing.B) {
				s := newDriver(b, fleet, withColour)
				s.resize(140, 40)
				s.press(strings.Fields(keys)...)
				if keys != "1" {
					s.sees(fmt.Sprintf("(%d)", hosts+40))
				}
				var rounds []time.Duration
				for b.Loop() {
					var slowest latencies
					for _, key := range []string{"k", "j", "pgdown", " ", " ", "r"} {
						slowest.handle(s, keyNamed(key))
					}
					rounds = append(rounds, slowest.key+slowest.response)
				}
				slices.Sort(rounds)
				median := rounds[len(rounds)/2]
				b.ReportMetric(median.Seconds()*1000, "ms/key")
				if median > keyLimit {
					b.Errorf("a key took %s; want at most %s", median, keyLimit)
				}
			})
		}
	}
}

// latencies has the longest times that the app took to handle a message and draw the result.
type latencies struct{ key, response time.Duration }

// handle is like driver.send, and times all but the commands, which run in the background.
func (l *latencies) handle(s *driver, msg tea.Msg) {
	var cmds []tea.Cmd
	if batch, ok := msg.(tea.BatchMsg); ok {
		cmds = batch
	} else if msg != nil {
		slowest, began := &l.response, time.Now()
		if _, ok := msg.(tea.KeyMsg); ok {
			slowest = &l.key
		}
		next, cmd := s.app.handleMsg(msg)
		s.app, cmds = next, []tea.Cmd{cmd}
		_ = s.view()
		*slowest = max(*slowest, time.Since(began))
	}
	for _, cmd := range cmds {
		if cmd != nil {
			l.handle(s, cmd())
		}
	}
}
