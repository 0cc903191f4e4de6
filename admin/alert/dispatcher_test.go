package alert_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// gaps formats the intervals between consecutive times.
func gaps(times []time.Time) string {
	var all []string
	for i := 1; i < len(times); i++ {
		all = append(all, times[i].Sub(times[i-1]).String())
	}
	return strings.Join(all, " ")
}

func repeated(q sendResult, n int) (all []sendResult) {
	for range n {
		all = append(all, q)
	}
	return all
}

// Retries wait 5 s, 25 s, 2 min and then 10 min each, or longer if the service asks. After
// a day the delivery fails, and it stays in the store.
func TestRetries(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(refused, 1000)}
	c.cues[5].err = &alert.SendError{Class: alert.NotSent, RetryAfter: 40 * time.Minute, Err: errors.New("too many requests")}
	o := newRig(t, to(c))
	c.now = o.clock.Now
	o.alert("backup-failed", "", "word")
	o.pass()
	o.runFor(5*time.Minute, 5*time.Second)
	o.runFor(115*time.Minute, 30*time.Second)
	testkit.Equal(t, "waits", gaps(c.times), "5s 25s 2m0s 10m0s 10m0s 40m0s 10m0s 10m0s 10m0s 10m0s 10m0s")
	o.runFor(21*time.Hour+50*time.Minute, 5*time.Minute)
	testkit.Equal(t, "state before it is a day old", o.onlyDelivery().State, store.DeliveryPending)
	o.runFor(30*time.Minute, time.Minute)
	d := o.onlyDelivery()
	testkit.Equal(t, "state after a day", d.State+": "+d.Error, "failed: connection refused")
	if old := d.EndedAt.Sub(d.CreatedAt); old < 24*time.Hour || old > 24*time.Hour+10*time.Minute {
		t.Errorf("given up: got it %s old; want a day", old)
	}
	o.runFor(60*24*time.Hour, 6*time.Hour)
	testkit.Equal(t, "state after two months", o.onlyDelivery().State, store.DeliveryFailed)
	c.cues = nil
	testkit.NoError(t, o.resolve(d.ID, alert.AsResend))
	o.pass()
	testkit.Equal(t, "after a resend", o.onlyDelivery().State+" "+c.count(), "delivered word×1")
}

// An alert that is already a day old at its first attempt, because the relay was down, is
// still retried.
func TestHeldForADayIsStillTried(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(refused, 6)}
	o := newRig(t, to(c))
	o.alert("backup-failed", "", "word")
	o.clock.Advance(48 * time.Hour)
	o.pass()
	o.runFor(time.Hour, 5*time.Second)
	testkit.Equal(t, "arrived", c.count(), "word×1")
}

// If a service always asks for an hour's wait, most of a long queue never gets an attempt.
// Those deliveries fail after a day, while the one being tried gets its remaining attempts.
func TestQueueFailsAfterADayOfErrors(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(tooMany, 1000)}
	o := newRig(t, to(singlePart{c}))
	c.now = o.clock.Now
	o.addAlerts(100, hostSubject)
	o.pass()
	o.runFor(23*time.Hour, 10*time.Minute)
	n := o.countBy(byState)
	testkit.Equal(t, "before they are a day old", fmt.Sprint(n), "map[pending:100]")
	o.runFor(3*time.Hour, 10*time.Minute)
	n = o.countBy(byStateAndError)
	testkit.Equal(t, "after a day", fmt.Sprint(n), "map[failed: the channel has accepted no alerts for a day:99 pending: too many requests:1]")
	o.runFor(10*time.Hour, 10*time.Minute)
	n = o.countBy(byStateAndError)
	testkit.Equal(t, "half a day later", fmt.Sprint(n), "map[failed: the channel has accepted no alerts for a day:99 failed: too many requests:1]")
}

