package evidence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/claim"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// Bound holds a setting's default, minimum and maximum.
type Bound[T any] struct{ Default, Least, Most T }

// The defaults and ranges of the fields of Options.
var (
	PollIntervals     = Bound[time.Duration]{2 * time.Second, 500 * time.Millisecond, 5 * time.Minute}
	BatchSizes        = Bound[int]{32, 1, 256}
	MaxAttempts       = Bound[int]{8, 1, 100}
	RecoverAfters     = Bound[time.Duration]{time.Minute, time.Second, time.Hour}
	OperationTimeouts = Bound[time.Duration]{30 * time.Second, time.Second, 5 * time.Minute}
	ErrorBackoffs     = Bound[time.Duration]{5 * time.Second, 500 * time.Millisecond, time.Minute}
	ShutdownTimeouts  = Bound[time.Duration]{30 * time.Second, time.Second, 10 * time.Minute}
)

// AfterTimeout is the extra time that a batch may take after OperationTimeout. It covers
// three steps: recording the outcomes, tombstoning deleted sessions and recording that.
const AfterTimeout = 3 * stepTimeout

const stepTimeout = 10 * time.Second // the limit for each of those steps

// Options configures a Relay. A zero duration or number selects the default.
type Options struct {
	Outbox Outbox
	Sink   Sink

	PollInterval     time.Duration // the wait after a batch that was not full
	BatchSize        int
	MaxAttempts      int           // the number of failed attempts that makes an event poison
	RecoverAfter     time.Duration // the age at which a claim counts as abandoned
	OperationTimeout time.Duration // the limit for one batch
	ErrorBackoff     time.Duration // the wait after a batch fails as a whole; doubles up to a minute
	ShutdownTimeout  time.Duration // how long the current batch may continue at shutdown

	// Patient stops a sink outage from using up attempts, however long it lasts.
	Patient bool

	Watch Watch // may be nil
	Log   *slog.Logger
	Now   func() time.Time // nil means time.Now
}

// Watch receives a relay's activity for metrics. Its methods must not block.
type Watch interface {
	Batch(result Result, took time.Duration, b Batch)
	Fenced(found Fencing, took time.Duration) // found is "" if the lookup failed
	Wrote(took time.Duration)                 // one write to the sink
}

// Result is the overall result of a batch.
type Result string

// A batch that claims no events is Idle.
const (
	Success       Result = "success"
	Idle          Result = "idle"
	DatabaseError Result = "database_error" // the outbox or a fence lookup failed
	SinkError     Result = "sink_error"
)

// Batch counts the outcomes that the outbox recorded for one batch.
type Batch struct{ Claimed, Delivered, Retried, Poisoned, Recovered int }

// Relay projects events from an outbox into a sink.
type Relay struct {
	options Options
}

// New returns a Relay. The caller must check that the options are within their bounds.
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

// errStopped cancels a batch that exceeds ShutdownTimeout.
var errStopped = errors.New("the relay was stopped")

// Run projects until ctx ends, and then lets the current batch finish as Once does. It
// retries every error but a failed sync or lost claim of an SQLite file, which must be opened again.
func (r *Relay) Run(ctx context.Context) error {
	pause := r.options.ErrorBackoff
	for ctx.Err() == nil {
		b, err := r.Once(ctx)
		wait := r.options.PollInterval
		switch {
		case errors.Is(err, walvfs.ErrSyncFailed), errors.Is(err, claim.ErrLost):
			return err
		case errors.Is(err, errStopped):
			r.options.Log.Warn("evidence: the current batch did not finish before shutdown; the next relay will retry its events", "events", b.Claimed)
		case err != nil:
			r.options.Log.Error("evidence: a batch failed; retrying", "err", err, "after", pause.String())
			wait, pause = pause, backoff.Double(pause, ErrorBackoffs.Most, 1)
		case b.Claimed == r.options.BatchSize: // more events may be waiting
			pause = r.options.ErrorBackoff
			continue
		default:
			pause = r.options.ErrorBackoff
		}
		_ = backoff.Sleep(ctx, wait) // the loop checks ctx
	}
	return nil
}

// Once recovers abandoned claims and projects one batch. It returns only failures of the
// outbox or of the whole sink. A problem with one event is recorded in its row. When ctx
// ends, the batch has ShutdownTimeout to finish, and any remaining claims are left for the
// next relay to recover.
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
	// Use a new timeout, because a slow sink may have used up the batch's.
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

// finishDeleted tombstones deleted resources and records their rows. It runs after all
// other rows are recorded, because tombstoning may be slow.
func (r *Relay) finishDeleted(ctx context.Context, b *Batch, p *projection) error {
	tombstoneCtx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	outcomes := p.tombstoneDeleted(tombstoneCtx)
	record, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return r.recordOutcomes(record, b, outcomes)
}

// recordOutcomes stores the decided outcomes, counts them in b and logs poison events.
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
