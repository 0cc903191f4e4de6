package tui

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The thief rotates while the operator has the host's screen open.
func TestJourneyRevokeStolen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	old, desk := r.enrol("laptop"), r.enrol("desk")
	caller, err := r.authenticate(old)
	if err != nil {
		t.Fatal(err)
	}
	id, sealed := old.Envelope(desk, "orders", "x")
	item := wire.PushItem{ID: id, IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true, Targets: []wire.PushTarget{{Key: desk.Pub(), KeyOK: true, Wire: sealed, WireOK: true}}}
	if _, err := r.relay.Push(t.Context(), caller, []wire.PushItem{item}); err != nil {
		t.Fatal(err)
	}
	r.showTab(atEnrolments).press("/").types("laptop").press("enter", "enter").sees("1 item queued or held")

	thief := wiretest.NewHost("laptop")
	if _, err := r.relay.Rotate(t.Context(), wire.MakeRotation(old.Key, thief.Key, "laptop", thief.Enc.Public(), r.now)); err != nil {
		t.Fatal(err)
	}
	r.press("r").sees("rotated to      "+thief.Pub().Fingerprint(), "former key      "+old.Pub().Fingerprint())
	r.press("x").sees(thief.Pub().Fingerprint(), "formerly", "Sent mail still on the relay: 1 item").press("esc")
	r.press("X").sees("Sent mail still on the relay: 1 item").types("stolen").press("enter").types("laptop").press("enter")
	r.sees("held 1 item", "still trusted by desk", "agentmbx peers remove")
	if _, err := r.authenticate(thief); err == nil {
		t.Error("the thief's new key was authenticated")
	}
}
