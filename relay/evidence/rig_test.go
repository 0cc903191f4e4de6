package evidence_test

//test:package race

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var org = uuid.MustParse("0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001")

// event returns the nth valid event of a session.
func event(n int, session string) evidence.Event {
	return evidence.Event{
		OrgID: org, ID: uuid.NewSHA1(org, fmt.Append(nil, session, n)), Aggregate: "run-7", AggregateSeq: int64(n), Type: "run.committed",
		Payload: json.RawMessage(fmt.Sprintf(`{"n":%d}`, n)), Class: evidence.Metadata,
		Fence: evidence.Fence{Resource: evidence.Session, ID: session, Version: 1},
	}
}

// memOutbox is an in-memory outbox with a hook for failures.
type memOutbox struct {
	mu     sync.Mutex
	rows   []*evidence.Row
	fences map[string]evidence.Fencing

	// before runs without the lock at the start of each call. It may block or fail the call.
	before func(ctx context.Context, call string) error
}

// newMemOutbox returns an outbox in which events are pending.
func newMemOutbox(t *testing.T, events ...evidence.Event) *memOutbox {
	t.Helper()
	l := &memOutbox{fences: map[string]evidence.Fencing{"alive": evidence.Alive}, before: func(context.Context, string) error { return nil }}
	for i, e := range events {
		e, err := evidence.Check(e, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		l.rows = append(l.rows, &evidence.Row{ID: int64(i + 1), Event: e, State: evidence.Pending})
	}
	return l
}

func (l *memOutbox) Claim(ctx context.Context, n int, now time.Time) (claimed []evidence.Row, err error) {
	if err := l.before(ctx, "claim"); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.rows {
		waits := r.State == evidence.Pending || r.State == evidence.Failed
		if waits && !r.AvailableAt.After(now) && len(claimed) < n {
			r.State, r.ClaimedAt = evidence.InFlight, now
			r.Attempts++
			claimed = append(claimed, *r)
		}
	}
	return claimed, nil
}

func (l *memOutbox) Fence(ctx context.Context, e evidence.Event) (evidence.Fencing, error) {
	if err := l.before(ctx, "fence"); err != nil {
		return "", err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if f, ok := l.fences[e.Fence.ID]; ok {
		return f, nil
	}
	return evidence.NotFound, nil
}

func (l *memOutbox) Finish(ctx context.Context, outcomes []evidence.Outcome) (done int, err error) {
	if err := l.before(ctx, "finish"); err != nil {
		return 0, err
	}
	if ctx.Err() != nil { // as a real database would
		return 0, ctx.Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, o := range outcomes {
		r := l.rows[o.ID-1]
		if r.Attempts != o.Attempts || !r.ClaimedAt.Equal(o.ClaimedAt) || r.State != evidence.InFlight {
			outcomes[i].State = ""
			continue
		}
		r.State, r.AvailableAt, r.Reason = o.State, o.AvailableAt, o.Reason
		if o.State == evidence.Pending {
			r.Attempts--
		}
		done++
	}
	return done, nil
}

func (l *memOutbox) Recover(ctx context.Context, claimedBefore, _ time.Time) (n int, err error) {
	if err := l.before(ctx, "recover"); err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.rows {
		if r.State == evidence.InFlight && r.ClaimedAt.Before(claimedBefore) {
			r.State = evidence.Pending
			n++
		}
	}
	return n, nil
}

func (l *memOutbox) Ready(context.Context) error { return nil }
func (l *memOutbox) Close() error                { return nil }

// row returns a copy of a row.
func (l *memOutbox) row(id int64) evidence.Row {
	l.mu.Lock()
	defer l.mu.Unlock()
	return *l.rows[id-1]
}

func (l *memOutbox) fence(session string, f evidence.Fencing) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fences[session] = f
}

// memSink is an in-memory sink.
type memSink struct {
	mu     sync.Mutex
	shown  []uuid.UUID
	buried []evidence.Fence
	calls  int

	write func(ctx context.Context, events []evidence.Event) (map[int]error, error) // may be nil
	bury  func(ctx context.Context) error                                           // may be nil
}

func (s *memSink) Write(ctx context.Context, events []evidence.Event) (failed map[int]error, err error) {
	if s.write != nil {
		if failed, err = s.write(ctx, events); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	for i, e := range events {
		if failed[i] == nil && !slices.Contains(s.shown, e.ID) {
			s.shown = append(s.shown, e.ID)
		}
	}
	return failed, nil
}

func (s *memSink) Bury(ctx context.Context, events []evidence.Event) error {
	if s.bury != nil {
		if err := s.bury(ctx); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		s.buried = append(s.buried, e.Fence)
	}
	return nil
}

func (s *memSink) Ready(context.Context) error { return nil }
func (s *memSink) Close() error                { return nil }

func (s *memSink) counts() (shown, calls int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.shown), s.calls
}

// fencedMemSink is an in-memory FencedSink.
type fencedMemSink struct {
	memSink
	found map[string]evidence.Fencing
}

func (s *fencedMemSink) WriteFenced(ctx context.Context, events []evidence.Event) (found map[int]evidence.Fencing, failed map[int]error, err error) {
	found = make(map[int]evidence.Fencing)
	var alive []evidence.Event
	for i, e := range events {
		if f := s.found[e.Fence.ID]; f != evidence.Alive {
			found[i] = f
			continue
		}
		alive = append(alive, e)
	}
	_, err = s.Write(ctx, alive)
	return found, nil, err
}
