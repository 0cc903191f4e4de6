package file

import (
	"cmp"
	"context"
	"database/sql"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// Counts says how many events stand where, as evidence.Keeper has it.
func (o *Outbox) Counts(ctx context.Context) (c evidence.Counts, err error) {
	t, err := o.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true}) // one snapshot
	if err != nil {
		return c, o.plain(err)
	}
	defer func() { _ = t.Rollback() }()
	rows, err := t.QueryContext(ctx, "SELECT state, n FROM counts")
	if err != nil {
		return c, o.plain(err)
	}
	defer rows.Close()
	c.ByState = map[evidence.State]int64{}
	for rows.Next() {
		var s evidence.State
		var n int64
		if err := rows.Scan(&s, &n); err != nil {
			return c, o.plain(err)
		}
		c.ByState[s] = n
	}
	if err := rows.Err(); err != nil {
		return c, o.plain(err)
	}
	var oldest, claimed sql.NullInt64
	err = t.QueryRowContext(ctx, "SELECT ("+queryOldest+"), ("+queryClaimed+")").Scan(&oldest, &claimed)
	c.Oldest, c.Claimed = optionalTime(oldest), optionalTime(claimed)
	return c, o.plain(err)
}

// Poisoned lists poisoned events, as evidence.Keeper has it.
func (o *Outbox) Poisoned(ctx context.Context, before int64, n int) ([]evidence.Row, error) {
	rows, err := backend.Collect(ctx, o.db, scan, queryPoison, cmp.Or(before, math.MaxInt64), n)
	return rows, o.plain(err)
}

// Requeue makes a poisoned event pending again, as evidence.Keeper has it.
func (o *Outbox) Requeue(ctx context.Context, id int64, now time.Time) error {
	return one(o.change(ctx, "UPDATE outbox SET state = 'pending', attempts = 0, available_at = ? WHERE id = ? AND state = 'poison'", now.UnixMilli(), id))
}

// Discard removes a poisoned event, as evidence.Keeper has it.
func (o *Outbox) Discard(ctx context.Context, id int64) error {
	return one(o.change(ctx, "DELETE FROM outbox WHERE id = ? AND state = 'poison'", id))
}

func one(changed int, err error) error {
	if err == nil && changed == 0 {
		return evidence.ErrNoEvent
	}
	return err
}

// Replay makes delivered events pending again, as evidence.Replayer has it.
func (o *Outbox) Replay(ctx context.Context, since, now time.Time, n int) (int, error) {
	return o.change(ctx, "UPDATE outbox SET state = 'pending', attempts = 0, available_at = ?2, delivered_at = NULL WHERE id IN ("+queryReplay+")", since.UnixMilli(), now.UnixMilli(), n)
}

// Prune removes events that were delivered long ago, as evidence.Keeper has it.
func (o *Outbox) Prune(ctx context.Context, before time.Time, n int) (int, error) {
	return o.change(ctx, "DELETE FROM outbox WHERE id IN ("+queryDelivered+")", before.UnixMilli(), n)
}
