package testkit

import (
	"sync/atomic"
	"time"
)

// Clock is a fake clock that moves only when the test moves it. It counts whole
// milliseconds, as the stores do, and reports UTC. The zero value shows the
// Unix epoch. Safe for concurrent use.
type Clock struct{ ms atomic.Int64 }

// NewClock returns a clock that shows start.
func NewClock(start time.Time) *Clock {
	c := new(Clock)
	c.Set(start)
	return c
}

// Now returns the time that the clock shows. Pass it as an Options.Now.
func (c *Clock) Now() time.Time { return time.UnixMilli(c.ms.Load()).UTC() }

// Set moves the clock to t.
func (c *Clock) Set(t time.Time) { c.ms.Store(t.UnixMilli()) }

// Advance moves the clock forward by d, or back if d is negative.
func (c *Clock) Advance(d time.Duration) { c.ms.Add(d.Milliseconds()) }
