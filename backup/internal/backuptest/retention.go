package backuptest

import "slices"

// History is a model of retention. It holds the numbers of all backups ever taken, oldest first.
type History struct{ Scheduled, Unscheduled []int64 }

// Add records a backup.
func (h *History) Add(n int64, unscheduled bool) {
	if unscheduled {
		h.Unscheduled = append(h.Unscheduled, n)
	} else {
		h.Scheduled = append(h.Scheduled, n)
	}
}

// Kept returns the backups that must exist after a prune, newest first, however often
// they were pruned before.
func (h *History) Kept(keep int) []int64 {
	scheduled := h.Scheduled[max(len(h.Scheduled)-keep, 0):]
	kept := slices.Concat(scheduled, h.Unscheduled[max(len(h.Unscheduled)-keep, 0):])
	if len(scheduled) == keep {
		kept = slices.DeleteFunc(kept, func(n int64) bool { return n < scheduled[0] })
	}
	slices.Sort(kept)
	slices.Reverse(kept)
	return kept
}
