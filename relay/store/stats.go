package store

import "time"

// Stats are a relay's traffic and size during a period.
type Stats struct {
	Accepted int64 `json:"accepted"` // items, one per target
	Acked    int64 `json:"acked"`
	Rejected int64 `json:"rejected"`
	Expired  int64 `json:"expired"`
	// The other fields are the extremes of the samples taken in the period.
	Depth    int64 `json:"depth"`           // most items queued and held
	DiskUsed int64 `json:"disk_bytes"`      // largest size of the store
	DiskFree int64 `json:"disk_free_bytes"` // least free space on its device
}

// Add returns the stats of two periods together.
func (s Stats) Add(o Stats) Stats {
	return Stats{
		Accepted: s.Accepted + o.Accepted, Acked: s.Acked + o.Acked, Rejected: s.Rejected + o.Rejected, Expired: s.Expired + o.Expired,
		Depth: max(s.Depth, o.Depth), DiskUsed: max(s.DiskUsed, o.DiskUsed), DiskFree: min(s.DiskFree, o.DiskFree),
	}
}

// Rollup holds the stats of one minute or one hour.
type Rollup struct {
	Step time.Duration // time.Minute or time.Hour
	At   time.Time     // the start, a multiple of Step
	// Minutes has bit n set if a sample was taken in minute n of the hour.
	Minutes uint64
	Stats
}

// RollupsKept returns how many rollups of a step a store keeps: 50 hours of minutes
// and 92 days of hours.
func RollupsKept(step time.Duration) int {
	if step == time.Minute {
		return 50 * 60
	}
	return 92 * 24
}

// RollupReader reads the history of a relay's stats.
type RollupReader interface {
	// Rollups returns the rollups of a step with from <= At < to, oldest first.
	Rollups(step time.Duration, from, to time.Time) ([]Rollup, error)
}

// RollupTx records stats.
type RollupTx interface {
	// AddRollup adds r to the rollup of its step and time. Beyond RollupsKept it
	// drops the rollups that were created first, whatever their times, so a wrong
	// clock neither erases the history nor makes it grow.
	AddRollup(r Rollup) error
}
