package alert_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var tooMany = sendResult{err: &alert.SendError{Class: alert.NotSent, RetryAfter: time.Hour, Err: errors.New("too many requests")}}

// Resends and tests go out at once, whatever the channel's history, because the operator
// may have fixed it.
func TestOperatorRequestsAreSentAtOnce(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		cues   []sendResult // results of the earlier alerts
		alerts int
		then   time.Duration
		idle   time.Duration // time without passes, after which cleanup is due
	}{
		{"to a channel that failed once, days ago", []sendResult{timedOut}, 1, time.Hour, 48 * time.Hour},
		{"to one that rests after doubts", repeated(timedOut, 4), 50, 3 * time.Minute, 0},
		{"to one whose platform asks for an hour", []sendResult{tooMany}, 50, 20 * time.Minute, 0},
		{"to one that has taken nothing for a day", repeated(tooMany, 1000), 50, 24*time.Hour + 30*time.Minute, 40 * time.Minute},
		{"in a quiet time", nil, 0, 11 * time.Hour, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := &fakeChannel{name: "ops", cues: tt.cues}
			o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{c}}, Rules: []alert.Rule{{Kinds: []string{"deny-list"}}, {Quiet: night}}})
			o.update(func(tx store.Tx) error { // a delivery that was never tried
				return tx.PutDelivery(store.Delivery{ID: "A", Channel: "ops", Kind: "backup-failed", Text: "word", Alerts: 1, State: store.DeliveryFailed,
					CreatedAt: noon.Add(-72 * time.Hour), EndedAt: noon, Error: "the channel was removed from the settings"})
			})
			o.addAlerts(tt.alerts, hostSubject)
			o.pass()
			o.runFor(tt.then, 5*time.Second)
			o.clock.Advance(tt.idle)
			c.cues, c.arrived = nil, nil
			testkit.NoError(t, o.resolve("A", alert.AsResend))
			test, err := o.addTest("ops", "ann")
			testkit.NoError(t, err)
			o.runFor(10*time.Second, 5*time.Second)
			if len(c.arrived) < 2 || counted(c.arrived[:2]) != counted([]string{"word", test.Text}) {
				t.Errorf("arrived: got %q; want what was asked for, first of all", c.arrived)
			}
		})
	}
}

// If the channel still hangs, one resend fails and pauses it, so the others keep waiting.
func TestManyResendsAreNotLostAtOnce(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: repeated(timedOut, 1000)}
	o := newRig(t, to(singlePart{c}))
	c.now, c.hook = o.clock.Now, func(string) { o.clock.Advance(15 * time.Second) }
	o.update(func(tx store.Tx) error {
		var errs []error
		for i := range 20 {
			errs = append(errs, tx.PutDelivery(store.Delivery{ID: fmt.Sprint(i), Channel: "ops", Kind: "backup-failed", Text: "word", Alerts: 1, State: store.DeliveryReview,
				CreatedAt: noon, StartedAt: noon, EndedAt: noon, Attempts: 1, Parts: 1}))
		}
		return errors.Join(errs...)
	})
	for i := range 20 {
		testkit.NoError(t, o.resolve(fmt.Sprint(i), alert.AsResend))
	}
	o.runFor(time.Minute, 2*time.Second)
	testkit.Equal(t, "tried within a minute and a half", len(c.times), 3) // 5 s and 25 s apart
}

// An alert that a rule held for more than a day is sent when due, even if its channel has
// failed all that time.
func TestHeldByARuleIsStillTried(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: append([]sendResult{timedOut}, repeated(tooMany, 1000)...)}
	o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{c}}, Rules: []alert.Rule{{Repeat: 48 * time.Hour}}})
	o.alert("backup-failed", "backup", "first")
	o.pass()
	for n := range 47 {
		o.alert("deny-list", fmt.Sprint("host ", n), "others")
		o.runFor(time.Hour, time.Hour) // each pass also runs the hourly cleanup
		if n == 0 {
			o.alert("backup-failed", "backup", "second")
		}
	}
	c.cues = nil
	o.runFor(time.Hour, time.Hour)
	if !strings.Contains(c.count(), "second×1") {
		t.Errorf("arrived: got %s; want the second", c.count())
	}
}
