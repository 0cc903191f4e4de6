// Package driver schedules the requests of a load test. Both "agentmbx bench" and
// "make bench" use it.
package driver

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// Plan describes a load.
type Plan struct {
	Senders  int
	Rate     float64       // requests per second over all senders; 0 sends each after the previous response
	Warmup   time.Duration // unmeasured load before Duration
	Duration time.Duration // 0 runs until every sender stops
}

// Run is a load in progress.
type Run struct {
	Began    time.Time
	Measured time.Time          // the end of the warm-up
	Sending  context.Context    // done when no further request may start
	Stop     context.CancelFunc // ends Sending

	plan Plan
}

// Start starts the clock of a load. The caller must call Drive or Stop.
func Start(ctx context.Context, p Plan) *Run {
	r := &Run{Began: time.Now(), plan: p}
	r.Measured = r.Began.Add(p.Warmup)
	if p.Duration > 0 {
		r.Sending, r.Stop = context.WithDeadline(ctx, r.Measured.Add(p.Duration))
	} else {
		r.Sending, r.Stop = context.WithCancel(ctx)
	}
	return r
}

// Drive calls send repeatedly from one goroutine per sender, until Sending is done or
// send returns false. It calls warmed once, when the warm-up ends or is cut short.
// It returns after all calls have, with the number of requests that were due but not sent.
//
// With a rate, send receives the time at which the request was due; otherwise it
// receives the zero time. Measuring latency from that time avoids coordinated
// omission, in which a slow server receives fewer requests and so looks faster.
func (r *Run) Drive(warmed func(), send func(sender int, due time.Time) bool) (missed int64) {
	var timer, senders sync.WaitGroup
	if r.plan.Warmup == 0 {
		warmed()
	} else {
		timer.Go(func() {
			_ = backoff.Sleep(r.Sending, time.Until(r.Measured))
			warmed()
		})
	}
	var total atomic.Int64
	for i := range r.plan.Senders {
		senders.Go(func() { total.Add(r.runSender(i, send)) })
	}
	senders.Wait()
	r.Stop()
	timer.Wait()
	return total.Load()
}

// runSender runs one sender and returns the number of requests that it missed.
func (r *Run) runSender(sender int, send func(int, time.Time) bool) (missed int64) {
	if r.plan.Rate == 0 {
		for r.Sending.Err() == nil && send(sender, time.Time{}) {
		}
		return 0
	}
	gap := float64(time.Second) / r.plan.Rate
	every := time.Duration(gap * float64(r.plan.Senders))
	due := r.Began.Add(time.Duration(gap * float64(sender))) // senders take turns
	for r.Sending.Err() == nil {
		if d := time.Until(due); d > 0 && backoff.Sleep(r.Sending, d) != nil {
			break
		}
		if !send(sender, due) {
			break
		}
		due = due.Add(every)
	}
	end := time.Now()
	if at, ok := r.Sending.Deadline(); ok && at.Before(end) {
		end = at
	}
	return max(0, int64(end.Sub(due)/every))
}
