package delivery_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
)

// gaps formats the intervals between consecutive times.
func gaps(times []time.Time) string {
	var all []string
	for i := 1; i < len(times); i++ {
		all = append(all, times[i].Sub(times[i-1]).String())
	}
	return strings.Join(all, " ")
}

func repeated(q cue, n int) (all []cue) {
	for range n {
		all = append(all, q)
	}
	return all
}

// Retries wait 5 s, 25 s, 2 min and then 10 min each, or longer if the service asks. After
// a day the delivery fails, and it stays in the store.
func TestRetries(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: repeated(refused, 1000)}
	c.cues[5].err = &delivery.SendError{Class: delivery.NotSent, RetryAfter: 40 * time.Minute, Err: errors.New("too many requests")}
	o := newOffice(t, to(c))
	c.now = o.now
	o.alert("backup-failed", "", "word")
	o.pass()
	o.sit(5*time.Minute, 5*time.Second)
	o.sit(115*time.Minute, 30*time.Second)
	sameStage(t, "waits", gaps(c.times), "5s 25s 2m0s 10m0s 10m0s 40m0s 10m0s 10m0s 10m0s 10m0s 10m0s")
	o.sit(21*time.Hour+50*time.Minute, 5*time.Minute)
	sameStage(t, "state before it is a day old", o.one().State, store.DeliveryPending)
	o.sit(30*time.Minute, time.Minute)
	d := o.one()
	sameStage(t, "state after a day", d.State+": "+d.Error, "failed: connection refused")
	if old := d.EndedAt.Sub(d.CreatedAt); old < 24*time.Hour || old > 24*time.Hour+10*time.Minute {
		t.Errorf("given up: got it %s old; want a day", old)
	}
	o.sit(60*24*time.Hour, 6*time.Hour)
	sameStage(t, "state after two months", o.one().State, store.DeliveryFailed)
	c.cues = nil
	must(t, o.resolve(d.ID, delivery.AsResend))
	o.pass()
	sameStage(t, "after a resend", o.one().State+" "+c.count(), "delivered word×1")
}

// An alert that is already a day old at its first attempt, because the relay was down, is
// still retried.
func TestHeldForADayIsStillTried(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: repeated(refused, 6)}
	o := newOffice(t, to(c))
	o.alert("backup-failed", "", "word")
	o.clock.Add((48 * time.Hour).Milliseconds())
	o.pass()
	o.sit(time.Hour, 5*time.Second)
	sameStage(t, "arrived", c.count(), "word×1")
}

// If a service always asks for an hour's wait, most of a long queue never gets an attempt.
// Those deliveries fail after a day, while the one being tried gets its remaining attempts.
func TestQueueOfADeafChannelIsGivenUp(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: repeated(tooMany, 1000)}
	o := newOffice(t, to(whole{c}))
	c.now = o.now
	o.storm(100, func(i int) string { return fmt.Sprint("host ", i) })
	o.pass()
	o.sit(23*time.Hour, 10*time.Minute)
	n := map[string]int{}
	for _, d := range o.list() {
		n[d.State]++
	}
	sameStage(t, "before they are a day old", n, "map[pending:100]")
	o.sit(3*time.Hour, 10*time.Minute)
	clear(n)
	for _, d := range o.list() {
		n[d.State+": "+d.Error]++
	}
	sameStage(t, "after a day", n, "map[failed: the channel has accepted no alerts for a day:99 pending: too many requests:1]")
	o.sit(10*time.Hour, 10*time.Minute)
	clear(n)
	for _, d := range o.list() {
		n[d.State+": "+d.Error]++
	}
	sameStage(t, "half a day later", n, "map[failed: the channel has accepted no alerts for a day:99 failed: too many requests:1]")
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
		c := &chat{name: "ops", cues: repeated(tooMany, 1000)}
		o := newOffice(t, to(whole{c}))
		o.storm(5, func(i int) string { return fmt.Sprint("host ", i) })
		o.pass()
		o.sit(tt.before, 10*time.Minute)
		o.clock.Add(tt.sleep.Milliseconds())
		c.cues = c.cues[:tt.again]
		o.pass()
		o.sit(5*time.Hour, 10*time.Minute)
		sameStage(t, tt.name, len(c.arrived), 5)
	}
}

