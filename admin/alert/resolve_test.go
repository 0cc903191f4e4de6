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

// Each verdict is tried in each state, followed by two days of passes. The second of the
// delivery's three parts is already confirmed.
func TestResolve(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		state string
		as    alert.Verdict
		err   error
		then  string
	}{
		{store.DeliveryReview, alert.AsDelivered, nil, "delivered"},
		{store.DeliveryReview, alert.AsDiscard, nil, "discarded"},
		{store.DeliveryReview, alert.AsResend, nil, "delivered p1×1 p3×1"},
		{store.DeliveryReview, "", alert.ErrVerdict, "needs-review"},
		{store.DeliveryFailed, alert.AsDelivered, nil, "delivered"},
		{store.DeliveryFailed, alert.AsDiscard, nil, "discarded"},
		{store.DeliveryFailed, alert.AsResend, nil, "delivered p1×1 p3×1"},
		{store.DeliveryPending, alert.AsDelivered, nil, "delivered"},
		{store.DeliveryPending, alert.AsDiscard, nil, "discarded"},
		{store.DeliveryPending, alert.AsResend, nil, "delivered p1×1 p3×1"},
		{store.DeliverySending, alert.AsResend, alert.ErrSending, "sending"},
		{store.DeliverySending, alert.AsDiscard, alert.ErrSending, "sending"},
		{store.DeliveryDelivered, alert.AsResend, alert.ErrResolved, "delivered"},
		{store.DeliveryDiscarded, alert.AsResend, alert.ErrResolved, "discarded"},
	} {
		t.Run(fmt.Sprintf("%s as %q", tt.state, tt.as), func(t *testing.T) {
			t.Parallel()
			c := &fakeChannel{name: "ops"}
			o := newRig(t, to(c))
			d := store.Delivery{
				ID: "A", Channel: "ops", Kind: "backup-failed", Text: "p1 p2 p3", Alerts: 1, State: tt.state, CreatedAt: noon.Add(-72 * time.Hour),
				StartedAt: noon.Add(-time.Hour), EndedAt: noon, Attempts: 149, Parts: 3, Confirmed: 2, Error: "no answer",
			}
			switch tt.state {
			case store.DeliveryPending:
				d.EndedAt, d.NextAt = time.Time{}, noon.Add(time.Hour)
			case store.DeliverySending:
				d.EndedAt = time.Time{}
			}
			o.update(func(tx store.Tx) error { return tx.PutDelivery(d) })
			if err := o.resolve("A", tt.as); !errors.Is(err, tt.err) {
				t.Errorf("got %v; want %v", err, tt.err)
			}
			if tt.err == nil && tt.as == alert.AsResend {
				d := o.onlyDelivery()
				testkit.Equal(t, "resent", fmt.Sprintf("%s %d %q %v %v %b", d.State, d.Attempts, d.Error, d.StartedAt.IsZero(), d.NextAt.Equal(noon), d.Confirmed), `pending 0 "" true true 10`)
			}
			o.pass()
			o.runFor(48*time.Hour, time.Hour)
			testkit.Equal(t, "two days later", strings.TrimSpace(o.onlyDelivery().State+" "+c.count()), tt.then)
			if tt.as == alert.AsResend && tt.err == nil {
				if err := o.resolve("A", alert.AsResend); !errors.Is(err, alert.ErrResolved) {
					t.Errorf("a second resend: got %v; want ErrResolved", err)
				}
			}
		})
	}
	o := newRig(t, alert.Settings{})
	if err := o.resolve("B", alert.AsResend); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("one that is not there: got %v; want ErrNotFound", err)
	}
}

// Every start logs the backlog, even if it found no interrupted delivery.
func TestEachStartLogsTheBacklog(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{blocked, timedOut}}
	o := newRig(t, to(c))
	want := func(what, text string) {
		t.Helper()
		if log := o.log.take(); !strings.Contains(log, text) {
			t.Errorf("%s: got %q; want %q in it", what, log, text)
		}
	}
	want("a new store", "no unresolved alert deliveries")
	o.alert("backup-failed", "1", "word")
	o.pass()
	o.clock.Advance(time.Minute)
	o.alert("backup-failed", "2", "word")
	o.pass()
	o.log.take()
	for range 2 {
		o.clock.Advance(time.Hour)
		testkit.Equal(t, "backlog", fmt.Sprint(o.start()), fmt.Sprint(alert.Backlog{Review: 1, Failed: 1, Since: noon}))
		want("a start", "needs_review=1 failed=1 since=2026-10-02T12:00:00Z found_now=0")
	}
	o.update(func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{ID: "A", Channel: "ops", Kind: "summary", Text: "p1 p2", Alerts: 1, State: store.DeliverySending,
			CreatedAt: noon, StartedAt: noon.Add(time.Second), Attempts: 1, Parts: 2, Confirmed: 1})
	})
	o.start()
	want("a start after a crash", "needs_review=2 failed=1 since=2026-10-02T12:00:00Z found_now=1")
	for _, d := range o.list() {
		if d.ID == "A" {
			testkit.Equal(t, "what was on its way", fmt.Sprintf("%s since %s, %b: %s", d.State, d.StartedAt.Format("15:04:05"), d.Confirmed, d.Error), "needs-review since 12:00:01, 1: the relay stopped while sending this alert")
		}
	}
}
