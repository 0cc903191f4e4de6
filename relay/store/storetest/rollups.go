package storetest

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

var rollupTests = []subtest{
	{"rollups of one period add up, and each step has its own", func(h *Harness) {
		first := store.Stats{Accepted: 1, Acked: 2, Rejected: 3, Expired: 4, Depth: 9, DiskUsed: 10, DiskFree: 50}
		second := store.Stats{Accepted: 10, Acked: 20, Rejected: 30, Expired: 40, Depth: 5, DiskUsed: 20, DiskFree: 60}
		h.Write(func(tx store.Tx) error {
			for _, r := range []store.Rollup{
				{Step: time.Hour, At: epoch0, Minutes: 1, Stats: first},
				{Step: time.Hour, At: epoch0, Minutes: 1 << 59, Stats: second},
				{Step: time.Hour, At: epoch0.Add(time.Hour), Minutes: 1, Stats: first},
				{Step: time.Minute, At: epoch0, Minutes: 1, Stats: first},
			} {
				if err := tx.AddRollup(r); err != nil {
					return err
				}
			}
			return nil
		})
		h.Reopen()
		h.Write(func(tx store.Tx) error {
			got, err := tx.Rollups(time.Hour, epoch0, epoch0.Add(time.Hour))
			want(h, "the first hour", got, []store.Rollup{{Step: time.Hour, At: epoch0, Minutes: 1 | 1<<59, Stats: first.Add(second)}})
			return err
		})
	}},
	{"the rollups created first are dropped, whatever their times", func(h *Harness) {
		kept, future := store.RollupsKept(time.Hour), epoch0.AddDate(10, 0, 0)
		h.Write(func(tx store.Tx) error {
			err := tx.AddRollup(store.Rollup{Step: time.Hour, At: future, Minutes: 1})
			for i := 0; err == nil && i <= kept; i++ {
				err = tx.AddRollup(store.Rollup{Step: time.Hour, At: epoch0.Add(time.Duration(i) * time.Hour), Minutes: 1})
			}
			if err != nil {
				return err
			}
			got, err := tx.Rollups(time.Hour, epoch0, future.Add(time.Hour))
			want(h, "rollups kept", len(got), kept)
			if len(got) > 0 {
				want(h, "the oldest", got[0].At, epoch0.Add(time.Hour))
				want(h, "the newest", got[len(got)-1].At, epoch0.Add(time.Duration(kept)*time.Hour))
			}
			return err
		})
	}},
}
