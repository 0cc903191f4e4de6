package sink_test

//test:package race

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var org = uuid.MustParse("0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001")

// event returns the nth event of a session, after evidence.Check.
func event(t testing.TB, n int, session string) evidence.Event {
	t.Helper()
	return checked(t, evidence.Event{
		OrgID: org, ID: uuid.NewSHA1(org, fmt.Append(nil, session, " ", n)), Aggregate: "run-7", AggregateSeq: int64(max(n, 1)), Type: "run.committed",
		Payload: json.RawMessage(fmt.Sprintf(`{"n":%d,"text":"0123456789012345678901234567890123456789"}`, n)), Class: evidence.Metadata,
		Fence: evidence.Fence{Resource: evidence.Session, ID: session, Version: 1}, At: time.Date(2026, 12, 1, 9, 30, 0, 123e6, time.UTC),
	})
}

func checked(t testing.TB, e evidence.Event) evidence.Event {
	t.Helper()
	e.Digest = ""
	e, err := evidence.Check(e, e.At)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// testBury checks the contract of Bury for any sink. shown returns the resource, version
// and sequence number of each visible event, sorted.
func testBury(t *testing.T, s evidence.Sink, shown func() string) {
	t.Helper()
	ctx := t.Context()
	deleted, late, kept := event(t, 1, "gone"), event(t, 2, "gone"), event(t, 1, "kept")
	renewed := event(t, 3, "gone")
	renewed.Fence.Version = 2
	other := event(t, 4, "gone")
	other.OrgID, other.ID = uuid.New(), uuid.New()
	write := func(events ...evidence.Event) {
		t.Helper()
		if failed, err := s.Write(ctx, events); err != nil || len(failed) > 0 {
			t.Fatalf("got %v, %v; want them written", failed, err)
		}
	}
	check := func(when string, want ...string) {
		t.Helper()
		if got := shown(); got != strings.Join(want, "\n") {
			t.Errorf("%s: got\n%s\nwant\n%s", when, got, strings.Join(want, "\n"))
		}
	}
	write(deleted, kept)
	check("at first", "gone\t1\t1", "kept\t1\t1")
	for range 2 {
		if err := s.Bury(ctx, []evidence.Event{deleted, late}); err != nil {
			t.Fatal(err)
		}
	}
	check("after the deletion", "kept\t1\t1")
	write(deleted, late, renewed, other)
	check("after what came late", "gone\t1\t4", "gone\t2\t3", "kept\t1\t1")
	if err := s.Bury(ctx, []evidence.Event{renewed}); err != nil {
		t.Fatal(err)
	}
	if err := s.Bury(ctx, []evidence.Event{deleted}); err != nil { // an older tombstone does not lower the version
		t.Fatal(err)
	}
	write(renewed)
	check("after the deletion of the next version", "gone\t1\t4", "kept\t1\t1")

	version := func(n int, v int64) evidence.Event {
		e := event(t, n, "gone")
		e.Fence.Version = v
		return e
	}
	write(version(5, 3))
	check("with a third version", "gone\t1\t4", "gone\t3\t5", "kept\t1\t1")
	if err := s.Bury(ctx, []evidence.Event{version(6, math.MaxInt64)}); err != nil {
		t.Fatal(err)
	}
	write(version(5, 3), version(7, 4), version(8, math.MaxInt64-1), version(9, math.MaxInt64))
	check("after the deletion of all versions", "gone\t1\t4", "kept\t1\t1")
}
