package alert_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// flakyStore is a store that fails a range of its commits.
type flakyStore struct {
	store.Store
	n        int    // commits so far
	from, to int    // the range of commits that fail, counted from 1
	how      string // see Update
}

var errDisk = errors.New("the disk does not answer")

func (f *flakyStore) Update(ctx context.Context, fn func(tx store.Tx) error) error {
	if f.n++; f.n < f.from || f.n > f.to {
		return f.Store.Update(ctx, fn)
	}
	switch f.how {
	case "refused":
		return errDisk
	case "lost, outcome unknown":
		return store.ErrUnknownOutcome
	case "stored, outcome unknown":
		return errors.Join(f.Store.Update(ctx, fn), store.ErrUnknownOutcome)
	}
	panic(f.how)
}

// Each commit between an alert and its delivery fails once, and then twice in a row. No
// part arrives twice and no alert is lost, whether or not the process restarts.
func TestEachCommitFails(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"refused", "lost, outcome unknown", "stored, outcome unknown"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			c := &fakeChannel{name: "ops"}
			o := newRig(t, to(c))
			o.pass() // get the first cleanup out of the way
			failed := 0
			for _, times := range []int{1, 2} {
				for _, ends := range []bool{false, true} {
					for n, more := 1, true; more; n++ {
						c.arrived = nil
						o.alert("backup-failed", fmt.Sprint(times, ends, n), "p1 p2")
						f := &flakyStore{Store: o.real, from: n, to: n + times - 1, how: how}
						o.store = f
						o.Dispatcher = o.courier() // skip Recover, so that its commits are not counted
						_, err := o.Pass(t.Context())
						if err != nil {
							failed++
						}
						more = f.n >= n
						if ends {
							o.store = o.real
							o.start()
						}
						for range 3 {
							o.clock.Advance(11 * time.Minute)
							_, _ = o.Pass(t.Context()) // the second failure may happen here
						}
						all := o.list()
						d, when := all[len(all)-1], fmt.Sprintf("commit %d, %d times, ends there %v", n, times, ends)
						got := d.State + " " + c.count()
						if want := "delivered p1×1 p2×1"; got != want && !(ends && reviewed(d, c)) {
							t.Errorf("%s: got %s, %b confirmed; want %s", when, got, d.Confirmed, want)
						}
					}
				}
			}
			if failed == 0 {
				t.Error("no pass failed; want some, or this shows nothing")
			}
		})
	}
}

// reviewed reports whether d needs review and no part arrived twice.
func reviewed(d store.Delivery, c *fakeChannel) bool {
	return d.State == store.DeliveryReview && (c.count() == "" || c.count() == "p1×1" || c.count() == "p1×1 p2×1") && !d.StartedAt.IsZero()
}

// Nothing is sent while it is unknown whether the sending state was committed.
func TestNothingIsSentAfterUnknownCommit(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"lost, outcome unknown", "stored, outcome unknown"} {
		c := &fakeChannel{name: "ops"}
		o := newRig(t, to(c))
		o.pass()
		o.alert("backup-failed", "", "p1")
		f := &flakyStore{Store: o.real, from: 3, to: 4, how: how} // after the commits of routing and cleanup
		o.store = f
		o.Dispatcher = o.courier()
		_, err := o.Pass(t.Context())
		if !errors.Is(err, store.ErrUnknownOutcome) {
			t.Errorf("%s: got %v after %d commits; want ErrUnknownOutcome of the marker", how, err, f.n)
		}
		testkit.Equal(t, how+": sent", c.count(), "")
		testkit.NoError(t, o.checkSendingIsLocked(o.onlyDelivery()))
		o.pass()
		d := o.onlyDelivery()
		testkit.Equal(t, how+": after the next pass", fmt.Sprint(c.count(), " ", d.State, " ", d.Attempts), "p1×1 delivered 1")
	}
}

// checkSendingIsLocked returns an error if d is in the sending state and Resolve does not reject it.
func (o *rig) checkSendingIsLocked(d store.Delivery) error {
	if d.State != store.DeliverySending {
		return nil
	}
	if err := o.resolve(d.ID, alert.AsResend); !errors.Is(err, alert.ErrSending) {
		return fmt.Errorf("resolve what is being sent: got %v; want ErrSending", err)
	}
	return nil
}