// Deliveries that waited while the machine was suspended do not fail because of errors from
// before the suspension.
func TestQueueIsTriedAfterASleep(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		before, sleep time.Duration
		again         int // failures after the suspension
	}{
		{"that began after many failures", 20 * time.Hour, 10 * time.Hour, 0},
		{"that began after one", time.Minute, 48 * time.Hour, 0},
		{"after which the channel fails again", time.Minute, 48 * time.Hour, 3},
	} {
		c := &fakeChannel{name: "ops", cues: repeated(tooMany, 1000)}
		o := newRig(t, to(singlePart{c}))
		o.addAlerts(5, hostSubject)
		o.pass()
		o.runFor(tt.before, 10*time.Minute)
		o.clock.Advance(tt.sleep)
		c.cues = c.cues[:tt.again]
		o.pass()
		o.runFor(5*time.Hour, 10*time.Minute)
		testkit.Equal(t, tt.name, len(c.arrived), 5)
	}
}

// Other channels are served while one hangs. The hanging channel sends one delivery to
// review and then pauses.
func TestHangingChannelDelaysNoOther(t *testing.T) {
	t.Parallel()
	mail := make(chan string, 3)
	hanging := &fakeChannel{name: "hanging", cues: repeated(timedOut, 1000)}
	well := &fakeChannel{name: "well", hook: func(part string) { mail <- part }}
	o := newRig(t, to(hanging, well))
	hanging.hook = func(string) { // block until the other channel has received everything
		for range 3 {
			<-mail
		}
		hanging.hook = nil
	}
	for i := range 3 {
		o.alert("deny-list", fmt.Sprint(i), fmt.Sprint("p", i))
	}
	o.pass()
	testkit.Equal(t, "arrived at the other one", well.count(), "p0×1 p1×1 p2×1")
	counts := func() string {
		n := map[string]int{}
		for _, d := range o.list() {
			if d.Channel == "hanging" {
				n[d.State]++
			}
		}
		return fmt.Sprint(n)
	}
	testkit.Equal(t, "at the hanging one", counts(), "map[needs-review:1 pending:2]")
	well.hook = nil
	o.addAlerts(20, hostSubject)
	o.runFor(time.Hour, 5*time.Second)
	testkit.Equal(t, "at the hanging one an hour later", counts(), "map[needs-review:9 pending:14]")
	hanging.cues = nil
	o.runFor(time.Hour, 5*time.Second)
	testkit.Equal(t, "once it is well", counts(), "map[delivered:14 needs-review:9]")
}

// An alert that is raised while one channel hangs reaches the others promptly, in the same pass.
func TestHangingChannelDelaysNoNewAlert(t *testing.T) {
	alert.UsePassTimers(t)
	synctest.Test(t, func(t *testing.T) {
		hanging, well := &fakeChannel{name: "hanging"}, &fakeChannel{name: "well", now: time.Now}
		hanging.hook = func(string) { time.Sleep(15 * time.Second) }
		o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{hanging}, singlePart{well}},
			Rules: []alert.Rule{{Kinds: []string{"summary"}, Channels: []string{"hanging"}}, {Kinds: []string{"store-full"}, Channels: []string{"well"}}}})
		o.alert("summary", "", "word")
		begun := time.Now()
		for _, after := range []time.Duration{time.Second, 7 * time.Second} {
			time.AfterFunc(after, func() { o.alert("store-full", after.String(), "urgent") })
		}
		o.pass()
		testkit.Equal(t, "the pass took", time.Since(begun).Round(time.Second), 15*time.Second)
		testkit.Equal(t, "arrived at the hanging one", hanging.count(), "word×1")
		for i, at := range well.times {
			if late := at.Sub(begun) - []time.Duration{time.Second, 7 * time.Second}[i]; late > 2*time.Second {
				t.Errorf("an urgent alert came %s late; want 2s at most", late)
			}
		}
		testkit.Equal(t, "arrived at the other one", well.count(), "urgent×2")
	})
}

// A channel that fails slowly gets one attempt per pass. One that fails at once gets an
// attempt for every due delivery.
func TestSlowFailureSkipsChannelForThePass(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		took time.Duration
		want int
	}{{0, 5}, {15 * time.Second, 1}} {
		c := &fakeChannel{name: "ops", cues: repeated(refused, 5)}
		o := newRig(t, to(singlePart{c}))
		c.now, c.hook = o.clock.Now, func(string) { o.clock.Advance(tt.took) }
		o.addAlerts(5, hostSubject)
		o.pass()
		testkit.Equal(t, fmt.Sprint("attempts of ", tt.took), len(c.times), tt.want)
	}
}

