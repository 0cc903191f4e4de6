package evidence_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var errDown = errors.New("it is down")

// Each result of the fence lookup, before and after the write, leads to the right state.
func TestFences(t *testing.T) {
	const first, again = 1, 2
	tests := []struct {
		name   string
		found  evidence.Fencing // "" makes the lookup fail
		look   int
		state  evidence.State
		reason string
		shown  int
		buried int64 // the highest tombstoned version, or 0 for none
	}{
		{"alive", evidence.Alive, first, evidence.Delivered, "", 1, 0},
		{"tombstoned", evidence.Tombstoned, first, evidence.Poison, "its session was deleted (fence tombstoned)", 0, math.MaxInt64},
		{"another version", evidence.StaleVersion, first, evidence.Poison, "its session has a different version (fence stale_version)", 0, 0},
		{"not found", evidence.NotFound, first, evidence.Poison, "its session was not found (fence not_found)", 0, 0},
		{"database error", "", first, evidence.Failed, "check the session: it is down", 0, 0},
		{"tombstoned on its way", evidence.Tombstoned, again, evidence.Poison, "its session was deleted (fence tombstoned) after projection began, so the sink hides the event", 1, math.MaxInt64},
		{"another version on its way", evidence.StaleVersion, again, evidence.Delivered, "", 1, 0},
		{"gone on its way", evidence.NotFound, again, evidence.Poison, "its session was not found (fence not_found) after projection began, so the sink hides the event", 1, 1},
		{"database error on its way", "", again, evidence.Failed, "check the session: it is down", 1, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l, s := newMemOutbox(t, event(1, "alive")), &memSink{}
			lookups := 0
			l.before = func(_ context.Context, call string) error {
				if call != "fence" {
					return nil
				}
				if lookups++; lookups == tt.look {
					if tt.found == "" {
						return errDown
					}
					l.fence("alive", tt.found)
				}
				return nil
			}
			_, err := evidence.New(evidence.Options{Outbox: l, Sink: s}).Once(t.Context())
			if want := tt.found == ""; (err != nil) != want {
				t.Errorf("got %v; want an error: %v", err, want)
			}
			if got := l.row(1); got.State != tt.state || got.Reason != tt.reason {
				t.Errorf("got %s, %q; want %s, %q", got.State, got.Reason, tt.state, tt.reason)
			}
			var buried int64
			for _, f := range s.buried {
				buried = f.Version
			}
			if shown, _ := s.counts(); shown != tt.shown || buried != tt.buried {
				t.Errorf("got %d projected, buried up to version %d; want %d, %d", shown, buried, tt.shown, tt.buried)
			}
		})
	}
}

// The outbox is not asked about fences if the sink checks them itself.
func TestFencedSink(t *testing.T) {
	l := newMemOutbox(t, event(1, "alive"), event(2, "gone"), event(3, "older"), event(4, "nobody"), event(5, "alive"))
	l.before = func(_ context.Context, call string) error {
		if call == "fence" {
			return errDown
		}
		return nil
	}
	s := &fencedMemSink{found: map[string]evidence.Fencing{"alive": evidence.Alive, "gone": evidence.Tombstoned, "older": evidence.StaleVersion, "nobody": evidence.NotFound}}
	b, err := evidence.New(evidence.Options{Outbox: l, Sink: s}).Once(t.Context())
	if want := (evidence.Batch{Claimed: 5, Delivered: 2, Poisoned: 3}); err != nil || b != want {
		t.Errorf("got %+v, %v; want %+v", b, err, want)
	}
	if got := l.row(2); got.State != evidence.Poison || got.Reason != "its session was deleted (fence tombstoned)" {
		t.Errorf("got %s, %q; want poison for its fence", got.State, got.Reason)
	}
}

