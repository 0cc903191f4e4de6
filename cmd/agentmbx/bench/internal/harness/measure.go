package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/driver"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
)

// sample is the result of one server in one round.
type sample struct {
	rate                 float64 // items per second
	p50, p99             float64 // milliseconds
	serverCPU, clientCPU float64 // microseconds per item
	databaseCPU          float64
	acknowledged, stored int64 // including the warm-up
}

// withCPU adds the CPU time per item.
func (s sample) withCPU(before, after usage, client time.Duration, items float64) sample {
	s.serverCPU, s.databaseCPU = micros(after.server-before.server)/items, micros(after.database-before.database)/items
	s.clientCPU = micros(client) / items
	return s
}

// entry is one line of the table.
type entry struct {
	name   string
	server *process
	round  func(context.Context) (sample, error)
}

// compareEntries runs the entries in turn, starting each round with a different one, and adds
// them to the report. Ratios compare the first entry with each of the others.
func (b *bench) compareEntries(ctx context.Context, row string, entries []entry) error {
	samples := make([][]sample, len(entries))
	for round := range b.rounds {
		for turn := range entries {
			i := (round + turn) % len(entries)
			e := entries[i]
			s, err := e.round(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
			if s.acknowledged == 0 || s.stored < s.acknowledged {
				return fmt.Errorf("%s: acknowledged %d items and stored %d", e.name, s.acknowledged, s.stored)
			}
			samples[i] = append(samples[i], s)
			fmt.Fprintf(b.progress, "%s, round %d, %s: %.0f items/s, %.0f µs of server CPU each\n", row, round+1, e.name, s.rate, s.serverCPU)
		}
	}
	for i, e := range entries {
		peak, err := e.server.peakMemory()
		if err != nil {
			return err
		}
		r := summarise(samples[i])
		r.Load, r.Server, r.PeakMiB = row, e.name, peak>>20
		if i > 0 {
			r.Ratio = new(spread(len(samples[i]), func(round int) float64 {
				if b.replicas {
					return samples[i][round].rate / samples[0][round].rate
				}
				return samples[0][round].rate / samples[i][round].rate
			}))
		}
		b.report.Rows = append(b.report.Rows, r)
	}
	return nil
}

// drive measures request, which handles n items, under a plan. If limit is positive,
// each sender stops after that many requests.
func drive(ctx context.Context, p *process, plan driver.Plan, limit, n int, request func(sender int) error) (sample, error) {
	var (
		latency   load.Histogram
		done      atomic.Int64
		warm      int64
		began     time.Time
		before    usage
		clientCPU time.Duration
		cpuErr    error
		errs      = make([]error, plan.Senders)
		sent      = make([]int, plan.Senders)
	)
	run := driver.Start(ctx, plan)
	run.Drive(func() {
		began, warm, clientCPU = time.Now(), done.Load(), ownCPU()
		before, cpuErr = p.cpuUsage()
	}, func(sender int, _ time.Time) bool {
		start := time.Now()
		if errs[sender] = request(sender); errs[sender] != nil {
			run.Stop()
			return false
		}
		if end := time.Now(); end.After(run.Measured) {
			latency.Add(end.Sub(start))
		}
		done.Add(int64(n))
		sent[sender]++
		return sent[sender] != limit
	})
	took, items := time.Since(began), float64(max(done.Load()-warm, 1))
	after, err := p.cpuUsage()
	return sample{
		rate: items / took.Seconds(), p50: millis(latency.Quantile(0.5)), p99: millis(latency.Quantile(0.99)),
		acknowledged: done.Load(),
	}.withCPU(before, after, ownCPU()-clientCPU, items), errors.Join(errors.Join(errs...), cpuErr, err, ctx.Err())
}

func millis(d time.Duration) float64 { return d.Seconds() * 1e3 }
func micros(d time.Duration) float64 { return d.Seconds() * 1e6 }

// quickRequests is the number of requests per sender and round with -quick.
const quickRequests = 3

// closedLoop returns a round in which each sender waits for a response before its next request.
func (b *bench) closedLoop(senders int) (plan driver.Plan, limit int) {
	if b.quick {
		return driver.Plan{Senders: senders}, quickRequests
	}
	return driver.Plan{Senders: senders, Warmup: b.window / 5, Duration: b.window}, 0
}

// pushEntry measures pushes of n items.
func (b *bench) pushEntry(p *process, senders, n int) entry {
	plan, limit := b.closedLoop(senders)
	var requests int // in the previous round
	round := func(ctx context.Context) (sample, error) {
		s, err := drive(ctx, p, plan, limit, n, func(sender int) error { return p.client.Push(ctx, sender, n) })
		if err == nil {
			requests = int(s.acknowledged) / n
			s.stored, err = p.client.Collect(ctx)
		}
		return s, err
	}
	c, signs := p.client.(presigner)
	if !b.presign || !signs {
		return entry{p.name, p, round}
	}
	return entry{p.name, p, func(ctx context.Context) (sample, error) {
		if requests == 0 { // an extra round shows how many requests to sign
			if _, err := round(ctx); err != nil {
				return sample{}, err
			}
		}
		if err := c.sign(ctx, senders, 2*requests, n); err != nil {
			return sample{}, err
		}
		defer c.sign(ctx, senders, 0, n) // discard the unused requests
		return round(ctx)
	}}
}

// commandEntry measures a relay with a binary's own bench command, which also pulls,
// acknowledges and verifies every item. latency selects the latency to report.
func (b *bench) commandEntry(name string, p *process, binary string, latency func(load.Latency) load.Quantiles, flags string) entry {
	length := fmt.Sprintf("--warmup %s --duration %s", b.window/5, max(b.window, time.Second))
	if b.quick {
		length = fmt.Sprint("--items ", quickRequests*b.senders)
	}
	args := strings.Fields(fmt.Sprintf("bench --json --url %s --size %d %s %s", p.url, b.body, length, flags))
	return entry{name, p, func(ctx context.Context) (sample, error) {
		before, err := p.cpuUsage()
		if err != nil {
			return sample{}, err
		}
		cmd := exec.CommandContext(ctx, binary, args...)
		out, err := outputOf(cmd)
		if err != nil {
			return sample{}, err
		}
		var r load.Report
		after, err := p.cpuUsage()
		err = errors.Join(err, json.Unmarshal(out, &r))
		q, items := latency(r.Latency), float64(r.Totals.Accepted)
		return sample{
			rate: r.Measured.ItemsPerS, p50: q.P50, p99: q.P99, acknowledged: r.Totals.Accepted, stored: r.Totals.Pulled,
		}.withCPU(before, after, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), items), err
	}}
}
