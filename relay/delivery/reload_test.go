package delivery_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
)

func TestSetSettingsDuringSend(t *testing.T) {
	t.Parallel()
	old, next := &chat{name: "ops", mark: "old"}, &chat{name: "ops", mark: "new"}
	o := newOffice(t, to(old))
	old.hook = func(string) { o.SetSettings(to(next)) }
	o.alert("disk-low", "", "a b")
	o.alert("crashed", "", "c")
	o.sit(time.Minute, 5*time.Second)
	sameStage(t, "old channel", old.count(), "a×1 b×1")
	sameStage(t, "new channel", next.count(), "c×1")
}

func TestSetSettingsFromAndToNone(t *testing.T) {
	t.Parallel()
	ops := &chat{name: "ops", cues: []cue{refused}}
	o := newOffice(t, to())
	o.SetSettings(to(ops))
	o.alert("disk-low", "", "a")
	o.pass()
	sameStage(t, "after one attempt", o.one().State, store.DeliveryPending)

	o.SetSettings(to())
	o.sit(time.Second, time.Second)
	sameStage(t, "without its channel", o.one().State, store.DeliveryFailed)

	o.SetSettings(to(ops))
	must(t, o.resolve(o.one().ID, delivery.AsResend))
	o.sit(time.Minute, 5*time.Second)
	sameStage(t, "resent", ops.count(), "a×1")
}

func TestSetSettingsKeepsBackoffOfSameDestination(t *testing.T) {
	t.Parallel()
	ops, moved := &chat{name: "ops", cues: []cue{timedOut}}, &chat{name: "ops", mark: "new"}
	o := newOffice(t, to(ops))
	o.alert("disk-low", "", "a")
	o.alert("crashed", "", "b")
	o.pass()
	o.SetSettings(to(ops))
	o.pass()
	sameStage(t, "same destination", ops.count(), "")
	o.SetSettings(to(moved))
	o.pass()
	sameStage(t, "new destination", moved.count(), "b×1")
}
