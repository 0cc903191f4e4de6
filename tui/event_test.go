package tui

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
)

// withPoisonEvents turns on evidence in f and adds three events that cannot be projected.
func withPoisonEvents(f *fakeService, names ...string) *fakeService {
	for i, v := range []evidence.Row{
		{Event: evidence.Event{Type: evidence.RelayAccepted, Class: evidence.Metadata, Payload: json.RawMessage(`{"bytes":300,"kind":"envelope"}`)}, Attempts: 8, Reason: "the sink failed: 503 Service Unavailable"},
		{Event: evidence.Event{Type: evidence.RelayAcked, Class: evidence.Metadata, Payload: json.RawMessage(`{"items":3}`)}, Attempts: 1, Reason: "its session is gone: tombstoned"},
		{Event: evidence.Event{Type: evidence.RelayExpired, Class: evidence.Unclassified, Payload: json.RawMessage("null")}, Attempts: 1, Reason: "redaction class unclassified"},
	} {
		key := hostNamed(i+1, "").Key.String()
		v.ID, v.State, v.ClaimedAt = int64(1772636000900-i), evidence.Poison, clock.Add(-time.Duration(i+1)*41*time.Minute)
		v.Event.OrgID, v.Event.ID, v.Event.At = uuid.UUID{1}, uuid.UUID{2, byte(i)}, v.ClaimedAt.Add(-2*time.Hour)
		v.Event.Aggregate, v.Event.AggregateSeq, v.Event.Fence = key, int64(i+7), evidence.Fence{Resource: evidence.Session, ID: key, Version: 1}
		if len(names) > 0 {
			name := names[i%len(names)]
			v.Event.Type, v.Event.Aggregate, v.Event.Fence.ID, v.Reason, v.Event.Class = name, name, name, name, evidence.Class(name)
			v.Event.Payload = mustJSON(map[string]string{"name": name})
		}
		f.poison = append(f.poison, v)
	}
	f.overview.Evidence = &evidence.Counts{ByState: map[evidence.State]int64{evidence.Poison: 3, evidence.Pending: 12, evidence.Delivered: 4000}}
	return f
}

// Events are listed between alerts and held items, and can be filtered by kind. They are
// omitted if evidence is turned off.
func TestQuarantineListsEvents(t *testing.T) {
	t.Parallel()
	kinds := func(s *driver) string { return strings.Join(slices.Compact(s.column()), " ") }
	f := withPoisonEvents(newFullService())
	s := newDriver(t, f).showTab(atQuarantine)
	if got, want := kinds(s), "alert event held refused"; got != want {
		t.Errorf("got %s; want %s", got, want)
	}
	s.press("/").types("event").press("enter").sees("filter: event", "the sink").lacks("needs-review")
	s.press("/", "ctrl+u").types("from:" + hostNamed(2, "").Fingerprint).press("enter").lacks("the sink")

	f.mu.Lock()
	f.overview.Evidence = nil
	f.mu.Unlock()
	s.press("esc").advance(3 * time.Second)
	if got, want := kinds(s), "alert held refused"; got != want {
		t.Errorf("off: got %s; want %s", got, want)
	}
	s.lacks("event").press("o", "o").sees("held items by sender")

	text, err := Once(t.Context(), Options{Service: withPoisonEvents(newFullService()), Gone: isDisconnected, Now: func() time.Time { return clock }}, 100)
	if err != nil || !strings.Contains(text, "the sink") {
		t.Errorf("once: got %v and\n%s\nwant the events", err, text)
	}
}

// An action applies to the selected event and records the actor and reason. A read-only
// connection offers none.
func TestResolveEvents(t *testing.T) {
	t.Parallel()
	f := withPoisonEvents(newFullService())
	s := newDriver(t, f).showTab(atQuarantine).press("o", "o").press("l").sees("you can resend (s), discard (x)").assertCalls()
	s.press("enter", "s").sees("Send 1 event again?", "1772636000900").press("y").sees("queued again 1 event", "resolved").press("s", "x").assertCalls("requeue event 1772636000900 1 by cli:test: ")
	s.press("esc").lacks("the sink").press("x").types("the host is gone").press("enter").types("discard").press("enter").sees("discarded 1 event")
	s.press("enter", "s")
	f.mu.Lock()
	f.poison = nil
	f.mu.Unlock()
	s.press("y").sees("✗ not found: event 1772636000898", "resolved").press("esc").sees("no events need attention")
	s.assertCalls("requeue event 1772636000900 1 by cli:test: ", "discard event 1772636000899 1 by cli:test: the host is gone")

	for _, open := range [][]string{{"o", "o"}, {"o", "o", "enter"}} {
		s := newDriver(t, withPoisonEvents(newFullService()), readOnly).showTab(atQuarantine).press(open...)
		if s.offers("resend") || s.offers("discard") {
			t.Errorf("read-only after %q: got keys that change something", open)
		}
		s.press("s", "x")
		if s.app.isTyping() {
			t.Errorf("read-only after %q: got a dialog", open)
		}
		s.assertCalls()
	}
}

// Hostile text in an event is escaped and fits every window size.
func TestHostileEvents(t *testing.T) {
	t.Parallel()
	for i := range hostile {
		for _, keys := range [][]string{nil, {"enter"}, {"enter", "G"}, {"s"}, {"enter", "x"}} {
			s := newDriver(t, withPoisonEvents(newFullService(), hostile[i])).showTab(atQuarantine).press("o", "o").press(keys...)
			for _, size := range [][2]int{{80, 24}, {5, 5}, {200, 60}} {
				s.resize(size[0], size[1])
				assertFitsPlain(t, fmt.Sprintf("%q after %q", hostile[i], keys), s.view(), size[0], size[1])
			}
		}
	}
}

// The operator finds an event that could not be projected and queues it again.
func TestJourneyPoisonedEvent(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t, func(o *service.Options) { o.Evidence = true })
	box := embedded.New(r.store)
	if err := r.store.Update(t.Context(), func(tx store.Tx) error {
		in, err := tx.Info()
		if err != nil {
			return err
		}
		e, err := embedded.NewRelayEvent(in.RelayKey, evidence.RelayBackup, clock, map[string]any{"bytes": 7})
		if err != nil {
			return err
		}
		return tx.AddEvidence(e)
	}); err != nil {
		t.Fatal(err)
	}
	rows, err := box.Claim(t.Context(), 1, clock)
	if err != nil || len(rows) != 1 {
		t.Fatalf("claim: got %d, %v; want 1", len(rows), err)
	}
	if _, err := box.Finish(t.Context(), []evidence.Outcome{{ID: rows[0].ID, Attempts: rows[0].Attempts, ClaimedAt: rows[0].ClaimedAt, State: evidence.Poison, Reason: "no such sink"}}); err != nil {
		t.Fatal(err)
	}
	r.showTab(atOverview).press("o").sees("1 cannot be projected")
	r.showTab(atQuarantine).sees("event", "no such sink").press("enter", "G").sees(`"bytes": 7`).press("s", "y").sees("queued again 1 event").press("esc").sees("nothing needs attention")
	r.showTab(atOverview).sees("1 to be projected")
	if log := r.lastLogEntry("resolve-evidence"); !strings.Contains(log, "cli:test") || !strings.Contains(log, "requeue") {
		t.Errorf("got %s; want the actor and the action", log)
	}
}
