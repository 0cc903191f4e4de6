package embedded_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// memSink is an in-memory sink with hooks for failures.
type memSink struct {
	ready func(ctx context.Context) error // may be nil
	write func(ctx context.Context) error // may be nil

	taken int
	old   int       // the number of events that Prune can remove
	until time.Time // the cutoff passed to Prune
}

func (s *memSink) Write(ctx context.Context, events []evidence.Event) (map[int]error, error) {
	if s.write != nil {
		if err := s.write(ctx); err != nil {
			return nil, err
		}
	}
	s.taken += len(events)
	return nil, ctx.Err()
}

func (s *memSink) Prune(_ context.Context, before time.Time, limit int) (int, error) {
	n := min(s.old, limit)
	s.old -= n
	s.until = before
	return n, nil
}

func (s *memSink) Ready(ctx context.Context) error {
	if s.ready != nil {
		return s.ready(ctx)
	}
	return nil
}

func (s *memSink) Bury(context.Context, []evidence.Event) error { return nil }
func (s *memSink) Close() error                                 { return nil }

// lowDiskStore is a store that reports a nearly full disk while low is set.
type lowDiskStore struct {
	*sqlite.Store
	low bool
}

func (c *lowDiskStore) Size(ctx context.Context) (store.Size, error) {
	z, err := c.Store.Size(ctx)
	z.Low = c.low
	return z, err
}

// projectorRig is a relay that records evidence, with a projector, an in-memory sink and a shared clock.
type projectorRig struct {
	*rig
	*embedded.Projector
	sink  *memSink
	store *lowDiskStore
	clock *testkit.Clock
}

func newProjectorRig(t *testing.T, change ...func(o *embedded.Options)) *projectorRig {
	t.Helper()
	d := &projectorRig{sink: &memSink{}, clock: testkit.NewClock(time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC))}
	d.rig = newRig(t, withEvidence, func(o *relay.Options) { o.Now = d.clock.Now })
	d.store = &lowDiskStore{Store: d.rig.Store}
	o := embedded.Options{Store: d.store, Now: d.clock.Now, Open: func(context.Context) (evidence.Sink, error) { return d.sink, nil }}
	for _, f := range change {
		f(&o)
	}
	d.Projector = embedded.NewProjector(o)
	return d
}

// pushMails pushes n items, each of which produces an event.
func (d *projectorRig) pushMails(n int) {
	d.Helper()
	from, to := d.Enrol("from"), d.Enrol("to")
	for range n {
		d.push(from, mail(from, to, "a body"))
	}
}

// wantCounts checks the number of events in each state and whether a pass is due.
func (d *projectorRig) wantCounts(when string, due bool, want map[string]int64) {
	d.Helper()
	if err := d.store.View(d.Context(), func(r store.Reader) error {
		c, err := r.EvidenceCounts()
		for _, state := range store.EvidenceStates {
			if c.ByState[state] != want[state] {
				d.Errorf("%s: got %d %s; want %d", when, c.ByState[state], state, want[state])
			}
		}
		got, err2 := d.Due(r, d.clock.Now())
		if got != due {
			d.Errorf("%s: due: got %v; want %v", when, got, due)
		}
		return errors.Join(err, err2)
	}); err != nil {
		d.Error(err)
	}
}

// A sink that is ready but fails every write, as on a full disk, does not use up any
// event's attempts.
func TestSinkOutageCostsNoAttempts(t *testing.T) {
	t.Parallel()
	d := newProjectorRig(t)
	d.pushMails(3)
	full := errors.New("the disk is full")
	d.sink.write = func(context.Context) error { return full }
	for range 2 * evidence.MaxAttempts.Default {
		if _, err := d.Pass(t.Context()); !errors.Is(err, full) {
			t.Errorf("got %v; want the sink's error", err)
		}
		d.clock.Advance(time.Minute)
	}
	d.wantCounts("after a long time", true, map[string]int64{store.EvidencePending: 3})
	d.sink.write = nil
	if summary, err := d.Pass(t.Context()); summary != "3 delivered" || err != nil {
		t.Errorf("got %q, %v; want 3 delivered", summary, err)
	}
}

// Events that were claimed or postponed while the clock was a month ahead are projected
// once it is corrected.
func TestProjectAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	d := newProjectorRig(t)
	d.pushMails(2)
	d.sink.write = func(context.Context) error { return errors.New("away") }
	if _, err := d.Pass(t.Context()); err == nil {
		t.Error("got nil; want the sink's error")
	}
	d.clock.Advance(time.Minute)
	if _, err := embedded.New(d.store).Claim(t.Context(), 1, d.clock.Now()); err != nil { // as if by a relay that then crashed
		t.Fatal(err)
	}
	d.sink.write = nil
	d.clock.Set(d.clock.Now().AddDate(0, -1, 0))
	d.wantCounts("set back", true, map[string]int64{store.EvidencePending: 1, store.EvidenceInFlight: 1})
	if _, err := d.Pass(t.Context()); err != nil {
		t.Error(err)
	}
	d.wantCounts("projected", false, map[string]int64{store.EvidenceDelivered: 2})
}

