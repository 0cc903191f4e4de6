package merge

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// rollups merges the history of the replaced store. Where both stores have a period,
// one continues the other, so the larger count includes the smaller.
func (c *carry) rollups() error {
	if err := c.from.Conn.Query(func(r tables.Row) error { return c.t.PutRollup(tables.RollupOf(r), true) },
		"SELECT "+tables.RollupColumns+" FROM rollups"); err != nil {
		return err
	}
	// The stores have no common order of creation. Drop future periods first, then the oldest.
	if err := c.t.Conn.Run(`UPDATE rollups SET n = o.n FROM
		(SELECT step, at, row_number() OVER (PARTITION BY step ORDER BY at <= ?, at) n FROM rollups) o
		WHERE o.step = rollups.step AND o.at = rollups.at`, c.r.At); err != nil {
		return err
	}
	if err := c.t.TrimRollups(time.Minute); err != nil {
		return err
	}
	return c.t.TrimRollups(time.Hour)
}
