package delivery_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
)

// If a channel's destination changes after a part was confirmed, a retry or resend sends
// every part. The same destination never gets a confirmed part again.
func TestConfirmedPartsAreOfTheirPlace(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		how  cue // the first result of the second part
	}{{"not sent", refused}, {"in doubt", timedOut}, {"given up", blocked}} {
		for _, moved := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, moved %v", tt.name, moved), func(t *testing.T) {
				t.Parallel()
				before, after := &chat{name: "ops", mark: "a", cues: []cue{fine, tt.how}}, &chat{name: "ops", mark: "a"}
				want := "p2×1 p3×1"
				if moved {
					after.mark, want = "b", "p1×1 p2×1 p3×1"
				}
				o := newOffice(t, to(before))
				o.alert("backup-failed", "", "p1 p2 p3")
				o.pass()
				sameStage(t, "at first", before.count(), "p1×1")
				o.set = to(after)
				o.start()
				if tt.how != refused {
					must(t, o.resolve(o.one().ID, delivery.AsResend))
				}
				o.sit(time.Minute, 5*time.Second)
				d := o.one()
				sameStage(t, "then", fmt.Sprintf("%s %b %s", d.State, d.Confirmed, after.count()), "delivered 111 "+want)
			})
		}
	}
	// A different type of channel may split the text differently.
	before, after := &chat{name: "ops", mark: "a", cues: []cue{fine, timedOut}}, &chat{name: "ops", mark: "b"}
	o := newOffice(t, to(before))
	o.alert("backup-failed", "", "p1 p2")
	o.pass()
	o.set = to(whole{after})
	o.start()
	must(t, o.resolve(o.one().ID, delivery.AsResend))
	o.pass()
	sameStage(t, "as one part", o.one().State+" "+after.count(), "delivered p1 p2×1")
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
		mark := func(settings string) string { return open(t, settings, delivery.ChannelOptions{}).Mark() }
		is := mark(tt.settings)
		if len(is) != 4 || mark(tt.same) != is || mark(tt.other) == is {
			t.Errorf("%s: got %q, %q for %s and %q for %s; want the first two the same, four digits, and another one", tt.settings, is, mark(tt.same), tt.same, mark(tt.other), tt.other)
		}
	}
}

// A resend is cancelled if the delivery is marked delivered or discarded before it goes out.
func TestSecondVerdict(t *testing.T) {
	t.Parallel()
	for as, state := range map[delivery.Verdict]string{delivery.AsDelivered: store.DeliveryDelivered, delivery.AsDiscard: store.DeliveryDiscarded} {
		for _, tried := range []bool{false, true} {
			c := &chat{name: "ops", cues: []cue{arrived, refused}}
			o := newOffice(t, to(c))
			o.alert("backup-failed", "", "word")
			o.pass()
			o.clock.Add(time.Minute.Milliseconds())
			must(t, o.resolve(o.one().ID, delivery.AsResend))
			if tried {
				o.pass()
			}
			sameStage(t, "sent again", o.one().State, store.DeliveryPending)
			must(t, o.resolve(o.one().ID, as))
			o.sit(time.Hour, time.Minute)
			sameStage(t, fmt.Sprintf("%s, tried %v", as, tried), o.one().State+" "+c.count(), state+" word×1")
		}
	}

	o := newOffice(t, delivery.Settings{Channels: []delivery.Channel{&chat{name: "ops"}}, Rules: []delivery.Rule{{Quiet: delivery.Quiet{From: 11 * time.Hour, To: 13 * time.Hour}}}})
	o.alert("backup-failed", "", "word")
	o.pass()
	if err := o.resolve(o.one().ID, delivery.AsDelivered); !errors.Is(err, delivery.ErrVerdict) {
		t.Errorf("one that was never sent: got %v; want it refused as delivered", err)
	}
}

// A part that reached only some recipients is not sent again, and delays neither the next
// part nor the next alert.
func TestPartThatNotAllGot(t *testing.T) {
	t.Parallel()
	partly := cue{&delivery.SendError{Class: delivery.Partly, Err: errors.New("bob is gone")}, true}
	for _, tt := range []struct {
		name string
		cues []cue
		want string
	}{
		{"the first", []cue{partly, fine}, "delivered: bob is gone, delivered: "},
		{"the last", []cue{fine, partly}, "delivered: bob is gone, delivered: "},
		{"then one in doubt", []cue{partly, arrived}, "needs-review: no answer, pending: "},
		{"then one that is refused", []cue{partly, refused}, "pending: connection refused, delivered: "},
	} {
		c := &chat{name: "ops", cues: tt.cues}
		o := newOffice(t, to(c))
		o.alert("backup-failed", "1", "p1 p2")
		o.alert("backup-failed", "2", "p3")
		o.pass()
		var got []string
		for _, d := range o.list() {
			got = append(got, d.State+": "+d.Error)
		}
		sameStage(t, tt.name, strings.Join(got, ", "), tt.want)
		o.sit(time.Hour, 5*time.Second)
		sameStage(t, tt.name+", an hour later", c.count(), "p1×1 p2×1 p3×1")
	}
}
