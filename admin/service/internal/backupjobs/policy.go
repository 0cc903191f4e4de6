package backupjobs

import (
	"cmp"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
)

// Policy holds the options that can change while the relay runs.
type Policy struct {
	Backup, Drill   Schedule
	Keep, KeepDaily int
	// MostKept is the largest number of the schedule's backups that Keep and KeepDaily keep together.
	MostKept int

	zone *time.Location // of KeepDaily's days
}

// Schedule is a job's schedule, "" for none, and the time it took effect.
type Schedule struct {
	Spec  string
	Since time.Time
}

func (s Schedule) changedTo(spec string, now time.Time) Schedule {
	if spec == s.Spec {
		return s
	}
	return Schedule{spec, now}
}

// Policy returns the current policy.
func (e *env) Policy() Policy { return *e.policy.Load() }

// SetPolicy replaces the policy. Calls must not overlap.
func (m *Manager) SetPolicy(backupSchedule, drillSchedule string, keep, keepDaily int) {
	old, now := m.Policy(), m.Now()
	m.storePolicy(old.Backup.changedTo(backupSchedule, now), old.Drill.changedTo(drillSchedule, now), keep, keepDaily)
}

func (e *env) storePolicy(backups, drills Schedule, keep, keepDaily int) {
	p := Policy{Backup: backups, Drill: drills, Keep: keep, KeepDaily: keepDaily, zone: cmp.Or(e.Folder.Zone, jobs.Zone(backups.Spec))}
	p.MostKept = p.countMostKept()
	e.policy.Store(&p)
}

// NewRule returns the retention rule, with no backup counted.
func (p Policy) NewRule() *backup.Retention {
	return &backup.Retention{Keep: p.Keep, KeepDaily: p.KeepDaily, Zone: p.zone}
}

// PlannedBackup is a future scheduled backup.
type PlannedBackup struct {
	N  int // 1 for the next
	At time.Time
}

// FirstOfDays returns the next scheduled backup, and the first of each of the KeepDaily days with
// a backup that follow. It returns nil without a schedule.
func (p Policy) FirstOfDays(now time.Time) (list []PlannedBackup) {
	n, lastDay := 0, ""
	for at := range jobs.TimesAfter(p.Backup.Spec, now) {
		n++
		if day := at.In(p.zone).Format(time.DateOnly); day != lastDay {
			list, lastDay = append(list, PlannedBackup{n, at}), day
		}
		if len(list) > p.KeepDaily {
			break
		}
	}
	return list
}

// countMostKept adds to Keep the days that so many backups do not reach. They reach the fewest
// if they begin with a day's first backup.
func (p Policy) countMostKept() int {
	days := p.FirstOfDays(p.Backup.Since)
	if len(days) == 0 {
		return max(p.Keep, p.KeepDaily)
	}
	kept, wholeDays := p.Keep, days[1:]
	for _, first := range wholeDays {
		if first.N-wholeDays[0].N >= p.Keep {
			kept++
		}
	}
	return kept
}