// Invalid rows reach neither the fence lookup nor the sink, and events of one session share
// a lookup.
func TestOnce(t *testing.T) {
	l := newMemOutbox(t, event(1, "alive"), event(2, "alive"), event(3, "alive"), event(4, "alive"))
	l.rows[0].Event.Class = evidence.Redacted
	l.rows[1].Event.Payload = json.RawMessage(`{"n":3}`)
	lookups := 0
	l.before = func(_ context.Context, call string) error {
		if call == "fence" {
			lookups++
		}
		return nil
	}
	s := &memSink{write: func(_ context.Context, events []evidence.Event) (map[int]error, error) {
		if len(events) != 2 {
			t.Errorf("got %d events at the sink; want 2", len(events))
		}
		return map[int]error{1: errors.New("too late for this sink")}, nil
	}}
	var log bytes.Buffer
	w := &watch{}
	b, err := evidence.New(evidence.Options{Outbox: l, Sink: s, Watch: w, Log: slog.New(slog.NewTextHandler(&log, nil))}).Once(t.Context())
	if want := (evidence.Batch{Claimed: 4, Delivered: 1, Poisoned: 3}); err != nil || b != want {
		t.Errorf("got %+v, %v; want %+v", b, err, want)
	}
	var states []string
	for id := range int64(4) {
		r := l.row(id + 1)
		states = append(states, string(r.State)+" "+r.Reason)
	}
	want := []string{`poison its redaction class is "redacted": only metadata is projected`, "poison its payload does not match its digest", "delivered ", "poison too late for this sink"}
	if !slices.Equal(states, want) {
		t.Errorf("got %q; want %q", states, want)
	}
	if lookups != 2 {
		t.Errorf("got %d looks at one session; want one before the sink and one after", lookups)
	}
	if n := strings.Count(log.String(), "is poison"); n != 3 {
		t.Errorf("got %d lines about poison; want 3\n%s", n, &log)
	}
	if got := fmt.Sprint(w.results, w.fences, w.writes); got != "[success] [alive alive] 1" {
		t.Errorf("the watch was told %s", got)
	}
}

// watch records the calls that it receives.
type watch struct {
	results []evidence.Result
	fences  []evidence.Fencing
	writes  int
}

func (w *watch) Batch(r evidence.Result, _ time.Duration, _ evidence.Batch) {
	w.results = append(w.results, r)
}
func (w *watch) Fenced(f evidence.Fencing, _ time.Duration) { w.fences = append(w.fences, f) }
func (w *watch) Wrote(time.Duration)                        { w.writes++ }

// A failing event is retried with backoff, and becomes poison after MaxAttempts.
func TestAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMemOutbox(t, event(1, "alive"))
		s := &memSink{write: func(context.Context, []evidence.Event) (map[int]error, error) { return nil, errDown }}
		r := evidence.New(evidence.Options{Outbox: l, Sink: s, MaxAttempts: 3})
		for try := 1; try <= 3; try++ {
			if b, err := r.Once(t.Context()); b.Claimed != 1 || !errors.Is(err, errDown) {
				t.Fatalf("try %d: got %+v, %v; want it claimed, and the sink's error", try, b, err)
			}
			row := l.row(1)
			if row.Attempts != try {
				t.Errorf("got %d attempts; want %d", row.Attempts, try)
			}
			if try == 3 {
				if want := "3 attempts failed; last error: the sink failed: it is down"; row.State != evidence.Poison || row.Reason != want {
					t.Errorf("got %s, %q; want poison, %q", row.State, row.Reason, want)
				}
				break
			}
			wait := time.Until(row.AvailableAt)
			if limit := time.Second << (try - 1); row.State != evidence.Failed || wait < limit/2 || wait > limit {
				t.Errorf("try %d: got %s for %s; want failed for %s at most", try, row.State, wait, limit)
			}
			if b, err := r.Once(t.Context()); b.Claimed != 0 || err != nil {
				t.Errorf("try %d: got %+v, %v before its time; want nothing claimed", try, b, err)
			}
			time.Sleep(wait)
		}
	})
}

// An event that crashes every relay that claims it eventually becomes poison.
func TestCrashingEventBecomesPoison(t *testing.T) {
	l, s := newMemOutbox(t, event(1, "alive")), &memSink{}
	l.rows[0].Attempts = 8
	if _, err := evidence.New(evidence.Options{Outbox: l, Sink: s}).Once(t.Context()); err != nil {
		t.Fatal(err)
	}
	if row, want := l.row(1), "after 8 attempts: the relay stopped or crashed during the last one"; row.State != evidence.Poison || row.Reason != want {
		t.Errorf("got %s, %q; want poison, %q", row.State, row.Reason, want)
	}
	if _, calls := s.counts(); calls > 0 {
		t.Error("the sink was asked once more")
	}
}

