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

// If a channel's destination changes after a part was confirmed, a retry or resend sends
// every part. The same destination never gets a confirmed part again.
func TestNewDestinationGetsAllParts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		how  sendResult // the first result of the second part
	}{{"not sent", refused}, {"in doubt", timedOut}, {"given up", blocked}} {
		for _, moved := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, moved %v", tt.name, moved), func(t *testing.T) {
				t.Parallel()
				before, after := &fakeChannel{name: "ops", mark: "a", cues: []sendResult{fine, tt.how}}, &fakeChannel{name: "ops", mark: "a"}
				want := "p2×1 p3×1"
				if moved {
					after.mark, want = "b", "p1×1 p2×1 p3×1"
				}
				o := newRig(t, to(before))
				o.alert("backup-failed", "", "p1 p2 p3")
				o.pass()
				testkit.Equal(t, "at first", before.count(), "p1×1")
				o.set = to(after)
				o.start()
				if tt.how != refused {
					testkit.NoError(t, o.resolve(o.onlyDelivery().ID, alert.AsResend))
				}
				o.runFor(time.Minute, 5*time.Second)
				d := o.onlyDelivery()
				testkit.Equal(t, "then", fmt.Sprintf("%s %b %s", d.State, d.Confirmed, after.count()), "delivered 111 "+want)
			})
		}
	}
	// A different type of channel may split the text differently.
	before, after := &fakeChannel{name: "ops", mark: "a", cues: []sendResult{fine, timedOut}}, &fakeChannel{name: "ops", mark: "b"}
	o := newRig(t, to(before))
	o.alert("backup-failed", "", "p1 p2")
	o.pass()
	o.set = to(singlePart{after})
	o.start()
	testkit.NoError(t, o.resolve(o.onlyDelivery().ID, alert.AsResend))
	o.pass()
	testkit.Equal(t, "as one part", o.onlyDelivery().State+" "+after.count(), "delivered p1 p2×1")
}

// A channel's mark changes with its destination, but not with its other settings.
func TestMark(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ settings, same, other string }{
		{`{"type":"webhook","url":"https://hooks.example.org/a"}`, `{"type":"webhook","url":"https://hooks.example.org/a","secret":"whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg=="}`, `{"type":"webhook","url":"https://hooks.example.org/b"}`},
		{`{"type":"slack","url":"https://hooks.slack.com/a"}`, `{"type":"webhook","url":"https://hooks.slack.com/a"}`, `{"type":"slack","url":"https://hooks.slack.com/b"}`},
		{`{"type":"discord","url":"https://discord.com/a"}`, `{"type":"discord","url":"https://discord.com/a?wait=false"}`, `{"type":"discord","url":"https://discord.com/a?thread_id=7"}`},
		{`{"type":"telegram","token":"1:a","chat_id":-1001}`, `{"type":"telegram","token":"1:b","chat_id":"-1001"}`, `{"type":"telegram","token":"1:a","chat_id":-1002}`},
		{`{"type":"ntfy","url":"https://ntfy.sh/a"}`, `{"type":"ntfy","url":"https://ntfy.sh/a","token":"tk_x","priority":5}`, `{"type":"ntfy","url":"https://ntfy.sh/b"}`},
		{`{"type":"smtp","host":"a.example","from":"r@example.org","to":["ann@example.org"]}`, `{"type":"smtp","host":"b.example","from":"s@example.org","to":["ann@example.org"]}`, `{"type":"smtp","host":"a.example","from":"r@example.org","to":["ann@example.org","bob@example.org"]}`},
	} {
		mark := func(settings string) string { return open(t, settings, alert.ChannelOptions{}).Mark() }
		is := mark(tt.settings)
		if len(is) != 4 || mark(tt.same) != is || mark(tt.other) == is {
			t.Errorf("%s: got %q, %q for %s and %q for %s; want the first two the same, four digits, and another one", tt.settings, is, mark(tt.same), tt.same, mark(tt.other), tt.other)
		}
	}
}

// A resend is cancelled if the delivery is marked delivered or discarded before it goes out.
func TestSecondVerdict(t *testing.T) {
	t.Parallel()
	for as, state := range map[alert.Verdict]string{alert.AsDelivered: store.DeliveryDelivered, alert.AsDiscard: store.DeliveryDiscarded} {
		for _, tried := range []bool{false, true} {
			c := &fakeChannel{name: "ops", cues: []sendResult{arrived, refused}}
			o := newRig(t, to(c))
			o.alert("backup-failed", "", "word")
			o.pass()
			o.clock.Advance(time.Minute)
			testkit.NoError(t, o.resolve(o.onlyDelivery().ID, alert.AsResend))
			if tried {
				o.pass()
			}
			testkit.Equal(t, "sent again", o.onlyDelivery().State, store.DeliveryPending)
			testkit.NoError(t, o.resolve(o.onlyDelivery().ID, as))
			o.runFor(time.Hour, time.Minute)
			testkit.Equal(t, fmt.Sprintf("%s, tried %v", as, tried), o.onlyDelivery().State+" "+c.count(), state+" word×1")
		}
	}

	o := newRig(t, alert.Settings{Channels: []alert.Channel{&fakeChannel{name: "ops"}}, Rules: []alert.Rule{{Quiet: alert.Quiet{From: 11 * time.Hour, To: 13 * time.Hour}}}})
	o.alert("backup-failed", "", "word")
	o.pass()
	if err := o.resolve(o.onlyDelivery().ID, alert.AsDelivered); !errors.Is(err, alert.ErrVerdict) {
		t.Errorf("one that was never sent: got %v; want it refused as delivered", err)
	}
}

// A part that reached only some recipients is not sent again, and delays neither the next
// part nor the next alert.
func TestPartlyDeliveredPart(t *testing.T) {
	t.Parallel()
	partly := sendResult{&alert.SendError{Class: alert.PartlySent, Err: errors.New("bob is gone")}, true}
	for _, tt := range []struct {
		name string
		cues []sendResult
		want string
	}{
		{"the first", []sendResult{partly, fine}, "delivered: bob is gone, delivered: "},
		{"the last", []sendResult{fine, partly}, "delivered: bob is gone, delivered: "},
		{"then one in doubt", []sendResult{partly, arrived}, "needs-review: no answer, pending: "},
		{"then one that is refused", []sendResult{partly, refused}, "pending: connection refused, delivered: "},
	} {
		c := &fakeChannel{name: "ops", cues: tt.cues}
		o := newRig(t, to(c))
		o.alert("backup-failed", "1", "p1 p2")
		o.alert("backup-failed", "2", "p3")
		o.pass()
		var got []string
		for _, d := range o.list() {
			got = append(got, d.State+": "+d.Error)
		}
		testkit.Equal(t, tt.name, strings.Join(got, ", "), tt.want)
		o.runFor(time.Hour, 5*time.Second)
		testkit.Equal(t, tt.name+", an hour later", c.count(), "p1×1 p2×1 p3×1")
	}
}
