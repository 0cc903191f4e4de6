package alert_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func at(clock string) time.Time {
	t, err := time.Parse("2006-01-02 15:04", clock)
	if err != nil {
		panic(err)
	}
	return t
}

var (
	night  = alert.Quiet{From: 22 * time.Hour, To: 7 * time.Hour}
	siesta = alert.Quiet{From: 13 * time.Hour, To: 15 * time.Hour}
)

// The first rule that matches an alert's kind and a channel decides whether and when the
// channel gets the alert.
func TestRules(t *testing.T) {
	t.Parallel()
	urgent := alert.Rule{Kinds: []string{"store-full"}, Channels: []string{"ops"}}
	for _, tt := range []struct {
		name  string
		rules []alert.Rule
		kind  string
		at    string
		want  string
	}{
		{"no rules: every channel, at once", nil, "summary", "2026-10-02 23:00", "mail 10-02 23:00, ops 10-02 23:00"},
		{"a rule for all", []alert.Rule{{}}, "summary", "2026-10-02 23:00", "mail 10-02 23:00, ops 10-02 23:00"},
		{"a rule for another kind", []alert.Rule{urgent}, "summary", "2026-10-02 23:00", ""},
		{"a rule for one channel", []alert.Rule{urgent}, "store-full", "2026-10-02 23:00", "ops 10-02 23:00"},
		{"quiet before midnight", []alert.Rule{{Quiet: night}}, "summary", "2026-10-02 23:00", "mail 10-03 07:00, ops 10-03 07:00"},
		{"quiet after midnight", []alert.Rule{{Quiet: night}}, "summary", "2026-10-03 06:59", "mail 10-03 07:00, ops 10-03 07:00"},
		{"quiet begins", []alert.Rule{{Quiet: night}}, "summary", "2026-10-02 22:00", "mail 10-03 07:00, ops 10-03 07:00"},
		{"quiet is over", []alert.Rule{{Quiet: night}}, "summary", "2026-10-03 07:00", "mail 10-03 07:00, ops 10-03 07:00"},
		{"quiet by day", []alert.Rule{{Quiet: siesta}}, "summary", "2026-10-02 14:00", "mail 10-02 15:00, ops 10-02 15:00"},
		{"before a quiet by day", []alert.Rule{{Quiet: siesta}}, "summary", "2026-10-02 12:59", "mail 10-02 12:59, ops 10-02 12:59"},
		{"what is urgent has a rule of its own", []alert.Rule{urgent, {Quiet: night}}, "store-full", "2026-10-02 23:00", "mail 10-03 07:00, ops 10-02 23:00"},
		{"the first rule counts", []alert.Rule{{Quiet: night}, urgent}, "store-full", "2026-10-02 23:00", "mail 10-03 07:00, ops 10-03 07:00"},
		{"a kind of a newer version", []alert.Rule{{}}, "flood", "2026-10-02 12:00", "mail 10-02 12:00, ops 10-02 12:00"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			mail, ops := &fakeChannel{name: "mail"}, &fakeChannel{name: "ops"}
			o := newRig(t, alert.Settings{Channels: []alert.Channel{mail, ops}, Rules: tt.rules})
			mail.now, ops.now = o.clock.Now, o.clock.Now
			o.clock.Set(at(tt.at))
			o.alert(tt.kind, "", "word")
			o.pass()
			for range 18 {
				o.clock.Set(o.clock.Now().Truncate(time.Hour).Add(time.Hour))
				o.pass()
			}
			var got []string
			for _, d := range o.list() {
				got = append(got, d.Channel+" "+d.StartedAt.Format("01-02 15:04"))
			}
			slices.Sort(got)
			testkit.Equal(t, "sent", strings.Join(got, ", "), tt.want)
		})
	}
}

