package tables

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// RollupColumns are the columns that RollupOf reads.
const RollupColumns = "step, at, minutes, accepted, acked, rejected, expired, depth, disk_used, disk_free"

// RollupOf converts a row of RollupColumns.
func RollupOf(r Row) store.Rollup {
	return store.Rollup{Step: time.Duration(r.Int(0)) * time.Millisecond, At: r.Time(1), Minutes: uint64(r.Int(2)), Stats: store.Stats{
		Accepted: r.Int(3), Acked: r.Int(4), Rejected: r.Int(5), Expired: r.Int(6), Depth: r.Int(7), DiskUsed: r.Int(8), DiskFree: r.Int(9),
	}}
}

func (r Reader) Rollups(step time.Duration, from, to time.Time) ([]store.Rollup, error) {
	if !r.hasSchema(8) {
		return nil, nil
	}
	return r.Conn.Collect(RollupOf,
		"SELECT "+RollupColumns+" FROM rollups WHERE step = ? AND at >= ? AND at < ? ORDER BY at", step.Milliseconds(), from.UnixMilli(), to.UnixMilli())
}

// TrimRollups deletes the oldest rollups of a step that exceed store.RollupsKept.
func (t *Tx) TrimRollups(step time.Duration) error {
	return t.Conn.Send("DELETE FROM rollups WHERE step = ?1 AND n <= (SELECT max(n) FROM rollups WHERE step = ?1) - ?2",
		step.Milliseconds(), store.RollupsKept(step))
}

func (t *Tx) AddRollup(r store.Rollup) error {
	if err := t.PutRollup(r, false); err != nil {
		return err
	}
	return t.TrimRollups(r.Step)
}

// PutRollup inserts r as the newest of its step, or combines it with the existing row. If
// r overlaps that row, the larger of each count is kept instead of the sum.
func (t *Tx) PutRollup(r store.Rollup, overlaps bool) error {
	count := func(a, b string) string { return a + " + " + b }
	if overlaps {
		count = sqlMax
	}
	assign := func(combine func(a, b string) string, columns ...string) (list string) {
		for _, c := range columns {
			list += ", " + c + " = " + combine("rollups."+c, "excluded."+c)
		}
		return list
	}
	return t.Conn.Send("INSERT INTO rollups ("+RollupColumns+`, n)
		VALUES (?1, ?, ?, ?, ?, ?, ?, ?, ?, ?, coalesce((SELECT max(n) FROM rollups WHERE step = ?1), 0) + 1)
		ON CONFLICT (step, at) DO UPDATE SET minutes = rollups.minutes | excluded.minutes`+
		assign(count, "accepted", "acked", "rejected", "expired")+assign(sqlMax, "depth", "disk_used")+assign(sqlMin, "disk_free"),
		r.Step.Milliseconds(), r.At, int64(r.Minutes), r.Accepted, r.Acked, r.Rejected, r.Expired, r.Depth, r.DiskUsed, r.DiskFree)
}