// Other channels are served while one hangs. The hanging channel sends one delivery to
// review and then pauses.
func TestHangingChannelDelaysNoOther(t *testing.T) {
	t.Parallel()
	mail := make(chan string, 3)
	hanging := &chat{name: "hanging", cues: repeated(timedOut, 1000)}
	well := &chat{name: "well", hook: func(part string) { mail <- part }}
	o := newOffice(t, to(hanging, well))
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
	sameStage(t, "arrived at the other one", well.count(), "p0×1 p1×1 p2×1")
	counts := func() string {
		n := map[string]int{}
		for _, d := range o.list() {
			if d.Channel == "hanging" {
				n[d.State]++
			}
		}
		return fmt.Sprint(n)
	}
	sameStage(t, "at the hanging one", counts(), "map[needs-review:1 pending:2]")
	well.hook = nil
	o.storm(20, func(i int) string { return fmt.Sprint("host ", i) })
	o.sit(time.Hour, 5*time.Second)
	sameStage(t, "at the hanging one an hour later", counts(), "map[needs-review:9 pending:14]")
	hanging.cues = nil
	o.sit(time.Hour, 5*time.Second)
	sameStage(t, "once it is well", counts(), "map[delivered:14 needs-review:9]")
}

// An alert that is raised while one channel hangs reaches the others promptly, in the same pass.
func TestHangingChannelDelaysNoNewAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hanging, well := &chat{name: "hanging"}, &chat{name: "well", now: time.Now}
		hanging.hook = func(string) { time.Sleep(15 * time.Second) }
		o := newOffice(t, delivery.Settings{Channels: []delivery.Channel{whole{hanging}, whole{well}},
			Rules: []delivery.Rule{{Kinds: []string{"summary"}, Channels: []string{"hanging"}}, {Kinds: []string{"store-full"}, Channels: []string{"well"}}}})
		o.alert("summary", "", "word")
		begun := time.Now()
		for _, after := range []time.Duration{time.Second, 7 * time.Second} {
			time.AfterFunc(after, func() { o.alert("store-full", after.String(), "urgent") })
		}
		o.pass()
		sameStage(t, "the pass took", time.Since(begun).Round(time.Second), 15*time.Second)
		sameStage(t, "arrived at the hanging one", hanging.count(), "word×1")
		for i, at := range well.times {
			if late := at.Sub(begun) - []time.Duration{time.Second, 7 * time.Second}[i]; late > 2*time.Second {
				t.Errorf("an urgent alert came %s late; want 2s at most", late)
			}
		}
		sameStage(t, "arrived at the other one", well.count(), "urgent×2")
	})
}

// A channel that fails slowly gets one attempt per pass. One that fails at once gets an
// attempt for every due delivery.
func TestSlowFailureEndsATurn(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		took time.Duration
		want int
	}{{0, 5}, {15 * time.Second, 1}} {
		c := &chat{name: "ops", cues: repeated(refused, 5)}
		o := newOffice(t, to(whole{c}))
		c.now, c.hook = o.now, func(string) { o.clock.Add(tt.took.Milliseconds()) }
		o.storm(5, func(i int) string { return fmt.Sprint("host ", i) })
		o.pass()
		sameStage(t, fmt.Sprint("attempts of ", tt.took), len(c.times), tt.want)
	}
}

// While a part is being sent, the store already shows the sending state, the start time and
// the parts confirmed so far.
func TestMarkerStandsBeforeEachPart(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: []cue{fine, refused}}
	o := newOffice(t, to(c))
	var seen []string
	c.hook = func(part string) {
		d := o.one()
		seen = append(seen, fmt.Sprintf("%s: %s since %s, attempt %d, %d parts, %b confirmed", part, d.State, d.StartedAt.Format("05"), d.Attempts, d.Parts, d.Confirmed))
	}
	o.alert("backup-failed", "", "p1 p2 p3")
	o.pass()
	o.sit(5*time.Second, 5*time.Second)
	sameStage(t, "seen", strings.Join(seen, "\n"), `p1: sending since 00, attempt 1, 3 parts, 0 confirmed
p2: sending since 00, attempt 1, 3 parts, 1 confirmed
p2: sending since 05, attempt 2, 3 parts, 1 confirmed
p3: sending since 05, attempt 2, 3 parts, 11 confirmed`)
}

