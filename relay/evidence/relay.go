package evidence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
)

// Bound is what a setting of a relay may be, and what it is when nobody says.
type Bound[T any] struct{ Default, Least, Most T }

// What a relay may be told.
var (
	PollIntervals     = Bound[time.Duration]{2 * time.Second, 500 * time.Millisecond, 5 * time.Minute}
	BatchSizes        = Bound[int]{32, 1, 256}
	MaxAttempts       = Bound[int]{8, 1, 100}
	RecoverAfters     = Bound[time.Duration]{time.Minute, time.Second, time.Hour}
	OperationTimeouts = Bound[time.Duration]{30 * time.Second, time.Second, 5 * time.Minute}
	ErrorBackoffs     = Bound[time.Duration]{5 * time.Second, 500 * time.Millisecond, time.Minute}
	ShutdownTimeouts  = Bound[time.Duration]{30 * time.Second, time.Second, 10 * time.Minute}
)

// AfterTimeout is how long what follows a batch may take, on top of the batch's own time:
// recording how it ended, hiding what was deleted, and recording that.
const AfterTimeout = 3 * stepTimeout

const stepTimeout = 10 * time.Second // of each of them

// Options are what a relay is made of. Zero durations and numbers are the defaults.
type Options struct {
	Outbox Outbox
	Sink   Sink

	PollInterval     time.Duration // between two batches that found nothing
	BatchSize        int
	MaxAttempts      int           // with that many an event is poison
	RecoverAfter     time.Duration // a claim older than that is somebody's who died
	OperationTimeout time.Duration // of one batch
	ErrorBackoff     time.Duration // after a batch that failed as a whole; doubles, up to a minute
	ShutdownTimeout  time.Duration // for the batch at hand when the relay is to end

	// Patient says that a sink which fails as a whole costs no event an attempt, however
	// long it is away.
	Patient bool

	Watch Watch // may be nil
	Log   *slog.Logger
	Now   func() time.Time // nil means time.Now
}

// Watch is told what a relay does, for metrics. It must not wait for anything.
type Watch interface {
	Batch(result Result, took time.Duration, b Batch)
	Fenced(found Fencing, took time.Duration) // "" when the database failed
	Wrote(took time.Duration)                 // a call of the sink
}

// Result is how a batch went.
type Result string

// Results. One that claimed nothing is Idle.
const (
	Success       Result = "success"
	Idle          Result = "idle"
	DatabaseError Result = "database_error" // the outbox failed, or what is behind its fences
	SinkError     Result = "sink_error"
)

// Batch counts what became of the events of one batch: what the outbox has recorded.
type Batch struct{ Claimed, Delivered, Retried, Poisoned, Recovered int }

// Relay projects events from an outbox into a sink.
type Relay struct {
	options Options
}

// New makes a relay. Its bounds are checked by whoever reads the settings.
func New(o Options) *Relay {
	o.PollInterval = cmp.Or(o.PollInterval, PollIntervals.Default)
	o.BatchSize = cmp.Or(o.BatchSize, BatchSizes.Default)
	o.MaxAttempts = cmp.Or(o.MaxAttempts, MaxAttempts.Default)
	o.RecoverAfter = cmp.Or(o.RecoverAfter, RecoverAfters.Default)
	o.OperationTimeout = cmp.Or(o.OperationTimeout, OperationTimeouts.Default)
	o.ErrorBackoff = cmp.Or(o.ErrorBackoff, ErrorBackoffs.Default)
	o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, ShutdownTimeouts.Default)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Relay{o}
}

// errStopped ends a batch that outlived the time for a stop.
var errStopped = errors.New("the relay was stopped")

// Run projects until ctx ends, and then lets the current batch finish as Once does. It
// retries every error but a failed sync of an SQLite file, which must be opened again.
func (r *Relay) Run(ctx context.Context) error {
	pause := r.options.ErrorBackoff
	for ctx.Err() == nil {
		b, err := r.Once(ctx)
		wait := r.options.PollInterval
		switch {
		case errors.Is(err, walvfs.ErrSyncFailed):
			return err
		case errors.Is(err, errStopped):
			r.options.Log.Warn("evidence: the current batch did not finish before shutdown; the next relay will retry its events", "events", b.Claimed)
		case err != nil:
			r.options.Log.Error("evidence: a batch failed; retrying", "err", err, "after", pause.String())
			wait, pause = pause, backoff.Double(pause, ErrorBackoffs.Most, 1)
		case b.Claimed == r.options.BatchSize: // there are more
			pause = r.options.ErrorBackoff
			continue
		default:
			pause = r.options.ErrorBackoff
		}
		_ = backoff.Sleep(ctx, wait) // the loop checks ctx
	}
	return nil
}