// While a part is being sent, the store already shows the sending state, the start time and
// the parts confirmed so far.
func TestSendingStateIsStoredBeforeEachPart(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{fine, refused}}
	o := newRig(t, to(c))
	var seen []string
	c.hook = func(part string) {
		d := o.onlyDelivery()
		seen = append(seen, fmt.Sprintf("%s: %s since %s, attempt %d, %d parts, %b confirmed", part, d.State, d.StartedAt.Format("05"), d.Attempts, d.Parts, d.Confirmed))
	}
	o.alert("backup-failed", "", "p1 p2 p3")
	o.pass()
	o.runFor(5*time.Second, 5*time.Second)
	testkit.Equal(t, "seen", strings.Join(seen, "\n"), `p1: sending since 00, attempt 1, 3 parts, 0 confirmed
p2: sending since 00, attempt 1, 3 parts, 1 confirmed
p2: sending since 05, attempt 2, 3 parts, 1 confirmed
p3: sending since 05, attempt 2, 3 parts, 11 confirmed`)
}

// With BestEffort, every part is tried and the worst result decides the delivery's state.
func TestWorstPartDecides(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		parts []sendResult
		want  string
	}{
		{[]sendResult{fine, fine, fine}, "delivered 111"},
		{[]sendResult{refused, fine, fine}, "pending 110"},
		{[]sendResult{refused, blocked, fine}, "failed 100"},
		{[]sendResult{blocked, refused, fine}, "failed 100"},
		{[]sendResult{timedOut, blocked, refused}, "needs-review 0"},
		{[]sendResult{refused, blocked, timedOut}, "needs-review 0"},
	} {
		s := to(&fakeChannel{name: "ops", cues: tt.parts})
		s.BestEffort = true
		o := newRig(t, s)
		o.alert("backup-failed", "", "p1 p2 p3")
		o.pass()
		testkit.Equal(t, fmt.Sprint(tt.parts), fmt.Sprintf("%s %b", o.onlyDelivery().State, o.onlyDelivery().Confirmed), tt.want)
	}
}

// Concurrent passes, even of different Couriers, send each alert once.
func TestTwoPassesSendOnce(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, to(c))
	for i := range 40 {
		o.alert("deny-list", fmt.Sprint(i), fmt.Sprint("p", i))
	}
	done := make(chan error)
	for range 4 {
		one := o.courier()
		for range 2 {
			go func() { _, err := one.Pass(context.Background()); done <- err }()
		}
	}
	for range 8 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	testkit.Equal(t, "arrived", fmt.Sprint(len(c.arrived), strings.Count(c.count(), "×1")), "40 40")
}

// A second pass waits for the running one until its context ends.
func TestOnePassAtATime(t *testing.T) {
	t.Parallel()
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, to(singlePart{c}))
	c.hook = func(string) {
		if _, err := o.Pass(cancelled); !errors.Is(err, context.Canceled) {
			t.Errorf("a second pass: got %v; want it to wait", err)
		}
	}
	o.alert("backup-failed", "", "word")
	o.pass()
	testkit.Equal(t, "arrived", c.count(), "word×1")
}

// At shutdown, the part in flight may finish, so that it does not need review. The next
// part does not start.
func TestStopLetsAPartArrive(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	c := &fakeChannel{name: "ops", hook: func(string) { stop() }}
	o := newRig(t, to(c))
	o.alert("backup-failed", "", "p1 p2")
	_, _ = o.Pass(ctx)
	d := o.onlyDelivery()
	testkit.Equal(t, "after the stop", fmt.Sprintf("%s %s %b", c.count(), d.State, d.Confirmed), "p1×1 pending 1")
	o.start()
	o.runFor(time.Minute, 5*time.Second)
	testkit.Equal(t, "after the next start", c.count()+" "+o.onlyDelivery().State, "p1×1 p2×1 delivered")
}

// stuckChannel is a channel whose Send blocks until its context ends.
type stuckChannel struct{ singlePart }