// With BestEffort, every part is tried and the worst result decides the delivery's state.
func TestWorstPartDecides(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		parts []cue
		want  string
	}{
		{[]cue{fine, fine, fine}, "delivered 111"},
		{[]cue{refused, fine, fine}, "pending 110"},
		{[]cue{refused, blocked, fine}, "failed 100"},
		{[]cue{blocked, refused, fine}, "failed 100"},
		{[]cue{timedOut, blocked, refused}, "needs-review 0"},
		{[]cue{refused, blocked, timedOut}, "needs-review 0"},
	} {
		s := to(&chat{name: "ops", cues: tt.parts})
		s.BestEffort = true
		o := newOffice(t, s)
		o.alert("backup-failed", "", "p1 p2 p3")
		o.pass()
		sameStage(t, fmt.Sprint(tt.parts), fmt.Sprintf("%s %b", o.one().State, o.one().Confirmed), tt.want)
	}
}

// Concurrent passes, even of different Couriers, send each alert once.
func TestTwoPassesSendOnce(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops"}
	o := newOffice(t, to(c))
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
	sameStage(t, "arrived", fmt.Sprint(len(c.arrived), strings.Count(c.count(), "×1")), "40 40")
}

// A second pass waits for the running one until its context ends.
func TestOnePassAtATime(t *testing.T) {
	t.Parallel()
	timeUp, cancel := context.WithCancel(t.Context())
	cancel()
	c := &chat{name: "ops"}
	o := newOffice(t, to(whole{c}))
	c.hook = func(string) {
		if _, err := o.Pass(timeUp); !errors.Is(err, context.Canceled) {
			t.Errorf("a second pass: got %v; want it to wait", err)
		}
	}
	o.alert("backup-failed", "", "word")
	o.pass()
	sameStage(t, "arrived", c.count(), "word×1")
}

// At shutdown, the part in flight may finish, so that it does not need review. The next
// part does not start.
func TestStopLetsAPartArrive(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	c := &chat{name: "ops", hook: func(string) { stop() }}
	o := newOffice(t, to(c))
	o.alert("backup-failed", "", "p1 p2")
	_, _ = o.Pass(ctx)
	d := o.one()
	sameStage(t, "after the stop", fmt.Sprintf("%s %s %b", c.count(), d.State, d.Confirmed), "p1×1 pending 1")
	o.start()
	o.sit(time.Minute, 5*time.Second)
	sameStage(t, "after the next start", c.count()+" "+o.one().State, "p1×1 p2×1 delivered")
}

// stuck is a channel whose Send blocks until its context ends.
type stuck struct{ whole }

func (stuck) Send(ctx context.Context, _ delivery.Message, _ int, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

// A hanging part delays shutdown by five seconds, and a pass by twenty.
func TestStopIsNotHeldUp(t *testing.T) {
	for _, stops := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o := newOffice(t, to(stuck{whole{&chat{name: "ops"}}}))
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
			sameStage(t, fmt.Sprint("took, stopped ", stops), time.Since(begun).Round(time.Second), want)
			d := o.one()
			sameStage(t, "then", d.State+": "+d.Error, "needs-review: the channel did not report whether the alert arrived")
		})
	}
}

// Pending deliveries of a removed channel fail with that reason.
func TestChannelThatLeftTheSettings(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: repeated(refused, 1)}
	o := newOffice(t, to(c))
	o.alert("backup-failed", "", "word")
	o.pass()
	o.set = delivery.Settings{}
	o.start()
	o.alert("backup-failed", "", "word") // there is no channel to route it to
	o.pass()
	sameStage(t, "alerts left", o.unrouted(), false)
	d := o.one()
	sameStage(t, "then", d.State+": "+d.Error, "failed: the channel was removed from the settings")
	must(t, o.resolve(d.ID, delivery.AsResend))
	o.sit(2*time.Hour, time.Minute)
	sameStage(t, "after a resend", o.one().State, store.DeliveryFailed)
	o.set = to(c)
	o.start()
	must(t, o.resolve(d.ID, delivery.AsResend))
	o.pass()
	sameStage(t, "once it is back", o.one().State+" "+c.count(), "delivered word×1")
}

// A faulty channel cannot crash the relay, and its panic or error text is never shown.
func TestChannelThatBreaks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		c    delivery.Channel
		want string
	}{
		{"panics while it sends", whole{&chat{name: "ops", hook: func(string) { panic("https://" + marker) }}}, "needs-review: internal error: see the relay's log"},
		{"panics while it splits", breaking{whole{&chat{name: "ops"}}}, "failed: internal error: see the relay's log"},
		{"has an error of its own", whole{&chat{name: "ops", cues: []cue{{err: errors.New("Post https://" + marker)}}}}, "needs-review: the channel did not report whether the alert arrived"},
		{"makes no parts", partless{whole{&chat{name: "ops"}}}, "failed: the channel cannot split the text into parts"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			o := newOffice(t, to(tt.c))
			o.alert("backup-failed", "", "word")
			o.pass()
			d := o.one()
			sameStage(t, "then", d.State+": "+d.Error, tt.want)
			if log := o.log.take(); strings.Contains(log, marker) || !strings.Contains(log, d.ID) {
				t.Errorf("log: got %s; want the delivery, and nothing of the secret", log)
			}
		})
	}
}