// The first alert is sent at once. Those of the following hour are sent together at the end
// of that hour.
func TestRepeatsAreGrouped(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, to(singlePart{c}))
	c.now = o.clock.Now
	o.alert("backup-failed", "backup", "no room")
	o.alert("backup-failed", "drill", "another subject")
	o.pass()
	for range 15 { // one every ten minutes
		o.runFor(10*time.Minute, time.Minute)
		o.alert("backup-failed", "backup", "no room still")
	}
	o.runFor(2*time.Hour, time.Minute)
	var got []string
	for i, text := range c.arrived {
		first, rest, _ := strings.Cut(text, "\n")
		got = append(got, fmt.Sprintf("%s %s (%d lines)", c.times[i].UTC().Format("15:04"), first, strings.Count(rest, "\n")+min(len(rest), 1)))
	}
	testkit.Equal(t, "told", strings.Join(got, "\n"), `12:00 no room (0 lines)
12:00 another subject (0 lines)
13:00 5 alerts since 2026-10-02 12:10 UTC: (5 lines)
14:00 6 alerts since 2026-10-02 13:00 UTC: (6 lines)
15:00 4 alerts since 2026-10-02 14:00 UTC: (4 lines)`)
}

// After a delivery that reached no recipient, the next alert is sent within ten minutes.
func TestFailedDeliveryShortensRepeat(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		cues  []sendResult // results for the first alert, which has two parts
		after time.Duration
		want  time.Duration // delay after the first alert
	}{
		{"all of it arrived", []sendResult{fine, fine}, time.Minute, 168 * time.Hour},
		{"a part arrived", []sendResult{fine, blocked}, time.Minute, 168 * time.Hour},
		{"it may have arrived", []sendResult{timedOut}, time.Minute, 168 * time.Hour},
		{"it failed", []sendResult{blocked}, time.Minute, 10 * time.Minute},
		{"it failed an hour ago", []sendResult{blocked}, time.Hour, time.Hour},
	} {
		c := &fakeChannel{name: "ops", cues: tt.cues}
		o := newRig(t, alert.Settings{Channels: []alert.Channel{c}, Rules: []alert.Rule{{Repeat: 168 * time.Hour}}})
		o.alert("backup-failed", "backup", "p1 p2")
		o.pass()
		o.runFor(tt.after, time.Minute)
		o.alert("backup-failed", "backup", "q1 q2")
		o.pass()
		d := o.list()[1]
		if d.State == store.DeliveryDelivered {
			d.NextAt = d.StartedAt
		}
		testkit.Equal(t, tt.name, d.NextAt.Sub(noon), tt.want)
	}
}

// Only an alert that is sent late gets a timestamp.
func TestLateAlertHasTimestamp(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, to(singlePart{c}))
	for range 3 {
		o.alert("disk-low", "", "no room")
		o.pass()
		o.clock.Advance(20 * time.Minute)
	}
	o.alert("summary", "", "away for long")
	o.clock.Advance(24 * time.Hour)
	o.pass()
	testkit.Equal(t, "told", strings.Join(c.arrived, "\n"), `no room
2 alerts since 2026-10-02 12:20 UTC:
2026-10-02 12:20 no room
2026-10-02 12:40 no room
2026-10-02 13:00 UTC: away for long`)
}

// A delivery that has been tried keeps its text, because parts of it may have arrived. New
// alerts go into a later delivery.
func TestRepeatJoinsOnlyUntriedDelivery(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{fine, refused}}
	o := newRig(t, to(c))
	o.alert("disk-low", "", "p1 p2")
	o.pass()
	o.alert("disk-low", "", "q1 q2")
	o.runFor(10*time.Second, 5*time.Second)
	testkit.Equal(t, "arrived", c.count(), "p1×1 p2×1")
	o.runFor(2*time.Hour, time.Minute)
	testkit.Equal(t, "arrived later", c.count(), "p1×1 p2×1 q1×1 q2×1")
}

// A retry that falls in a quiet period waits for its end.
func TestRetriesAreQuiet(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{refused}}
	o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{c}}, Rules: []alert.Rule{{Quiet: night}}})
	c.now = o.clock.Now
	o.clock.Set(at("2026-10-02 21:59").Add(59 * time.Second))
	o.alert("summary", "", "word")
	o.pass()
	testkit.Equal(t, "next", o.onlyDelivery().NextAt.Format("01-02 15:04"), "10-03 07:00")
}