// The current batch finishes when the relay shuts down.
func TestStopLetsTheBatchEnd(t *testing.T) {
	t.Parallel()
	d := newProjectorRig(t)
	d.pushMails(3)
	ctx, stop := context.WithCancel(t.Context())
	d.sink.write = func(context.Context) error { stop(); return nil }
	if summary, err := d.Pass(ctx); summary != "3 delivered" || err != nil {
		t.Errorf("got %q, %v; want 3 delivered", summary, err)
	}
	d.wantCounts("stopped", false, map[string]int64{store.EvidenceDelivered: 3})
}

// Opening the sink and checking its readiness have a timeout, so a hanging sink cannot
// block a pass.
func TestSinkCallsHaveTimeout(t *testing.T) {
	t.Parallel()
	for _, asked := range []string{"open", "ready"} {
		hangs := func(ctx context.Context) error {
			if until, is := ctx.Deadline(); !is || time.Until(until) > 30*time.Second {
				t.Errorf("%s: got the time until %s; want 30 s at most", asked, until)
			}
			return context.DeadlineExceeded
		}
		d := newProjectorRig(t, func(o *embedded.Options) {
			open := o.Open
			if asked == "open" {
				o.Open = func(ctx context.Context) (evidence.Sink, error) {
					_, err := open(ctx)
					return nil, errors.Join(err, hangs(ctx))
				}
			}
		})
		d.sink.ready = hangs
		d.pushMails(1)
		if _, err := d.Pass(t.Context()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: got %v; want the deadline", asked, err)
		}
		d.wantCounts(asked, true, map[string]int64{store.EvidencePending: 1})
	}
}

// While disk space is low, a sink in the store's folder gets no new events but is still pruned.
func TestLowDiskSpace(t *testing.T) {
	t.Parallel()
	for _, inside := range []bool{true, false} {
		d := newProjectorRig(t, func(o *embedded.Options) { o.Inside, o.Keep = inside, time.Hour })
		d.pushMails(1)
		d.store.low, d.sink.old = true, 5
		summary, err := d.Pass(t.Context())
		if inside {
			if summary != "5 expired from the sink" || err == nil || err.Error() != "the disk is nearly full: events wait in the store until you free disk space" {
				t.Errorf("inside: got %q, %v; want why nothing is projected", summary, err)
			}
			d.wantCounts("low", true, map[string]int64{store.EvidencePending: 1})
			d.store.low = false
			summary, err = d.Pass(t.Context())
		}
		if err != nil || d.sink.taken != 1 {
			t.Errorf("inside %v: got %q, %v; want it projected", inside, summary, err)
		}
	}
}

// Each pass prunes a sink that supports it, unless Keep is 0.
func TestSinkIsPruned(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		keep   time.Duration
		detail string
		left   int
	}{{90 * 24 * time.Hour, "1 delivered, 2500 expired from the sink", 0}, {0, "1 delivered", 2500}} {
		d := newProjectorRig(t, func(o *embedded.Options) { o.Keep = tt.keep })
		d.pushMails(1)
		d.sink.old = 2500
		if summary, err := d.Pass(t.Context()); summary != tt.detail || err != nil || d.sink.old != tt.left {
			t.Errorf("kept for %s: got %q, %v, %d left; want %q, %d", tt.keep, summary, err, d.sink.old, tt.detail, tt.left)
		}
		if tt.keep > 0 && !d.sink.until.Equal(d.clock.Now().Add(-tt.keep)) {
			t.Errorf("got what is older than %s removed; want %s before now", d.sink.until, tt.keep)
		}
	}
}

func TestSinkIsPrunedWithoutNewEvents(t *testing.T) {
	t.Parallel()
	d := newProjectorRig(t, func(o *embedded.Options) { o.Keep = time.Hour })
	d.pushMails(1)
	for _, after := range []time.Duration{time.Hour, 24 * time.Hour} {
		testkit.Must(d.Pass(t.Context()))
		d.clock.Advance(after)
		testkit.NoError(t, d.store.View(t.Context(), func(r store.Reader) error {
			due, err := d.Due(r, d.clock.Now())
			testkit.Equal(t, "due after "+after.String(), due, after > time.Hour)
			return err
		}))
	}
}

func TestClockJumpKeepsOldEvents(t *testing.T) {
	t.Parallel()
	d := newProjectorRig(t, func(o *embedded.Options) { o.Keep = time.Hour })
	pass := func(jump []byte, want string) {
		t.Helper()
		if err := d.store.Update(t.Context(), func(tx store.Tx) error { return tx.SetState(state.ClockJump, jump) }); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Pass(t.Context()); got != want || err != nil {
			t.Errorf("clock-jump state %q: got %q, %v; want %q", jump, got, err, want)
		}
	}
	d.pushMails(1)
	pass(nil, "1 delivered")
	d.clock.Set(d.clock.Now().AddDate(1, 0, 0))
	d.sink.old = 5
	pass([]byte("{}"), "")
	pass(nil, "1 pruned, 5 expired from the sink")
}
