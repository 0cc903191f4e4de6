package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// passTimeout is the time after which a pass starts no new batch.
	passTimeout = 30 * time.Second
	// keepDelivered is how long delivered events stay in the store.
	keepDelivered = 7 * 24 * time.Hour
	// pruneBatchSize limits the events pruned in one transaction, which blocks other writers.
	pruneBatchSize = 1000
	// sinkPruneTimeout limits the time that a pass spends pruning the sink.
	sinkPruneTimeout = 5 * time.Second
	// sinkPruneEvery is how often the sink is pruned while no event causes a pass.
	sinkPruneEvery = 24 * time.Hour
	// readyTimeout limits opening the sink and checking its readiness.
	readyTimeout = 30 * time.Second
	// shutdownTimeout is how long the current batch may continue at shutdown.
	shutdownTimeout = 5 * time.Second
)

// Options configures a Projector.
type Options struct {
	Store store.Store
	// Open opens the sink. It is not called until a pass needs it, so the relay can serve
	// without the sink.
	Open func(ctx context.Context) (evidence.Sink, error)
	// Inside means that the sink is in the store's folder. Projection then pauses while disk
	// space is low.
	Inside bool
	// Keep is how long a sink that implements evidence.Pruner keeps events. 0 means for ever.
	Keep time.Duration
	Log  *slog.Logger
	Now  func() time.Time // nil means time.Now
}

// Projector copies events from the store to a sink, in the relay's process. It is safe for
// concurrent use.
type Projector struct {
	options Options
	outbox  *Outbox

	mu   sync.Mutex // held during a pass
	sink evidence.Sink

	checked atomic.Bool // the sink was opened and checked since the start or the last Rebuild
	// pruneAt is when the sink must next be pruned. It is nil until a pass has found that it can be.
	pruneAt atomic.Pointer[time.Time]
}

// NewProjector returns a Projector. It does not open the sink.
func NewProjector(o Options) *Projector {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	outbox := New(o.Store)
	outbox.Now = o.Now
	return &Projector{options: o, outbox: outbox}
}

// Due reports whether a pass would have work to do at the given time.
func (p *Projector) Due(r store.Reader, at time.Time) (bool, error) {
	if p.options.Inside && !p.checked.Load() {
		return true, nil
	}
	due, err := r.DueEvidence(at, 1)
	if err != nil || len(due) > 0 {
		return err == nil, err
	}
	ahead, err := r.AheadEvidence(at.Add(evidence.MaxAhead), 1)
	if err != nil || len(ahead) > 0 {
		return err == nil, err
	}
	c, err := r.EvidenceCounts()
	if err != nil {
		return false, err
	}
	over := func(since time.Time, after time.Duration) bool { return !since.IsZero() && at.Sub(since) > after }
	suspected, err := store.ClockSuspected(r)
	needsRecovery := over(c.Claimed, evidence.RecoverAfters.Default)
	pruneAt := p.pruneAt.Load()
	sinkDue := pruneAt != nil && !at.Before(*pruneAt)
	pruneDue := sinkDue || over(c.Delivered, keepDelivered)
	needsPruning := pruneDue && !suspected
	return needsRecovery || needsPruning, err
}

// Pass projects the events that are due, and prunes old events from the store and the sink.
// It returns within a minute or two and leaves the rest to the next pass. A sink outage of
// any length uses up no attempts.
func (p *Projector) Pass(ctx context.Context) (detail string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	began := p.options.Now()
	over := func() bool { return ctx.Err() != nil || p.options.Now().Sub(began) > passTimeout }
	defer func() { err = errors.Join(err, p.closeFile()) }()
	// The check comes first, because it may replay events that are about to be pruned.
	sinkErr := p.prepareSink(ctx)
	if sinkErr == nil {
		sinkErr = p.checkFile(ctx)
	}
	pruned, err := p.pruneOutbox(ctx, began, over)
	if err = errors.Join(sinkErr, err); err != nil {
		return summarisePass(evidence.Batch{}, pruned, 0), err
	}
	expired, err := p.pruneSink(ctx, began)
	sum, err2 := p.projectDue(ctx, over)
	if ctx.Err() == nil {
		err2 = errors.Join(err2, p.checkFile(ctx))
	}
	return summarisePass(sum, pruned, expired), errors.Join(err, err2)
}

// checkFile updates the marker of a sink in a file. The first check also repairs its tombstones.
func (p *Projector) checkFile(ctx context.Context) error {
	if file, ok := p.sink.(fileSink); ok {
		err := p.updateMarker(ctx, file)
		if err == nil && !p.checked.Load() {
			err = errors.Join(p.tombstonePurged(ctx, file), p.restoreRevoked(ctx, file))
		}
		if err != nil {
			return fmt.Errorf("check the evidence file: %w", err)
		}
	}
	p.checked.Store(true)
	return nil
}

