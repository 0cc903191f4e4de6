// Package outboxtest is the conformance suite for evidence outboxes. It uses only the
// interfaces of package evidence.
package outboxtest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Outbox combines the interfaces that the suite tests.
type Outbox interface {
	evidence.Outbox
	evidence.Maintainer
}

// Subject gives the suite access to one new, empty outbox.
type Subject struct {
	// Open opens the outbox. After a Close, it reopens the same data.
	Open func() (Outbox, Producers, error)
	// Count counts the events in each state by reading all of them.
	Count func(ctx context.Context) (map[evidence.State]int64, error)
	// Spoil corrupts an event's stored payload directly. It is nil if that is impossible.
	Spoil func(ctx context.Context, event uuid.UUID) error
	// Org is the only organisation that the outbox accepts. Zero means any.
	Org uuid.UUID
}

// An Opener prepares a new outbox that uses the clock now.
type Opener func(t *testing.T, now func() time.Time) Subject

// Run runs the suite, with a new outbox from open for each test.
func Run(t *testing.T, open Opener) {
	for _, area := range []struct {
		name  string
		tests []subtest
	}{
		{"put", putTests},
		{"refused", refusalTests},
		{"claim", claimTests},
		{"finish", finishTests},
		{"recover", recoverTests},
		{"poison", poisonTests},
		{"keep", keepTests},
		{"fences", fenceTests},
		{"model", modelTests},
	} {
		t.Run(area.name, func(t *testing.T) {
			for _, st := range area.tests {
				t.Run(st.name, func(t *testing.T) {
					t.Parallel()
					st.run(start(t, open))
				})
			}
		})
	}
}

type subtest struct {
	name string
	run  func(h *harness)
}

// startTime is when the suite's clock starts.
var startTime = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// harness is an open outbox under test and its clock. Its counters are verified after each test.
type harness struct {
	*testing.T
	Outbox
	Producers
	subject Subject
	org     uuid.UUID
	fence   evidence.Fence // a live session
	clock   testkit.Clock
	seq     int64 // the number of events created
}

func start(t *testing.T, open Opener) *harness {
	t.Helper()
	h := &harness{T: t}
	h.clock.Set(startTime)
	h.subject = open(t, h.Now)
	if h.org = h.subject.Org; h.org == uuid.Nil {
		h.org = uuid.MustParse("0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11")
	}
	h.mustOpen()
	t.Cleanup(h.checkedClose)
	h.fence = must(h.Begin(t.Context(), h.org))(h, "begin a session")
	return h
}

// Now returns the time of the test's clock.
func (h *harness) Now() time.Time { return h.clock.Now() }

// skipAsNotApplicable skips a case that this outbox can never run. CI fails for any other
// case that is always skipped.
func (h *harness) skipAsNotApplicable(reason string) {
	h.Helper()
	h.Attr("not-applicable", reason)
	h.Skip(reason)
}

func (h *harness) mustOpen() {
	h.Helper()
	var err error
	h.Outbox, h.Producers, err = h.subject.Open()
	testkit.Succeeds(h, "open", err)
}

// checkedClose closes the outbox, and fails the test unless its counts are right.
func (h *harness) checkedClose() {
	h.Helper()
	ctx := context.Background() // the test's context is cancelled before cleanups run
	h.checkCounts(ctx)
	if err := h.Close(); err != nil {
		h.Errorf("close: got %v; want nil", err)
	}
}

func (h *harness) checkCounts(ctx context.Context) {
	h.Helper()
	counts, err := h.Counts(ctx)
	if err != nil {
		h.Errorf("counts: %v", err)
	}
	full, err := h.subject.Count(ctx)
	if err != nil {
		h.Errorf("count one by one: %v", err)
	}
	for _, s := range states {
		if counts.ByState[s] != full[s] {
			h.Errorf("counts: got %d %s; want %d, which are there", counts.ByState[s], s, full[s])
		}
	}
}

var states = []evidence.State{evidence.Pending, evidence.InFlight, evidence.Delivered, evidence.Failed, evidence.Poison}

// reopen closes the outbox and opens it again.
func (h *harness) reopen() {
	h.Helper()
	h.checkedClose()
	h.mustOpen()
}