// Once recovers what a dead relay had claimed, and projects one batch. An error is
// one of the outbox or the sink as a whole; what is wrong with an event stands in
// its row. When ctx ends, the batch has ShutdownTimeout to end; what it holds still is
// left as it is, for the next relay to recover.
func (r *Relay) Once(ctx context.Context) (Batch, error) {
	work, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abort(nil)
	stop := context.AfterFunc(ctx, func() {
		time.AfterFunc(r.options.ShutdownTimeout, func() { abort(errStopped) })
	})
	defer stop()
	began := r.options.Now()
	b, result, err := r.runBatch(work, began)
	if r.options.Watch != nil {
		r.options.Watch.Batch(result, r.options.Now().Sub(began), b)
	}
	if err != nil && work.Err() != nil {
		err = fmt.Errorf("%w: %w", errStopped, err)
	}
	return b, err
}

func (r *Relay) runBatch(ctx context.Context, began time.Time) (b Batch, result Result, err error) {
	batchCtx, cancel := context.WithTimeout(ctx, r.options.OperationTimeout)
	defer cancel()
	if b.Recovered, err = r.options.Outbox.Recover(batchCtx, began.Add(-r.options.RecoverAfter), began); err != nil {
		return b, DatabaseError, fmt.Errorf("recover stale claims: %w", err)
	}
	if b.Recovered > 0 {
		r.options.Log.Warn("evidence: recovered abandoned claims", "events", b.Recovered)
	}
	rows, err := r.options.Outbox.Claim(batchCtx, r.options.BatchSize, began)
	if err != nil {
		return b, DatabaseError, fmt.Errorf("claim events: %w", err)
	}
	b.Claimed = len(rows)
	if len(rows) == 0 {
		return b, Idle, nil
	}
	p := r.projectBatch(batchCtx, rows)
	// What is left to do has time of its own: a slow sink may have used up the batch's.
	record, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	p.recheckFences(record)
	err = r.recordOutcomes(record, &b, p.outcomes)
	if err == nil && len(p.deleted) > 0 {
		err = r.finishDeleted(ctx, &b, p)
	}
	switch {
	case err != nil:
		return b, DatabaseError, errors.Join(p.databaseErr, p.sinkErr, err)
	case p.databaseErr != nil:
		result = DatabaseError
	case p.sinkErr != nil:
		result = SinkError
	default:
		result = Success
	}
	return b, result, errors.Join(p.databaseErr, p.sinkErr)
}

// finishDeleted ends those rows whose resource was deleted. They come last, when all others are
// recorded: there may be much to hide.
func (r *Relay) finishDeleted(ctx context.Context, b *Batch, p *projection) error {
	tombstoneCtx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	outcomes := p.tombstoneDeleted(tombstoneCtx)
	record, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return r.recordOutcomes(record, b, outcomes)
}

// recordOutcomes has the outbox store those outcomes that stand. It counts what was stored, and
// tells of what a person has to look at.
func (r *Relay) recordOutcomes(ctx context.Context, b *Batch, outcomes []Outcome) error {
	ended := slices.DeleteFunc(slices.Clone(outcomes), func(o Outcome) bool { return o.State == "" })
	if len(ended) == 0 {
		return nil
	}
	done, err := r.options.Outbox.Finish(ctx, ended)
	if err != nil {
		return fmt.Errorf("record delivery results: %w", err)
	}
	if done < len(ended) {
		r.options.Log.Warn("evidence: claims expired before their batch finished; those events will be projected again", "events", len(ended)-done)
	}
	for _, o := range ended {
		switch o.State {
		case Delivered:
			b.Delivered++
		case Failed, Pending:
			b.Retried++
		case Poison:
			b.Poisoned++
			r.options.Log.Error("evidence: an event is poison; requeue or discard it", "event", o.ID, "attempts", o.Attempts, "reason", o.Reason)
		}
	}
	return nil
}