// closeFile closes a sink in a SQLite file after each pass. SQLite then removes the WAL,
// which would corrupt a file that is emptied or overwritten while the relay runs.
func (p *Projector) closeFile() error {
	if _, ok := p.sink.(fileSink); !ok {
		return nil
	}
	return p.closeSink()
}

func (p *Projector) pruneOutbox(ctx context.Context, now time.Time, over func() bool) (pruned int, err error) {
	// Usually no event is old enough, so avoid a write transaction.
	counts, err := store.View(ctx, p.options.Store, func(r store.Reader) (store.EvidenceCounts, error) {
		if suspected, err := store.ClockSuspected(r); suspected || err != nil {
			return store.EvidenceCounts{}, err
		}
		return r.EvidenceCounts()
	})
	if err != nil {
		return 0, err
	}
	first, before := counts.Delivered, now.Add(-keepDelivered)
	for n := pruneBatchSize; n == pruneBatchSize && !first.IsZero() && first.Before(before) && !over(); {
		if n, err = p.outbox.Prune(ctx, before, pruneBatchSize); err != nil {
			return pruned, err
		}
		pruned += n
	}
	return pruned, nil
}

// prepareSink opens the sink if necessary and checks that it is ready.
func (p *Projector) prepareSink(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if p.sink == nil {
		if p.sink, err = p.options.Open(ctx); err != nil {
			p.sink = nil
			return fmt.Errorf("open the evidence sink: %w", err)
		}
	}
	if err := p.sink.Ready(ctx); err != nil {
		return fmt.Errorf("the evidence sink is not ready: %w", err)
	}
	return nil
}

// pruneSink removes events older than Keep from the sink, for at most sinkPruneTimeout. If that
// was too short, it makes another pass due.
func (p *Projector) pruneSink(ctx context.Context, now time.Time) (expired int, err error) {
	from, ok := p.sink.(evidence.Pruner)
	if !ok || p.options.Keep == 0 {
		return 0, nil
	}
	p.pruneAt.CompareAndSwap(nil, &now) // it stays due if this call cannot prune
	suspected, err := store.View(ctx, p.options.Store, store.ClockSuspected)
	if suspected || err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, sinkPruneTimeout)
	defer cancel()
	for n := pruneBatchSize; n >= pruneBatchSize && ctx.Err() == nil; {
		if n, err = from.Prune(ctx, now.Add(-p.options.Keep), pruneBatchSize); err != nil && ctx.Err() == nil {
			return expired, fmt.Errorf("remove old events from the evidence sink: %w", err)
		}
		expired += n
	}
	next := now.Add(sinkPruneEvery)
	if ctx.Err() != nil && expired > 0 {
		next = now
	}
	p.pruneAt.Store(&next)
	return expired, nil
}

func (p *Projector) projectDue(ctx context.Context, over func() bool) (sum evidence.Batch, err error) {
	size := evidence.BatchSizes.Most
	relay := evidence.New(evidence.Options{Outbox: p.outbox, Sink: p.sink, BatchSize: size, ShutdownTimeout: shutdownTimeout, Patient: true, Log: p.options.Log, Now: p.options.Now})
	for !over() {
		if err := p.checkDiskSpace(ctx); err != nil {
			return sum, err
		}
		b, err := relay.Once(ctx)
		sum.Claimed, sum.Delivered, sum.Retried = sum.Claimed+b.Claimed, sum.Delivered+b.Delivered, sum.Retried+b.Retried
		sum.Poisoned, sum.Recovered = sum.Poisoned+b.Poisoned, sum.Recovered+b.Recovered
		if err != nil || b.Claimed < size {
			return sum, err
		}
	}
	return sum, nil
}

// checkDiskSpace returns an error if the sink shares a nearly full disk with the store,
// which needs the remaining space.
func (p *Projector) checkDiskSpace(ctx context.Context) error {
	if !p.options.Inside {
		return nil
	}
	z, err := p.options.Store.Size(ctx)
	if err == nil && z.Low {
		err = errors.New("the disk is nearly full: events wait in the store until you free disk space")
	}
	return err
}

func summarisePass(b evidence.Batch, pruned, expired int) string {
	var facts []string
	for _, f := range []struct {
		n    int
		what string
	}{
		{b.Recovered, "recovered"}, {b.Delivered, "delivered"}, {b.Retried, "to retry"},
		{b.Poisoned, "poison"}, {pruned, "pruned"}, {expired, "expired from the sink"},
	} {
		if f.n > 0 {
			facts = append(facts, fmt.Sprintf("%d %s", f.n, f.what))
		}
	}
	return strings.Join(facts, ", ")
}

// Close closes the sink. Call it after the last pass. It does nothing on a nil Projector.
func (p *Projector) Close() error {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closeSink()
}

func (p *Projector) closeSink() error {
	if p.sink == nil {
		return nil
	}
	err := p.sink.Close()
	p.sink = nil
	return err
}