// newEvent returns the next event of the live session, in its stored form.
func (h *harness) newEvent() evidence.Event {
	h.Helper()
	h.seq++
	return h.mustCheck(evidence.Event{
		OrgID: h.org, Aggregate: "run/1", AggregateSeq: h.seq, Type: "run.committed",
		Payload: fmt.Appendf(nil, `{"run":%d}`, h.seq), Class: evidence.Metadata, Fence: h.fence, At: h.Now(),
	})
}

func (h *harness) newEvents(n int) (list []evidence.Event) {
	h.Helper()
	for range n {
		list = append(list, h.newEvent())
	}
	return list
}

func (h *harness) mustCheck(e evidence.Event) evidence.Event {
	h.Helper()
	return must(evidence.Check(e, h.Now()))(h, "check an event")
}

// mustPut writes events and fails the test unless all of them are new.
func (h *harness) mustPut(events ...evidence.Event) {
	h.Helper()
	if written, err := h.Put(h.Context(), events); written != len(events) || err != nil {
		h.Fatalf("put %d events: got %d, %v; want all written", len(events), written, err)
	}
}

// mustClaim claims up to n events.
func (h *harness) mustClaim(n int) []evidence.Row {
	h.Helper()
	return must(h.Claim(h.Context(), n, h.Now()))(h, "claim")
}

// mustFinish finishes rows with the outcome o, and expects done of them to be recorded.
func (h *harness) mustFinish(done int, o evidence.Outcome, rows ...evidence.Row) {
	h.Helper()
	var list []evidence.Outcome
	for _, r := range rows {
		o.ID, o.Attempts, o.ClaimedAt = r.ID, r.Attempts, r.ClaimedAt
		list = append(list, o)
	}
	h.want(fmt.Sprintf("finish %d as %s", len(rows), o.State), must(h.Finish(h.Context(), list))(h, "finish"), done)
}

// putPoisoned writes n events and marks them poison.
func (h *harness) putPoisoned(n int) []evidence.Row {
	h.Helper()
	h.mustPut(h.newEvents(n)...)
	rows := h.mustClaim(n)
	h.mustFinish(n, evidence.Outcome{State: evidence.Poison, Reason: "no good"}, rows...)
	return rows
}

// nonZeroCounts returns the number of events in each state that has any.
func (h *harness) nonZeroCounts() map[evidence.State]int64 {
	h.Helper()
	counts := map[evidence.State]int64{}
	for s, n := range must(h.Counts(h.Context()))(h, "counts").ByState {
		if n != 0 {
			counts[s] = n
		}
	}
	return counts
}

// must returns a function that returns v, or fails the test if err is not nil.
func must[T any](v T, err error) func(h *harness, what string) T {
	return func(h *harness, what string) T {
		h.Helper()
		testkit.Succeeds(h, what, err)
		return v
	}
}

// want compares two values by their formatted text.
func (h *harness) want[T any](what string, got, want T) {
	h.Helper()
	testkit.EqualPrinted(h, what, got, want)
}

var wantErr = testkit.ErrorIs

// wantRefused expects a RefusedError with the given code.
func wantRefused(h *harness, what string, got error, code string) {
	h.Helper()
	var refused *evidence.RefusedError
	if !errors.As(got, &refused) || refused.Code != code {
		h.Errorf("%s: got %v; want a refusal %s", what, got, code)
	}
}

// wantEvents expects rows to hold these events in this order. It compares payloads in
// canonical form.
func wantEvents(h *harness, what string, rows []evidence.Row, events ...evidence.Event) {
	h.Helper()
	h.want(what, formatEvents(h, eventsOf(rows)), formatEvents(h, events))
}

func eventsOf(rows []evidence.Row) (events []evidence.Event) {
	for _, r := range rows {
		events = append(events, r.Event)
	}
	return events
}

func formatEvents(h *harness, events []evidence.Event) (list []string) {
	h.Helper()
	for _, e := range events {
		payload, err := wire.Canonical(e.Payload)
		if err != nil {
			h.Errorf("payload of %s: %v", e.ID, err)
		}
		e.Payload = nil
		list = append(list, fmt.Sprintf("%+v %s", e, payload))
	}
	return list
}
