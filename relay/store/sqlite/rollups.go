package sqlite

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

var _ store.RollupTx = (*tx)(nil)

const rollupColumns = "step, at, minutes, accepted, acked, rejected, expired, depth, disk_used, disk_free"

func rollupOf(r row) store.Rollup {
	return store.Rollup{Step: time.Duration(r.int(0)) * time.Millisecond, At: r.time(1), Minutes: uint64(r.int(2)), Stats: store.Stats{
		Accepted: r.int(3), Acked: r.int(4), Rejected: r.int(5), Expired: r.int(6), Depth: r.int(7), DiskUsed: r.int(8), DiskFree: r.int(9),
	}}
}

func (r reader) Rollups(step time.Duration, from, to time.Time) (list []store.Rollup, err error) {
	if r.c.schema != 0 && r.c.schema < 8 {
		return nil, nil
	}
	err = r.c.query(func(row row) error { list = append(list, rollupOf(row)); return nil },
		"SELECT "+rollupColumns+" FROM rollups WHERE step = ? AND at >= ? AND at < ? ORDER BY at", step.Milliseconds(), from.UnixMilli(), to.UnixMilli())
	return list, err
}

// Assignments that combine the counts of two rollups of one period.
const (
	addCounts = `accepted = accepted + excluded.accepted, acked = acked + excluded.acked,
		rejected = rejected + excluded.rejected, expired = expired + excluded.expired`
	maxCounts = `accepted = max(accepted, excluded.accepted), acked = max(acked, excluded.acked),
		rejected = max(rejected, excluded.rejected), expired = max(expired, excluded.expired)`
)

// putRollup inserts r as the newest of its step, or combines it with the existing row.
func (t *tx) putRollup(r store.Rollup, counts string) error {
	_, err := t.c.exec("INSERT INTO rollups ("+rollupColumns+`, n)
		VALUES (?1, ?, ?, ?, ?, ?, ?, ?, ?, ?, coalesce((SELECT max(n) FROM rollups WHERE step = ?1), 0) + 1)
		ON CONFLICT DO UPDATE SET minutes = minutes | excluded.minutes, depth = max(depth, excluded.depth),
		disk_used = max(disk_used, excluded.disk_used), disk_free = min(disk_free, excluded.disk_free), `+counts,
		r.Step.Milliseconds(), r.At, int64(r.Minutes), r.Accepted, r.Acked, r.Rejected, r.Expired, r.Depth, r.DiskUsed, r.DiskFree)
	return err
}

func (t *tx) trimRollups(step time.Duration) error {
	_, err := t.c.exec("DELETE FROM rollups WHERE step = ?1 AND n <= (SELECT max(n) FROM rollups WHERE step = ?1) - ?2",
		step.Milliseconds(), store.RollupsKept(step))
	return err
}

func (t *tx) AddRollup(r store.Rollup) error {
	if err := t.putRollup(r, addCounts); err != nil {
		return err
	}
	return t.trimRollups(r.Step)
}

// rollups merges the history of the replaced store. Where both stores have a period,
// one continues the other, so the larger count includes the smaller.
func (c *carry) rollups() error {
	if err := c.from.c.query(func(r row) error { return c.t.putRollup(rollupOf(r), maxCounts) },
		"SELECT "+rollupColumns+" FROM rollups"); err != nil {
		return err
	}
	// The stores have no common order of creation. Drop future periods first, then the oldest.
	if _, err := c.t.c.exec(`UPDATE rollups SET n = o.n FROM
		(SELECT step, at, row_number() OVER (PARTITION BY step ORDER BY at <= ?, at) n FROM rollups) o
		WHERE o.step = rollups.step AND o.at = rollups.at`, c.r.At); err != nil {
		return err
	}
	if err := c.t.trimRollups(time.Minute); err != nil {
		return err
	}
	return c.t.trimRollups(time.Hour)
}
