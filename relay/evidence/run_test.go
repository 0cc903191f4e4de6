package evidence_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// pollRecorder records when a relay polls for events.
type pollRecorder struct {
	mu    sync.Mutex
	began time.Time
	at    []time.Duration
	fail  func(n int) error // returns the result of the nth poll, counted from 1
}

func (x *pollRecorder) before(_ context.Context, call string) error {
	if call != "claim" {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.at = append(x.at, time.Since(x.began))
	return x.fail(len(x.at))
}

// The wait after an error doubles up to a minute, and a successful batch resets it.
func TestErrorBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMemOutbox(t)
		x := &pollRecorder{began: time.Now(), fail: func(n int) error {
			if n == 7 {
				return nil
			}
			return errDown
		}}
		l.before = x.before
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		if err := evidence.New(evidence.Options{Outbox: l, Sink: &memSink{}}).Run(ctx); err != nil {
			t.Fatal(err)
		}
		want := []time.Duration{0, 5, 15, 35, 75, 135, 195, 197, 202, 212, 232}
		for i := range want {
			want[i] *= time.Second
		}
		if !slices.Equal(x.at, want) {
			t.Errorf("got tries at %v; want %v", x.at, want)
		}
	})
}

// The next batch starts at once after a full one, and after the poll interval otherwise.
func TestRunPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events []evidence.Event
		for n := range 70 {
			events = append(events, event(n+1, "alive"))
		}
		l, s := newMemOutbox(t, events...), &memSink{}
		x := &pollRecorder{began: time.Now(), fail: func(int) error { return nil }}
		l.before = x.before
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := evidence.New(evidence.Options{Outbox: l, Sink: s}).Run(ctx); err != nil {
			t.Fatal(err)
		}
		if want := []time.Duration{0, 0, 0, 2 * time.Second, 4 * time.Second}; !slices.Equal(x.at, want) {
			t.Errorf("got batches at %v; want %v", x.at, want)
		}
		if shown, _ := s.counts(); shown != 70 {
			t.Errorf("got %d events at the sink; want 70", shown)
		}
	})
}

// Shutdown waits up to ShutdownTimeout for the current batch. Unfinished claims are left
// for the next relay to recover.
func TestStop(t *testing.T) {
	tests := []struct {
		name  string
		takes time.Duration // the duration of the write, which starts 3 s before the shutdown
		ends  time.Duration // how long Run continues after the shutdown
		state evidence.State
	}{
		{"in time", 10 * time.Second, 7 * time.Second, evidence.Delivered},
		{"too late", 25 * time.Second, 12 * time.Second, evidence.InFlight},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newMemOutbox(t, event(1, "alive"), event(2, "alive"))
				s := &memSink{write: func(ctx context.Context, _ []evidence.Event) (map[int]error, error) {
					select {
					case <-time.After(tt.takes):
						return nil, nil
					case <-ctx.Done():
						return nil, ctx.Err()
					}
				}}
				var log strings.Builder
				r := evidence.New(evidence.Options{Outbox: l, Sink: s, BatchSize: 1, ShutdownTimeout: 12 * time.Second, Log: slog.New(slog.NewTextHandler(&log, nil))})
				ctx, stop := context.WithCancel(t.Context())
				time.AfterFunc(3*time.Second, stop)
				began := time.Now()
				if err := r.Run(ctx); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began) - 3*time.Second; took != tt.ends {
					t.Errorf("got an end %s after the stop; want %s", took, tt.ends)
				}
				if one, two := l.row(1), l.row(2); one.State != tt.state || two.State != evidence.Pending {
					t.Errorf("got %s and %s; want %s, and the next one not begun", one.State, two.State, tt.state)
				}
				if said := strings.Contains(log.String(), "the next relay will retry"); said != (tt.state == evidence.InFlight) {
					t.Errorf("the log says\n%s", &log)
				}
				later := evidence.New(evidence.Options{Outbox: l, Sink: &memSink{}})
				time.Sleep(time.Minute)
				if _, err := later.Once(t.Context()); err != nil {
					t.Fatal(err)
				}
				if one := l.row(1); one.State != evidence.Delivered {
					t.Errorf("got %s from the next relay; want delivered", one.State)
				}
			})
		})
	}
}
