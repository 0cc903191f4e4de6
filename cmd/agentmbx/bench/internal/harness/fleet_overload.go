package harness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

const (
	normalLatency = time.Second // the p99 up to which a rate counts as sustainable
	rateStep      = 1.25
)

// measureOverload offers twice the sustainable rate, and then measures the drain and the ordinary rate.
func (r *fleetRun) measureOverload(ctx context.Context) (err error) {
	capacity := r.fleet.capacity
	if capacity == 0 {
		if capacity, err = r.findCapacity(ctx); err != nil {
			return err
		}
	}
	r.record(Figure{Name: "sustainable rate", Value: capacity, Unit: "a second"})
	var ended time.Time
	err = r.withMailAt(ctx, 2*capacity, new(load.Histogram), func() error {
		defer func() { ended = time.Now() }()
		return r.measureCost(ctx, 0, func() error {
			before, began := r.online.Counts(), time.Now()
			if err := backoff.Sleep(ctx, r.fleet.surge); err != nil {
				return err
			}
			rate := float64(delivered(r.online.Counts())-delivered(before)) / time.Since(began).Seconds()
			r.record(Figure{Name: "delivered at twice that rate", Value: 100 * rate / capacity, Unit: "% of it", Least: 80})
			return nil
		})
	})
	if err != nil {
		return err
	}
	r.record(elapsed("drain of the backlog", ended))
	p99, err := r.latencyAt(ctx, r.fleet.rate)
	r.record(Figure{Name: "delivery p99 afterwards", Value: millis(p99), Unit: "ms", Limit: millis(normalLatency)})
	return err
}

func delivered(c fleet.Counts) int64 { return c.Sent - c.Unreceived }

// findCapacity raises the rate until the latency is no longer normal, and returns the one before.
func (r *fleetRun) findCapacity(ctx context.Context) (capacity float64, err error) {
	for rate := r.fleet.rate; ; rate *= rateStep {
		p99, err := r.latencyAt(ctx, rate)
		if err != nil {
			return 0, err
		}
		fmt.Fprintf(r.progress, "%s: p99 at %.0f a second: %s\n", r.phase, rate, p99.Round(time.Millisecond))
		if p99 <= normalLatency {
			capacity = rate
		} else if capacity == 0 {
			return 0, errors.New("the relay does not sustain -fleet-rate: lower it")
		} else {
			return capacity, nil
		}
	}
}

// latencyAt returns the p99 of the delivery at a rate.
func (r *fleetRun) latencyAt(ctx context.Context, rate float64) (time.Duration, error) {
	var latency load.Histogram
	offering, stop := context.WithTimeout(ctx, r.fleet.step)
	defer stop()
	r.online.Offer(offering, rate, &latency)
	err := r.waitForMail(ctx)
	return latency.Quantile(0.99), err
}
