package file

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// Counts implements [evidence.Maintainer].
func (o *Outbox) Counts(ctx context.Context) (c evidence.Counts, err error) {
	var byState string
	var oldest, claimed sql.NullInt64
	// Use one statement, so that all values come from the same snapshot.
	err = o.db.QueryRowContext(ctx, "SELECT (SELECT json_group_object(state, n) FROM counts), ("+queryOldest+"), ("+queryClaimed+")").Scan(&byState, &oldest, &claimed)
	if err == nil {
		err = json.Unmarshal([]byte(byState), &c.ByState)
	}
	c.Oldest, c.Claimed = optionalTime(oldest), optionalTime(claimed)
	return c, o.translateError(err)
}

// Poisoned implements [evidence.Maintainer].
func (o *Outbox) Poisoned(ctx context.Context, before int64, n int) ([]evidence.Row, error) {
	rows, err := backend.Collect(ctx, o.db, scanRow, queryPoison, cmp.Or(before, math.MaxInt64), n)
	return rows, o.translateError(err)
}

// Requeue implements [evidence.Maintainer].
func (o *Outbox) Requeue(ctx context.Context, id int64, now time.Time) error {
	return requireChanged(o.execWrite(ctx, "UPDATE outbox SET state = 'pending', attempts = 0, available_at = ? WHERE id = ? AND state = 'poison'", now.UnixMilli(), id))
}

// Discard implements [evidence.Maintainer].
func (o *Outbox) Discard(ctx context.Context, id int64) error {
	return requireChanged(o.execWrite(ctx, "DELETE FROM outbox WHERE id = ? AND state = 'poison'", id))
}

func requireChanged(changed int, err error) error {
	if err == nil && changed == 0 {
		return evidence.ErrNoEvent
	}
	return err
}

// Replay implements [evidence.Replayer].
func (o *Outbox) Replay(ctx context.Context, since, now time.Time, n int) (int, error) {
	return o.execWrite(ctx, "UPDATE outbox SET state = 'pending', attempts = 0, available_at = ?2, delivered_at = NULL WHERE id IN ("+queryReplay+")", since.UnixMilli(), now.UnixMilli(), n)
}

// Prune implements [evidence.Maintainer].
func (o *Outbox) Prune(ctx context.Context, before time.Time, n int) (int, error) {
	return o.execWrite(ctx, "DELETE FROM outbox WHERE id IN ("+queryDelivered+")", before.UnixMilli(), n)
}