type (
	breaking struct{ whole }
	partless struct{ whole }
)

func (breaking) Split(delivery.Message) []string { panic("https://" + marker) }
func (partless) Split(delivery.Message) []string { return nil }

// A partly confirmed delivery fails if another version splits its text differently, because
// the missing parts are then unknown.
func TestPartsCutAnew(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: []cue{fine, refused}}
	o := newOffice(t, to(c))
	o.alert("backup-failed", "", "p1 p2")
	o.pass()
	o.set = to(whole{c})
	o.start()
	o.sit(time.Minute, 5*time.Second)
	d := o.one()
	sameStage(t, "then", c.count()+" "+d.State+": "+d.Error, "p1×1 failed: the text now splits into 1 parts, not 2, so the missing parts are unknown: forward it yourself, then discard the delivery")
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
			c := &chat{name: "ops", cues: []cue{refused, arrived, blocked, fine}}
			o := newOffice(t, to(whole{c}))
			for _, text := range []string{"refused", "in doubt", "blocked", "fine"} {
				o.alert("deny-list", text, text)
			}
			o.sit(10*time.Second, 5*time.Second)
			o.alert("deny-list", "fine", "again")
			o.pass()
			o.clock.Add(tt.before.Milliseconds())
			o.alert("deny-list", "new", "new")
			o.sit(time.Hour, time.Minute)
			o.clock.Add(tt.then.Milliseconds())
			o.alert("deny-list", "newer", "newer")
			o.sit(3*time.Hour, time.Minute)
			sameStage(t, "arrived", c.count(), "again×1 fine×1 in doubt×1 newer×1 new×1 refused×1")
			n := map[string]int{}
			for _, d := range o.list() {
				n[d.State]++
			}
			n[store.DeliveryDelivered] = 0 // these may have been pruned
			sameStage(t, "what waits", n, "map[delivered:0 failed:1 needs-review:1]")
		})
	}
}

// Finished deliveries are pruned after 30 days, but those that need review are kept.
func TestDoneIsForgottenAfterAMonth(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: []cue{fine, timedOut}}
	o := newOffice(t, to(c))
	o.alert("backup-failed", "1", "word")
	o.pass()
	o.alert("backup-failed", "2", "word")
	o.pass()
	o.sit(29*24*time.Hour, 24*time.Hour)
	sameStage(t, "after 29 days", len(o.list()), 2)
	o.sit(3*24*time.Hour, 24*time.Hour)
	sameStage(t, "after 32 days", o.one().State, store.DeliveryReview)
}

// A pass is due when an alert or a delivery is waiting, and once an hour.
func TestDue(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: repeated(refused, 1)}
	o := newOffice(t, to(c))
	due := func(what string, want bool) {
		t.Helper()
		must(t, o.real.View(t.Context(), func(r store.Reader) error {
			got, err := o.Due(r, o.now())
			sameStage(t, "due "+what, got, want)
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
	o.clock.Add(5000)
	due("at the next attempt", true)
	o.pass()
	due("once all arrived", false)
	o.clock.Add(time.Hour.Milliseconds())
	due("an hour later", true)
}

// A test alert ignores the rules and requires a configured channel.
func TestTest(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops"}
	o := newOffice(t, delivery.Settings{Channels: []delivery.Channel{whole{c}}, Rules: []delivery.Rule{{Kinds: []string{"summary"}, Quiet: night}}})
	o.clock.Store(at("2026-10-02 23:00").UnixMilli())
	d, err := o.Test(t.Context(), "ops", "ann")
	must(t, err)
	o.pass()
	sameStage(t, "arrived", c.count(), "Test alert requested by ann. This channel is working.×1")
	sameStage(t, "the delivery", o.one().ID+o.one().State, d.ID+store.DeliveryDelivered)
	if _, err := o.Test(t.Context(), "pager", "ann"); !errors.Is(err, delivery.ErrNoChannel) {
		t.Errorf("test of another channel: got %v; want ErrNoChannel", err)
	}
}