// An event of a deleted session becomes poison only after the sink has tombstoned the session.
func TestBuryFails(t *testing.T) {
	l := newMemOutbox(t, event(1, "gone"))
	l.fence("gone", evidence.Tombstoned)
	s := &memSink{bury: func(context.Context) error { return errDown }}
	r := evidence.New(evidence.Options{Outbox: l, Sink: s})
	if _, err := r.Once(t.Context()); !errors.Is(err, errDown) {
		t.Errorf("got %v; want the sink's error", err)
	}
	if row := l.row(1); row.State != evidence.Failed {
		t.Errorf("got %s; want it tried again", row.State)
	}
}

// A slow tombstone does not delay other events, because their outcomes are recorded first.
func TestSlowBury(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMemOutbox(t, event(1, "gone"), event(1, "alive"), event(2, "alive"))
		l.fence("gone", evidence.Tombstoned)
		left := 25 * time.Second // the remaining work; progress survives a timeout
		s := &memSink{bury: func(ctx context.Context) error {
			if one, two := l.row(2), l.row(3); one.State != evidence.Delivered || two.State != evidence.Delivered {
				t.Errorf("got %s and %s as the sink begins to hide; want both delivered", one.State, two.State)
			}
			began := time.Now()
			select {
			case <-time.After(left):
				return nil
			case <-ctx.Done():
				left -= time.Since(began)
				return ctx.Err()
			}
		}}
		r := evidence.New(evidence.Options{Outbox: l, Sink: s, OperationTimeout: time.Second})
		for range 3 {
			if _, err := r.Once(t.Context()); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
			time.Sleep(time.Minute)
		}
		if row := l.row(1); row.State != evidence.Poison || row.Attempts != 3 || row.Reason != "its session was deleted (fence tombstoned)" {
			t.Errorf("got %s after %d attempts, %q; want it hidden by the third", row.State, row.Attempts, row.Reason)
		}
	})
}

// One event that makes the sink fail does not hold up the others, wherever it is in the
// batch. It uses up an attempt whenever the sink accepts a later event.
func TestBadEventDoesNotBlockBatch(t *testing.T) {
	for _, patient := range []bool{false, true} {
		for bad := range 3 {
			t.Run(fmt.Sprintf("patient %v, place %d", patient, bad), func(t *testing.T) {
				var events []evidence.Event
				for n := range 20 {
					events = append(events, event(n+1, "alive"))
				}
				l := newMemOutbox(t, events...)
				s := &memSink{write: func(_ context.Context, events []evidence.Event) (map[int]error, error) {
					if slices.ContainsFunc(events, func(e evidence.Event) bool { return e.AggregateSeq == int64(bad)+1 }) {
						return nil, errDown
					}
					return nil, nil
				}}
				now := time.Now()
				r := evidence.New(evidence.Options{Outbox: l, Sink: s, Patient: patient, BatchSize: 3, MaxAttempts: 4, Now: func() time.Time { return now }})
				for pass := range 8 {
					_, _ = r.Once(t.Context()) // fails if the sink accepts nothing after the bad event
					now = now.Add(time.Minute)
					if shown, _ := s.counts(); pass == 0 && shown != 2 {
						t.Errorf("first batch: got %d projected; want the two others", shown)
					}
				}
				if row := l.row(int64(bad) + 1); row.State != evidence.Poison || !strings.HasPrefix(row.Reason, "4 attempts failed") {
					t.Errorf("got %s, %q; want it poison after its attempts", row.State, row.Reason)
				}
				if shown, _ := s.counts(); shown < 16 {
					t.Errorf("got %d projected; want the others go on", shown)
				}
			})
		}
	}
}

// With Patient, events survive an outage of any length. Without it, they become poison
// after MaxAttempts.
func TestOutage(t *testing.T) {
	for patient, want := range map[bool]evidence.State{false: evidence.Poison, true: evidence.Delivered} {
		var events []evidence.Event
		for n := range 20 {
			events = append(events, event(n+1, "alive"))
		}
		events = append(events, event(1, "gone"))
		l := newMemOutbox(t, events...)
		l.fence("gone", evidence.Tombstoned)
		down, calls := errDown, 0
		s := &memSink{
			write: func(context.Context, []evidence.Event) (map[int]error, error) { calls++; return nil, down },
			bury:  func(context.Context) error { return down },
		}
		now := time.Now()
		r := evidence.New(evidence.Options{Outbox: l, Sink: s, Patient: patient, Now: func() time.Time { return now }})
		for range evidence.MaxAttempts.Default {
			before := calls
			if b, err := r.Once(t.Context()); !errors.Is(err, errDown) || b.Claimed != 21 {
				t.Errorf("patient %v: got %+v, %v; want all claimed, and the sink's error", patient, b, err)
			}
			if n := calls - before; n > 6 {
				t.Errorf("patient %v: got %d calls of a sink that is down; want a few", patient, n)
			}
			now = now.Add(time.Minute)
		}
		down = nil
		if _, err := r.Once(t.Context()); err != nil {
			t.Errorf("patient %v: %v", patient, err)
		}
		for id := range int64(20) {
			if row := l.row(id + 1); row.State != want {
				t.Errorf("patient %v: got event %d %s, %q; want %s", patient, id+1, row.State, row.Reason, want)
			}
		}
		if row := l.row(21); row.State != evidence.Poison || strings.Contains(row.Reason, "attempts") == patient {
			t.Errorf("patient %v: what was deleted: got %s, %q", patient, row.State, row.Reason)
		}
	}
}

