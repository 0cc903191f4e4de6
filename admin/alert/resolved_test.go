package alert_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (o *rig) resolveAlert(kind, subject, text string) {
	o.t.Helper()
	a := alert.Resolved(kind, subject, text, o.clock.Now())
	o.alert(a.Kind, a.Subject, a.Text)
}

// A resolution goes to the channels of its alert, and the next alert does not wait for Repeat.
func TestResolutionEndsAnEpisode(t *testing.T) {
	t.Parallel()
	pager, other := &fakeChannel{name: "pager"}, &fakeChannel{name: "other"}
	s := to(pager, other)
	s.Rules = []alert.Rule{{Kinds: []string{"disk-low"}, Channels: []string{"pager"}}, {Kinds: []string{"crashed"}}}
	o := newRig(t, s)
	for _, text := range []string{"low", "fine", "again"} {
		if text == "fine" {
			o.resolveAlert("disk-low", "", text)
		} else {
			o.alert("disk-low", "", text)
		}
		o.runFor(time.Second, time.Second)
	}
	testkit.EqualSlices(t, "the pager", pager.arrived, []string{"low", "fine", "again"})
	testkit.Equal(t, "the other channel", other.count(), "")
}

func TestDirectResolutionEndsAnEpisode(t *testing.T) {
	t.Parallel()
	ops := &fakeChannel{name: "ops"}
	o := newRig(t, to(ops))
	for range 2 {
		o.clock.Advance(time.Minute)
		o.SendDirect(t.Context(), store.Alert{At: o.clock.Now(), Kind: "failing", Subject: "store-failing", Text: "down"})
		o.clock.Advance(time.Minute)
		o.SendDirect(t.Context(), alert.Resolved("failing", "store-failing", "up", o.clock.Now()))
	}
	testkit.EqualSlices(t, "two outages", ops.arrived, []string{"down", "up", "down", "up"})
}

// Whenever a problem begins and ends, and whatever outages, quiet hours and restarts delay its
// messages, the last one that arrives is true.
func TestLastMessageIsTrue(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		ops := &fakeChannel{name: "ops"}
		s := to(singlePart{ops})
		s.Rules = []alert.Rule{{Quiet: alert.Quiet{From: 12*time.Hour + 20*time.Minute, To: 12*time.Hour + 40*time.Minute}}}
		o := newRig(t, s)
		state := "fine"
		for range 1 + random.IntN(12) {
			if state == "fine" {
				state = "broken"
				o.alert("failing", "start", state)
			} else {
				state = "fine"
				o.resolveAlert("failing", "start", state)
			}
			for range random.IntN(3) {
				ops.cues = append(ops.cues, refused)
			}
			if random.IntN(5) == 0 {
				o.start()
			}
			step := time.Duration(1+random.IntN(200)) * time.Second
			o.runFor(time.Duration(random.IntN(4))*step, step)
		}
		ops.cues = nil
		o.runFor(45*time.Minute, 5*time.Minute)
		if n := len(ops.arrived); n == 0 || !strings.HasSuffix(ops.arrived[n-1], state) {
			t.Errorf("seed %d: got %q; want the last to say %s", seed, ops.arrived, state)
		}
		testkit.Equal(t, fmt.Sprint("pending with seed ", seed), o.countBy(byState)[store.DeliveryPending], 0)
	}
}

func TestNotifyShowsThatAChannelWorksAgain(t *testing.T) {
	t.Parallel()
	ops, unused := &fakeChannel{name: "ops", cues: []sendResult{timedOut, refused}}, &fakeChannel{name: "unused"}
	s := to(ops, unused)
	s.Rules = []alert.Rule{{Kinds: []string{"crashed"}, Channels: []string{"ops"}}}
	o := newRig(t, s)
	o.alert("crashed", "", "lost")
	o.pass()
	note := store.Alert{At: o.clock.Now(), Kind: "summary", Text: "note"}
	for _, want := range []bool{false, true} {
		testkit.Equal(t, "it arrived", o.Notify(t.Context(), "ops", note), want)
		testkit.Equal(t, "the channel works", len(o.FailingChannels()) == 0, want)
	}
	testkit.Equal(t, "a channel without a rule is notified", o.Notify(t.Context(), "unused", note), false)
	testkit.Equal(t, "what arrived", ops.count()+unused.count(), "note×1")
}
