package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// columns is the start of the query that queryEvents runs.
const columns = `SELECT id, event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, digest_scheme, payload_sha256, redaction_class,
	resource_type, resource_id, resource_version, occurred_at, state, attempts, available_at, claimed_at, reason, payload FROM `

func (o *Outbox) queryEvents(ctx context.Context, function string, args ...any) ([]evidence.Row, error) {
	return o.pool.queryList(ctx, func(row pgx.CollectableRow) (r evidence.Row, err error) {
		e := &r.Event
		var payload string
		var claimed sql.NullTime
		err = row.Scan(&r.ID, &e.ID, &e.OrgID, &e.Aggregate, &e.AggregateSeq, &e.Schema, &e.Type, &e.DigestScheme, &e.Digest, &e.Class,
			&e.Fence.Resource, &e.Fence.ID, &e.Fence.Version, &e.At, &r.State, &r.Attempts, &r.AvailableAt, &claimed, &r.Reason, &payload)
		e.Payload, e.At, r.AvailableAt = []byte(payload), e.At.UTC(), r.AvailableAt.UTC()
		r.ClaimedAt = claimed.Time.UTC()
		return r, err
	}, columns+function, args...)
}

// Claim implements [evidence.Outbox].
func (o *Outbox) Claim(ctx context.Context, n int, now time.Time) ([]evidence.Row, error) {
	rows, err := o.queryEvents(ctx, "evidence.claim($1, $2)", n, backend.Millis(now))
	slices.SortFunc(rows, func(a, b evidence.Row) int {
		return cmp.Or(a.AvailableAt.Compare(b.AvailableAt), cmp.Compare(a.ID, b.ID))
	})
	return rows, err
}

// Finish implements [evidence.Outbox].
func (o *Outbox) Finish(ctx context.Context, outcomes []evidence.Outcome) (done int, err error) {
	var ids []int64
	var attempts []int32
	var states, reasons []string
	var claimed, available []time.Time
	for _, e := range outcomes {
		ids, attempts, claimed = append(ids, e.ID), append(attempts, int32(e.Attempts)), append(claimed, backend.Millis(e.ClaimedAt))
		states, reasons, available = append(states, string(e.State)), append(reasons, backend.Reason(e.Reason)), append(available, backend.Millis(e.AvailableAt))
	}
	ended, err := o.pool.queryList(ctx, pgx.RowTo[int64], "SELECT evidence.finish($1, $2, $3, $4, $5, $6, $7)", ids, attempts, claimed, states, available, reasons, backend.Now(o.Now))
	if err != nil {
		return 0, err
	}
	for i := range outcomes {
		if !slices.Contains(ended, outcomes[i].ID) {
			outcomes[i].State = ""
		}
	}
	return len(ended), nil
}

// Recover implements [evidence.Outbox].
func (o *Outbox) Recover(ctx context.Context, claimedBefore, now time.Time) (recovered int, err error) {
	return o.pool.queryValue[int](ctx, "SELECT evidence.recover($1, $2)", backend.Millis(claimedBefore), backend.Millis(now))
}

// Fence implements [evidence.Outbox].
func (o *Outbox) Fence(ctx context.Context, e evidence.Event) (evidence.Fencing, error) {
	return o.pool.queryValue[evidence.Fencing](ctx, "SELECT evidence.fence($1, $2, $3)", e.OrgID.String(), e.Fence.ID, e.Fence.Version)
}

// Counts implements [evidence.Maintainer].
func (o *Outbox) Counts(ctx context.Context) (c evidence.Counts, err error) {
	var oldest, claimed sql.NullTime
	err = o.pool.queryRow(ctx, "SELECT by_state, oldest, claimed FROM evidence.counts()", nil, &c.ByState, &oldest, &claimed)
	c.Oldest, c.Claimed = oldest.Time.UTC(), claimed.Time.UTC()
	return c, err
}

// Poisoned implements [evidence.Maintainer].
func (o *Outbox) Poisoned(ctx context.Context, before int64, n int) ([]evidence.Row, error) {
	return o.queryEvents(ctx, "evidence.poisoned($1, $2)", cmp.Or(before, math.MaxInt64), n)
}

// Requeue implements [evidence.Maintainer].
func (o *Outbox) Requeue(ctx context.Context, id int64, now time.Time) error {
	return requireFound(o.pool.queryValue[bool](ctx, "SELECT evidence.requeue($1, $2)", id, backend.Millis(now)))
}

// Discard implements [evidence.Maintainer].
func (o *Outbox) Discard(ctx context.Context, id int64) error {
	return requireFound(o.pool.queryValue[bool](ctx, "SELECT evidence.discard($1)", id))
}

func requireFound(found bool, err error) error {
	if err == nil && !found {
		return evidence.ErrNoEvent
	}
	return err
}

// Replay implements [evidence.Replayer].
func (o *Outbox) Replay(ctx context.Context, since, now time.Time, n int) (int, error) {
	return o.pool.queryValue[int](ctx, "SELECT evidence.replay($1, $2, $3)", backend.Millis(since), backend.Millis(now), n)
}

// Prune implements [evidence.Maintainer].
func (o *Outbox) Prune(ctx context.Context, before time.Time, n int) (int, error) {
	return o.pool.queryValue[int](ctx, "SELECT evidence.prune($1, $2)", backend.Millis(before), n)
}