func (stuckChannel) Send(ctx context.Context, _ alert.Message, _ int, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

// A hanging part delays shutdown by five seconds, and a pass by twenty.
func TestHangingSendTimesOut(t *testing.T) {
	alert.UsePassTimers(t)
	for _, stops := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o := newRig(t, to(stuckChannel{singlePart{&fakeChannel{name: "ops"}}}))
			o.alert("backup-failed", "", "word")
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			want := 20 * time.Second
			if stops {
				time.AfterFunc(time.Second, stop)
				want = 6 * time.Second
			}
			begun := time.Now()
			_, _ = o.Pass(ctx)
			testkit.Equal(t, fmt.Sprint("took, stopped ", stops), time.Since(begun).Round(time.Second), want)
			d := o.onlyDelivery()
			testkit.Equal(t, "then", d.State+": "+d.Error, "needs-review: the channel did not report whether the alert arrived")
		})
	}
}

// Pending deliveries of a removed channel fail with that reason.
func TestRemovedChannel(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(refused, 1)}
	o := newRig(t, to(c))
	o.alert("backup-failed", "", "word")
	o.pass()
	o.set = alert.Settings{}
	o.start()
	o.alert("backup-failed", "", "word") // there is no channel to route it to
	o.pass()
	testkit.Equal(t, "alerts left", o.unrouted(), false)
	d := o.onlyDelivery()
	testkit.Equal(t, "then", d.State+": "+d.Error, "failed: the channel was removed from the settings")
	testkit.NoError(t, o.resolve(d.ID, alert.AsResend))
	o.runFor(2*time.Hour, time.Minute)
	testkit.Equal(t, "after a resend", o.onlyDelivery().State, store.DeliveryFailed)
	o.set = to(c)
	o.start()
	testkit.NoError(t, o.resolve(d.ID, alert.AsResend))
	o.pass()
	testkit.Equal(t, "once it is back", o.onlyDelivery().State+" "+c.count(), "delivered word×1")
}

// A faulty channel cannot crash the relay, and its panic or error text is never shown.
func TestFaultyChannel(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		c    alert.Channel
		want string
	}{
		{"panics while it sends", singlePart{&fakeChannel{name: "ops", hook: func(string) { panic("https://" + marker) }}}, "needs-review: internal error: see the relay's log"},
		{"panics while it splits", breaking{singlePart{&fakeChannel{name: "ops"}}}, "failed: internal error: see the relay's log"},
		{"has an error of its own", singlePart{&fakeChannel{name: "ops", cues: []sendResult{{err: errors.New("Post https://" + marker)}}}}, "needs-review: the channel did not report whether the alert arrived"},
		{"makes no parts", partless{singlePart{&fakeChannel{name: "ops"}}}, "failed: the channel cannot split the text into parts"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			o := newRig(t, to(tt.c))
			o.alert("backup-failed", "", "word")
			o.pass()
			d := o.onlyDelivery()
			testkit.Equal(t, "then", d.State+": "+d.Error, tt.want)
			if log := o.log.take(); strings.Contains(log, marker) || !strings.Contains(log, d.ID) {
				t.Errorf("log: got %s; want the delivery, and nothing of the secret", log)
			}
		})
	}
}

type (
	breaking struct{ singlePart }
	partless struct{ singlePart }
)

func (breaking) Split(alert.Message) []string { panic("https://" + marker) }
func (partless) Split(alert.Message) []string { return nil }

// A partly confirmed delivery fails if another version splits its text differently, because
// the missing parts are then unknown.
func TestChangedSplitFailsDelivery(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{fine, refused}}
	o := newRig(t, to(c))
	o.alert("backup-failed", "", "p1 p2")
	o.pass()
	o.set = to(singlePart{c})
	o.start()
	o.runFor(time.Minute, 5*time.Second)
	d := o.onlyDelivery()
	testkit.Equal(t, "then", c.count()+" "+d.State+": "+d.Error, "p1×1 failed: the text now splits into 1 part, not 2, so the missing parts are unknown: forward it yourself, then discard the delivery")
}

