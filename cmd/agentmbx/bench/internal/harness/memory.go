package harness

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Overload is the result of loading a relay beyond its memory budget.
type Overload struct {
	BudgetMiB   int64   `json:"budget_mib"`
	Polls       int     `json:"polls"`
	Seconds     float64 `json:"seconds"`
	PeakMiB     int64   `json:"peak_mib"`
	SmallPushes int     `json:"small_pushes"` // each was accepted at once, pulled and acked
	SmallP99    float64 `json:"small_p99_ms"`
	LargeItems  int64   `json:"large_items"` // accepted, and afterwards pulled unchanged
	Refused     int64   `json:"refused"`     // large pushes that had to be repeated
}

// measureMemory overloads a relay of each size. It fails if the relay exceeds its ceiling,
// loses an item, or refuses a long poll or a small request.
func (b *bench) measureMemory(ctx context.Context, l layout) error {
	defer debug.SetGCPercent(debug.SetGCPercent(50)) // the clients hold hundreds of large requests
	for _, size := range []struct{ budget, ceiling, polls int64 }{{512, 450, 10_000}, {256, 230, 2000}} {
		o := &overload{single: 300, full: 48, Overload: Overload{BudgetMiB: size.budget, Polls: int(size.polls), Seconds: b.overload.Seconds()}}
		if b.quick {
			o.single, o.full, o.Polls = 2, 1, b.polls
		}
		l.env = []string{fmt.Sprintf("MBX_RELAY_MEMORY=%dMiB", size.budget)}
		clusters, err := b.startClusters(ctx, l)
		if err != nil {
			return err
		}
		o.relayClient = clusters[0].relayClient
		err = o.run(ctx)
		peak, peakErr := clusters[0].process.peakMemory()
		if err := errors.Join(err, peakErr, b.stopAll()); err != nil {
			return err
		}
		if o.PeakMiB = peak >> 20; o.PeakMiB >= size.ceiling {
			return fmt.Errorf("with a budget of %d MiB, the relay used %d MiB instead of less than %d", size.budget, o.PeakMiB, size.ceiling)
		}
		b.report.Memory = append(b.report.Memory, o.Overload)
	}
	return nil
}

// overload is the load on one relay.
type overload struct {
	*relayClient
	Overload
	single, full int // senders of one large item per push, and of eight
	large        *load.Mail
	end          time.Time

	undelivered sync.Map // hashes of the items that were pushed, by ID
	delivered   atomic.Int64
	refused     atomic.Int64
}

func (o *overload) run(ctx context.Context) (err error) {
	hosts, err := load.NewHosts("host-", o.full+o.Polls)
	if err != nil {
		return err
	}
	o.large, err = load.NewMail(o.from[0], o.to[0], wire.MaxPlainBody)
	if err := errors.Join(err, o.enrolHosts(ctx, hosts)); err != nil {
		return err
	}
	stalled, waiting := hosts[:o.full], hosts[o.full:]
	for _, h := range stalled { // with o.end unset, this pushes once
		if err := o.pushLarge(ctx, h, 8); err != nil {
			return err
		}
	}
	g, running := errgroup.WithContext(ctx)
	polling, stopPolls := context.WithCancel(running)
	defer stopPolls()
	for i, h := range waiting {
		g.Go(func() error {
			time.Sleep(o.overload / 6 * time.Duration(i) / time.Duration(len(waiting)))
			return o.poll(polling, h)
		})
	}
	g.Go(func() error {
		defer stopPolls()
		if err := backoff.Sleep(running, o.overload/4); err != nil { // until all hosts have connected
			return err
		}
		return o.applyLoad(running, stalled, waiting)
	})
	if err := g.Wait(); err != nil {
		return err
	}
	for _, h := range stalled {
		for n := 1; n > 0; o.LargeItems += int64(n) {
			if n, err = o.receive(ctx, h, 0); err != nil {
				return err
			}
		}
	}
	for id := range o.undelivered.Range {
		return fmt.Errorf("item %s was accepted but not delivered", id)
	}
	o.Refused = o.refused.Load()
	return nil
}

func (o *overload) applyLoad(ctx context.Context, stalled, waiting []*load.Host) error {
	o.end = time.Now().Add(o.overload)
	g, ctx := errgroup.WithContext(ctx)
	for _, h := range stalled {
		g.Go(func() error { return o.pullWithoutReading(ctx, h) })
		g.Go(func() error { return o.pushLarge(ctx, h, 8) })
	}
	for i := range o.single {
		g.Go(func() error { return o.pushLarge(ctx, stalled[i%len(stalled)], 1) })
	}
	g.Go(func() error { return o.pushSmall(ctx, waiting) })
	return g.Wait()
}

// newItem returns an item, and records that it must be delivered. Spaces after its JSON
// extend it to size bytes.
func (o *overload) newItem(mail *load.Mail, to *load.Host, size int) client.Item {
	_, id, w := mail.Next()
	w = append(w, slices.Repeat([]byte{' '}, max(0, size-len(w)))...)
	o.undelivered.Store(id, wire.Hash(w))
	return client.Item{Kind: wire.KindEnvelope, ID: id, Target: to.Pub, Wire: w}
}

// pushSmall pushes to one waiting host after another, and waits until each has its item.
func (o *overload) pushSmall(ctx context.Context, waiting []*load.Host) error {
	var took []time.Duration
	for i := 0; i == 0 || time.Now().Before(o.end); i++ {
		began := time.Now()
		results, err := o.api.Push(ctx, caller(o.from[1]), []client.Item{o.newItem(o.mail, waiting[i%len(waiting)], 0)})
		if err != nil || results[0].Status != "accepted" {
			return errors.Join(fmt.Errorf("a small push was not accepted: %v", results), err)
		}
		for took = append(took, time.Since(began)); o.delivered.Load() <= int64(i); {
			if time.Since(began) > 2*time.Minute {
				return errors.New("a long poll did not return its item")
			}
			if err := backoff.Sleep(ctx, 20*time.Millisecond); err != nil {
				return err
			}
		}
	}
	slices.Sort(took)
	o.SmallPushes, o.SmallP99 = len(took), took[len(took)*99/100].Seconds()*1000
	return nil
}

// poll keeps a long poll open until ctx ends.
func (o *overload) poll(ctx context.Context, h *load.Host) error {
	const wait = 25 * time.Second
	for {
		began := time.Now()
		n, err := o.receive(ctx, h, wait)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("long poll: %w", err)
		case n == 0 && time.Since(began) < wait/2:
			return errors.New("a long poll did not wait")
		}
		o.delivered.Add(int64(n))
	}
}

// receive pulls, checks and acks one page, and returns its number of items.
func (o *overload) receive(ctx context.Context, h *load.Host, wait time.Duration) (int, error) {
	page, err := o.api.Pull(ctx, caller(h), client.PageQuery{Limit: 500, MaxBytes: 8 << 20, Epoch: o.epoch, Wait: wait})
	if err != nil || len(page.Items) == 0 {
		return 0, err
	}
	for _, it := range page.Items {
		if !o.undelivered.CompareAndDelete(it.ID, wire.Hash(it.Wire)) {
			return 0, fmt.Errorf("item %s was changed or delivered twice", it.ID)
		}
	}
	_, err = o.api.Ack(ctx, caller(h), o.epoch, page.LastSeq)
	return len(page.Items), err
}
