package service_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newFloodedRig returns a rig in which "flooder" has filled its share of the queue of "inbox", which is 10 items.
func newFloodedRig(t *testing.T) (r *rig, flood []relay.ItemRef) {
	r = newRigWithRelay(t, func(o *relay.Options) { withAlertObserver(o); o.Limits.MaxSenderItems = 10 }, withIdleDispatcher, withoutSchedules)
	r.enrol("inbox", "flooder", "other")
	for i := range 10 {
		flood = append(flood, r.put("inbox", fmt.Sprint("m", i), "flooder"))
	}
	r.wantQueueFull(true)
	r.wantAlerts(t, "the flood", "queue-full")
	return r, flood
}

func (r *rig) wantQueueFull(full bool) {
	r.T.Helper()
	r.monitorFor(10 * time.Minute)
	if full {
		r.wantConditions("queue-full")
	} else {
		r.wantConditions()
	}
}

func TestQueueFullEndsWhileTheSenderIsBlocked(t *testing.T) {
	t.Parallel()
	r, _ := newFloodedRig(t)
	block := func(host string) {
		_, err := r.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: byAnn, Key: key(host)}, Until: r.Now().Add(time.Hour)})
		testkit.NoError(t, err)
	}
	block("other")
	r.wantQueueFull(true)
	block("flooder")
	r.wantQueueFull(false)
	r.wantAlerts(t, "after the block", "resolved queue-full")
	r.Clock.Advance(time.Hour)
	r.wantQueueFull(true)
	r.wantAlerts(t, "after the end of the block", "queue-full")
}

func TestQueueFullEndsWhenTheSenderIsRevoked(t *testing.T) {
	t.Parallel()
	r, _ := newFloodedRig(t)
	r.rotateKey("flooder", "flooder2") // this retires a key, but the host can still send
	r.wantQueueFull(true)
	_, err := r.Revoke(t.Context(), admin.HostAction{Action: byAnn, Key: key("flooder2")})
	testkit.NoError(t, err)
	r.wantQueueFull(false)
}

func TestQueueFullEndsWhileTheFloodIsHeld(t *testing.T) {
	t.Parallel()
	r, flood := newFloodedRig(t)
	hold := func(items ...relay.ItemRef) {
		_, err := r.Hold(t.Context(), admin.ItemAction{Action: byAnn, Items: items})
		testkit.NoError(t, err)
	}
	hold(r.put("inbox", "unrelated", "other"))
	r.wantQueueFull(true)
	hold(flood[:2]...)
	r.wantQueueFull(true)
	hold(flood[2:]...)
	r.wantQueueFull(false)
	r.wantAlerts(t, "after the hold", "resolved queue-full")
	_, err := r.Release(t.Context(), admin.ItemAction{Action: byAnn, Items: flood})
	testkit.NoError(t, err)
	r.wantQueueFull(true)
}

// Held mail counts against the quota, so a queue that it fills still rejects the mail of other senders.
func TestQueueFullStaysIfHeldMailFillsTheWholeQueue(t *testing.T) {
	t.Parallel()
	r, flood := newFloodedRig(t)
	_, err := r.Hold(t.Context(), admin.ItemAction{Action: byAnn, Items: flood})
	testkit.NoError(t, err)
	r.setQuota(relay.QuotaSubject{Host: key("inbox")}, 10)
	r.wantQueueFull(true)
}