// A clock that jumps in either direction causes no duplicates and loses no alerts.
func TestWrongClock(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name         string
		before, then time.Duration // clock jumps after the first attempt and an hour later
	}{
		{"ten years ahead, and back", 87600 * time.Hour, -87600 * time.Hour},
		{"ten years back, and ahead", -87600 * time.Hour, 87600 * time.Hour},
		{"three hours back", -3 * time.Hour, 0},
		{"ten years back", -87600 * time.Hour, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := &fakeChannel{name: "ops", cues: []sendResult{refused, arrived, blocked, fine}}
			o := newRig(t, to(singlePart{c}))
			for _, text := range []string{"refused", "in doubt", "blocked", "fine"} {
				o.alert("deny-list", text, text)
			}
			o.runFor(10*time.Second, 5*time.Second)
			o.alert("deny-list", "fine", "again")
			o.pass()
			o.clock.Advance(tt.before)
			o.alert("deny-list", "new", "new")
			o.runFor(time.Hour, time.Minute)
			o.clock.Advance(tt.then)
			o.alert("deny-list", "newer", "newer")
			o.runFor(3*time.Hour, time.Minute)
			testkit.Equal(t, "arrived", c.count(), "again×1 fine×1 in doubt×1 newer×1 new×1 refused×1")
			n := o.countBy(byState)
			n[store.DeliveryDelivered] = 0 // these may have been pruned
			testkit.Equal(t, "what waits", fmt.Sprint(n), "map[delivered:0 failed:1 needs-review:1]")
		})
	}
}

// Finished deliveries are pruned after 30 days, but those that need review are kept.
func TestFinishedDeliveriesArePruned(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{fine, timedOut}}
	o := newRig(t, to(c))
	o.alert("backup-failed", "1", "word")
	o.pass()
	o.alert("backup-failed", "2", "word")
	o.pass()
	o.runFor(29*24*time.Hour, 24*time.Hour)
	testkit.Equal(t, "after 29 days", len(o.list()), 2)
	setJump := func(value []byte) {
		testkit.NoError(t, o.real.Update(t.Context(), func(tx store.Tx) error { return tx.SetState(state.ClockJump, value) }))
	}
	setJump([]byte("{}"))
	o.runFor(2*24*time.Hour, 24*time.Hour)
	testkit.Equal(t, "after a clock jump", len(o.list()), 2)
	setJump(nil)
	o.runFor(24*time.Hour, 24*time.Hour)
	testkit.Equal(t, "after 32 days", o.onlyDelivery().State, store.DeliveryReview)
}

// A pass is due when an alert or a delivery is waiting, and once an hour.
func TestDue(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(refused, 1)}
	o := newRig(t, to(c))
	due := func(what string, want bool) {
		t.Helper()
		testkit.NoError(t, o.real.View(t.Context(), func(r store.Reader) error {
			got, err := o.Due(r, o.clock.Now())
			testkit.Equal(t, "due "+what, got, want)
			return err
		}))
	}
	due("at a start", true)
	o.pass()
	due("after a pass", false)
	o.alert("backup-failed", "", "word")
	due("with an alert", true)
	o.pass()
	due("before the next attempt", false)
	o.clock.Advance(5 * time.Second)
	due("at the next attempt", true)
	o.pass()
	due("once all arrived", false)
	o.clock.Advance(time.Hour)
	due("an hour later", true)
}

// A test alert ignores the rules and requires a configured channel.
func TestTest(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{c}}, Rules: []alert.Rule{{Kinds: []string{"summary"}, Quiet: night}}})
	o.clock.Set(at("2026-10-02 23:00"))
	d, err := o.addTest("ops", "ann")
	testkit.NoError(t, err)
	o.pass()
	testkit.Equal(t, "arrived", c.count(), "Test alert requested by ann. This channel is working.×1")
	testkit.Equal(t, "the delivery", o.onlyDelivery().ID+o.onlyDelivery().State, d.ID+store.DeliveryDelivered)
	if _, err := o.addTest("pager", "ann"); !errors.Is(err, alert.ErrNoChannel) {
		t.Errorf("test of another channel: got %v; want ErrNoChannel", err)
	}
}
