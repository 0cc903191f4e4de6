package backuptest

import (
	"maps"
	"slices"
	"time"
)

// History is a model of retention. It holds the numbers of all backups ever taken, oldest first.
type History struct {
	Scheduled, Unscheduled []int64
	KeepDaily              int

	lastOfDay map[string]int64
}

// Add records a backup. Its day is that of at, in at's time zone.
func (h *History) Add(n int64, at time.Time, unscheduled bool) {
	if h.lastOfDay == nil {
		h.lastOfDay = map[string]int64{}
	}
	h.lastOfDay[at.Format(time.DateOnly)] = n
	if unscheduled {
		h.Unscheduled = append(h.Unscheduled, n)
	} else {
		h.Scheduled = append(h.Scheduled, n)
	}
}

// Daily returns the last backups of the last KeepDaily days, oldest first.
func (h *History) Daily() []int64 {
	all := slices.Sorted(maps.Values(h.lastOfDay))
	return all[max(len(all)-h.KeepDaily, 0):]
}

// Kept returns the backups that must exist after a prune, newest first, however often
// they were pruned before.
func (h *History) Kept(keep int) []int64 {
	scheduled := h.Scheduled[max(len(h.Scheduled)-keep, 0):]
	kept := slices.Concat(scheduled, h.Unscheduled[max(len(h.Unscheduled)-keep, 0):])
	if len(scheduled) == keep {
		kept = slices.DeleteFunc(kept, func(n int64) bool { return n < scheduled[0] })
	}
	kept = append(kept, h.Daily()...)
	slices.Sort(kept)
	slices.Reverse(kept)
	return slices.Compact(kept)
}