// A hanging sink times out and costs each event an attempt. The result is recorded even
// though the batch has timed out.
func TestSinkHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMemOutbox(t, event(1, "alive"), event(2, "alive"))
		s := &memSink{write: hang}
		began := time.Now()
		w := &watch{}
		b, err := evidence.New(evidence.Options{Outbox: l, Sink: s, OperationTimeout: 7 * time.Second, Watch: w}).Once(t.Context())
		if took := time.Since(began); took != 7*time.Second {
			t.Errorf("got %s; want 7s", took)
		}
		if want := (evidence.Batch{Claimed: 2, Retried: 2}); b != want || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %+v, %v; want %+v and the deadline", b, err, want)
		}
		if row := l.row(1); row.State != evidence.Failed || row.Reason != "the sink failed: context deadline exceeded" {
			t.Errorf("got %s, %q; want failed, with the reason", row.State, row.Reason)
		}
		if !slices.Equal(w.results, []evidence.Result{evidence.SinkError}) {
			t.Errorf("got %v; want a sink's error", w.results)
		}
	})
}

// Events that a slow sink accepts are delivered, because the second fence check has its own
// timeout.
func TestSlowSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMemOutbox(t, event(1, "alive"))
		l.before = func(ctx context.Context, _ string) error { return ctx.Err() }
		s := &memSink{write: func(context.Context, []evidence.Event) (map[int]error, error) {
			time.Sleep(8 * time.Second)
			return nil, nil
		}}
		b, err := evidence.New(evidence.Options{Outbox: l, Sink: s, OperationTimeout: 7 * time.Second}).Once(t.Context())
		if want := (evidence.Batch{Claimed: 1, Delivered: 1}); err != nil || b != want {
			t.Errorf("got %+v, %v; want %+v", b, err, want)
		}
	})
}

func hang(ctx context.Context, _ []evidence.Event) (map[int]error, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// If RecoverAfter is shorter than a batch, a second relay repeats the work, but the outcome
// is recorded only once.
func TestRecoverDuringBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := newMemOutbox(t, event(1, "alive")), &memSink{}
		slow, quick := make(chan struct{}), &memSink{}
		s.write = func(context.Context, []evidence.Event) (map[int]error, error) { <-slow; return nil, nil }
		var log bytes.Buffer
		one := evidence.New(evidence.Options{Outbox: l, Sink: s, RecoverAfter: time.Second, Log: slog.New(slog.NewTextHandler(&log, nil))})
		ended := make(chan error, 1)
		var late evidence.Batch
		go func() {
			var err error
			late, err = one.Once(t.Context())
			ended <- err
		}()
		synctest.Wait()
		time.Sleep(2 * time.Second)
		other := evidence.New(evidence.Options{Outbox: l, Sink: quick, RecoverAfter: time.Second})
		b, err := other.Once(t.Context())
		if want := (evidence.Batch{Claimed: 1, Delivered: 1, Recovered: 1}); err != nil || b != want {
			t.Errorf("got %+v, %v; want %+v", b, err, want)
		}
		close(slow)
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if row := l.row(1); row.State != evidence.Delivered || row.Attempts != 2 {
			t.Errorf("got %s after %d attempts; want delivered by the second", row.State, row.Attempts)
		}
		if !strings.Contains(log.String(), "claims expired before their batch finished") {
			t.Errorf("the first relay says nothing of it: %s", &log)
		}
		if want := (evidence.Batch{Claimed: 1}); late != want {
			t.Errorf("the first relay counts %+v; want %+v, which it did", late, want)
		}
	})
}
