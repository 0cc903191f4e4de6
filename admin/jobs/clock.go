package jobs

import (
	"context"
	"sync"
	"time"
)

// clocks reads the wall clock and the monotonic clock together, and compares how far each
// has advanced since the last check.
type clocks struct {
	now   func() time.Time
	since func() time.Duration

	mu   sync.Mutex
	seen bool
	wall time.Time
	mono time.Duration
}

func newClocks(now func() time.Time, since func() time.Duration) *clocks {
	if now == nil {
		now = time.Now
	}
	if since == nil {
		start := time.Now()
		since = func() time.Duration { return time.Since(start) }
	}
	return &clocks{now: now, since: since}
}

// readBoth reads both clocks. The wall time has the store's precision, and lacks the
// monotonic reading that would hide a jump from Sub.
func (c *clocks) readBoth() (wall time.Time, mono time.Duration) {
	return c.now().Round(0).UTC().Truncate(time.Millisecond), c.since()
}

// detectJump reads the clocks and calls jumped if they have diverged by more than
// ClockJumpThreshold since the last call. Other callers block until jumped returns.
func (c *clocks) detectJump(jumped func(by time.Duration)) (wall time.Time, mono time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall, mono = c.readBoth()
	by := wall.Sub(c.wall) - (mono - c.mono)
	first := !c.seen
	c.seen, c.wall, c.mono = true, wall, mono
	if !first && by.Abs() > ClockJumpThreshold {
		jumped(by)
	}
	return wall, mono
}

// checkClock reads the clocks and reports a jump. No schedule needs correcting, because
// every poll recomputes wall-clock due times.
func (r *Runner) checkClock(ctx context.Context) (wall time.Time, mono time.Duration) {
	return r.clocks.detectJump(func(by time.Duration) {
		r.log.Warn("the clock jumped; check the system time", "by", by.Round(time.Second).String())
		if r.o.Jumped != nil {
			r.o.Jumped(context.WithoutCancel(ctx), by)
		}
	})
}
