package alert_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSetSettingsDuringSend(t *testing.T) {
	t.Parallel()
	old, next := &fakeChannel{name: "ops", mark: "old"}, &fakeChannel{name: "ops", mark: "new"}
	o := newRig(t, to(old))
	old.hook = func(string) { o.SetSettings(to(next)) }
	o.alert("disk-low", "", "a b")
	o.alert("crashed", "", "c")
	o.runFor(time.Minute, 5*time.Second)
	testkit.Equal(t, "old channel", old.count(), "a×1 b×1")
	testkit.Equal(t, "new channel", next.count(), "c×1")
}

func TestSetSettingsFromAndToNone(t *testing.T) {
	t.Parallel()
	ops := &fakeChannel{name: "ops", cues: []sendResult{refused}}
	o := newRig(t, to())
	o.SetSettings(to(ops))
	o.alert("disk-low", "", "a")
	o.pass()
	testkit.Equal(t, "after one attempt", o.onlyDelivery().State, store.DeliveryPending)

	o.SetSettings(to())
	o.runFor(time.Second, time.Second)
	testkit.Equal(t, "without its channel", o.onlyDelivery().State, store.DeliveryFailed)

	o.SetSettings(to(ops))
	testkit.NoError(t, o.resolve(o.onlyDelivery().ID, alert.AsResend))
	o.runFor(time.Minute, 5*time.Second)
	testkit.Equal(t, "resent", ops.count(), "a×1")
}

func TestSetSettingsKeepsBackoffOfSameDestination(t *testing.T) {
	t.Parallel()
	ops, moved := &fakeChannel{name: "ops", cues: []sendResult{timedOut}}, &fakeChannel{name: "ops", mark: "new"}
	o := newRig(t, to(ops))
	o.alert("disk-low", "", "a")
	o.alert("crashed", "", "b")
	o.pass()
	o.SetSettings(to(ops))
	o.pass()
	testkit.Equal(t, "same destination", ops.count(), "")
	o.SetSettings(to(moved))
	o.pass()
	testkit.Equal(t, "new destination", moved.count(), "b×1")
}