// Quiet periods do not delay tests and resends, even across retries and restarts.
func TestOperatorRequestsIgnoreQuiet(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, asked string }{{"in a quiet time", "2026-10-02 23:00"}, {"before one", "2026-10-02 21:59"}} {
		for _, test := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, a test %v", tt.name, test), func(t *testing.T) {
				t.Parallel()
				c := &fakeChannel{name: "ops", mark: "a", cues: []sendResult{fine, refused, refused, refused, refused}}
				o := newRig(t, alert.Settings{Channels: []alert.Channel{c}, Rules: []alert.Rule{{Quiet: night}}})
				c.now = o.clock.Now
				asked := at(tt.asked)
				o.clock.Set(asked)
				if test {
					c.cues = c.cues[1:]
					_, err := o.addTest("ops", "ann")
					testkit.NoError(t, err)
				} else {
					o.update(func(tx store.Tx) error {
						return tx.PutDelivery(store.Delivery{ID: "A", Channel: "ops", Kind: "summary", Text: "p1 p2", Alerts: 1, State: store.DeliveryFailed, CreatedAt: noon, EndedAt: noon})
					})
					testkit.NoError(t, o.resolve("A", alert.AsResend))
				}
				o.pass()
				o.runFor(time.Minute, time.Second)
				o.start()
				o.runFor(15*time.Minute, time.Second)
				d := o.onlyDelivery()
				testkit.Equal(t, "a quarter of an hour later", fmt.Sprintf("%s after %d attempts in %v", d.State, d.Attempts, d.StartedAt.Sub(asked)), "delivered after 5 attempts in 12m30s")
				if !test {
					testkit.Equal(t, "arrived", c.count(), "p1×1 p2×1")
				}
			})
		}
	}
}

// A pending delivery that no longer matches a rule is discarded, unless the operator requested it.
func TestDeliveryWithoutRuleIsDiscarded(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		cues  []sendResult // results of the first attempt
		at    string
		asked bool
		want  string
	}{
		{"held by a quiet time", nil, "2026-10-02 23:00", false, "discarded: no rule sends this kind to the channel any more"},
		{"refused before one", []sendResult{refused}, "2026-10-02 21:59", false, "discarded: no rule sends this kind to the channel any more"},
		{"asked for", nil, "2026-10-02 23:00", true, "delivered:  word×1"},
		{"asked for and refused", []sendResult{refused}, "2026-10-02 23:00", true, "delivered:  word×1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			stays, gone := &fakeChannel{name: "stays"}, &fakeChannel{name: "gone", cues: tt.cues}
			o := newRig(t, alert.Settings{Channels: []alert.Channel{stays, gone}, Rules: []alert.Rule{{Quiet: night}}})
			o.clock.Set(at(tt.at))
			o.alert("summary", "", "word")
			o.pass()
			to := func(channel string) store.Delivery {
				all := o.list()
				return all[slices.IndexFunc(all, func(d store.Delivery) bool { return d.Channel == channel })]
			}
			if tt.asked {
				testkit.NoError(t, o.resolve(to("gone").ID, alert.AsResend))
				if tt.cues != nil {
					o.pass()
				}
			}
			o.set.Rules = []alert.Rule{{Channels: []string{"stays"}, Quiet: night}}
			o.start()
			o.runFor(10*time.Hour, 5*time.Second)
			d := to("gone")
			testkit.Equal(t, "to the channel", strings.TrimSpace(d.State+": "+d.Error+" "+gone.count()), tt.want)
			testkit.Equal(t, "to the one that the rule names", to("stays").State+" "+stays.count(), "delivered word×1")
		})
	}
}

// A delivery that came due while the relay was down still waits if the relay returns in a
// quiet period.
func TestQuietHoldsOverdueDelivery(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, alert.Settings{Channels: []alert.Channel{c}, Rules: []alert.Rule{{Quiet: night}}})
	o.update(func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{ID: "A", Channel: "ops", Kind: "summary", Text: "word", Alerts: 1, State: store.DeliveryPending, CreatedAt: noon, NextAt: noon})
	})
	o.clock.Set(at("2026-10-03 02:00"))
	o.pass()
	testkit.Equal(t, "arrived", c.count(), "")
	testkit.Equal(t, "due", o.onlyDelivery().NextAt.Format("01-02 15:04"), "10-03 07:00")
	o.clock.Set(at("2026-10-03 07:00"))
	o.pass()
	testkit.Equal(t, "arrived in the morning", c.count(), "word×1")
}
