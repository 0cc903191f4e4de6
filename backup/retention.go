package backup

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Retention is the rule for how long backups stay, in a folder and in a bucket. It keeps
// Keep scheduled backups and Keep unscheduled ones, but none that Keep scheduled ones have
// followed. An unscheduled backup therefore never displaces a scheduled one. A backup that
// followed a restore displaces only others that did. A backup for new hosts counts for no number
// and no day, and the next backup replaces it, unless the store was restored between them.
//
// It also keeps the last backup of each of KeepDaily days. Only days that have a backup count, in the
// order of the backups, so neither an outage nor a wrong clock expires the history. Those days
// also keep the last backup before each restore, whose data the later ones may lack.
//
// Go through a location's backups, newest first. Ask about each, and then Count it if it is good.
type Retention struct {
	Keep    int
	KeepAll bool // see Folder.KeepAll

	KeepDaily int
	Zone      *time.Location // of the days; nil means UTC

	scheduled, unscheduled, afterRestore int       // the good backups so far
	newer                                *Manifest // the last of them that has all of its store's data

	days         int       // the days so far
	lastDay      string    // of the last backup that counted for a day
	lastRestored time.Time // its StoreRestored
}

func (f *Folder) newRule() *Retention {
	return &Retention{Keep: f.Keep, KeepAll: f.KeepAll, KeepDaily: f.KeepDaily, Zone: f.Zone}
}

// Count records a good backup.
func (r *Retention) Count(m Manifest) {
	if !m.Redacted {
		r.newer = &m
	}
	switch {
	case m.NewHosts:
	case m.AfterRestore:
		r.afterRestore++
	case m.Unscheduled:
		r.unscheduled++
	default:
		r.scheduled++
	}
	if m.countsForDay() {
		r.days = r.newerDays(m) + 1
		r.lastDay, r.lastRestored = r.dayOf(m), m.StoreRestored
	}
}

// countsForDay reports whether m can be a day's backup. The one after a restore has an earlier time's data.
func (m Manifest) countsForDay() bool { return !m.AfterRestore && !m.Redacted && !m.NewHosts }

func (r *Retention) dayOf(m Manifest) string {
	return m.At.In(cmp.Or(r.Zone, time.UTC)).Format(time.DateOnly)
}

// newerDays returns the number of days counted so far, without that of m.
func (r *Retention) newerDays(m Manifest) int {
	if r.dayOf(m) == r.lastDay {
		return r.days - 1
	}
	return r.days
}

// RemainingDays returns the number of further days with a backup after which KeepDaily no longer
// keeps m. It is 0 if KeepDaily does not keep m now.
func (r *Retention) RemainingDays(m Manifest) int {
	beforeRestore := r.lastRestored.After(m.At) && !r.lastRestored.Equal(m.StoreRestored)
	replaced := r.dayOf(m) == r.lastDay && !beforeRestore
	if replaced || !m.countsForDay() {
		return 0
	}
	return max(r.KeepDaily-r.newerDays(m), 0)
}

// KeptDay returns the date for which KeepDaily keeps m, or "".
func (r *Retention) KeptDay(m Manifest) string {
	if r.RemainingDays(m) == 0 {
		return ""
	}
	return r.dayOf(m)
}

// Decide reports whether the backups counted so far replace m, and why.
func (r *Retention) Decide(m Manifest) (expired bool, why string) {
	expired, why = r.decideByNumber(m)
	day := r.KeptDay(m)
	switch {
	case day != "" && day == r.lastDay:
		return false, "last of " + day + " before a restore"
	case day != "":
		return false, fmt.Sprintf("last of %s, day %d of %d", day, r.days+1, r.KeepDaily)
	case !expired || r.KeepDaily == 0 || !m.countsForDay():
		return expired, why
	case r.newerDays(m) >= r.KeepDaily:
		return true, why + " and the last " + display.Plural(r.KeepDaily, "day")
	}
	return true, why + ", and not the last of its day"
}

// decideByNumber is Decide without KeepDaily.
func (r *Retention) decideByNumber(m Manifest) (expired bool, why string) {
	switch {
	case r.KeepAll:
		return false, "the relay's MBX_BACKUP_KEEP is unknown: set it, or start the relay"
	case r.scheduled >= r.Keep:
		return true, fmt.Sprintf("older than the last %d scheduled", r.Keep)
	case m.NewHosts && r.newer != nil && r.newer.StoreRestored.Equal(m.StoreRestored):
		return true, "taken for new hosts, and replaced by a newer backup"
	case m.NewHosts && r.newer != nil:
		return false, "taken for new hosts, and the last before a restore"
	case m.NewHosts:
		return false, "the last one for new hosts"
	case m.AfterRestore && r.afterRestore >= r.Keep:
		return true, fmt.Sprintf("older than the last %d that followed a restore", r.Keep)
	case !m.Unscheduled:
		return false, fmt.Sprintf("one of the last %d scheduled", r.Keep)
	case r.unscheduled >= r.Keep:
		return true, fmt.Sprintf("older than the last %d unscheduled", r.Keep)
	case m.AfterRestore:
		return false, fmt.Sprintf("one of the last %d that followed a restore", r.Keep)
	}
	return false, fmt.Sprintf("one of the last %d unscheduled", r.Keep)
}

// Remaining returns the number of further backups after which m is removed, or 0 for never.
// They are scheduled ones if the relay has a schedule, and otherwise unscheduled. KeepDaily may
// keep m for longer; see [Retention.RemainingDays].
func (r *Retention) Remaining(m Manifest, hasSchedule bool) int {
	expired, _ := r.decideByNumber(m)
	switch {
	case expired, m.NewHosts && r.newer == nil:
		return 1
	case hasSchedule:
		return r.Keep - r.scheduled
	case m.Unscheduled && !m.NewHosts:
		return r.Keep - r.unscheduled
	}
	return 0
}

// RemovedPaths returns the paths of the backups that the decisions remove.
func RemovedPaths(decisions []Decision) (paths []string) {
	for _, d := range decisions {
		if d.Remove {
			paths = append(paths, d.Path)
		}
	}
	return paths
}

// RemovalNote returns a clause that names removed backups, to append to a result or an
// error. It is "" if there are none. Its start is a stored format, by which a status
// recognises the clause in a run's detail.
func RemovalNote(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	var names []string
	for _, path := range paths {
		if filepath.IsAbs(path) { // a URL stays whole
			path = filepath.Base(path)
		}
		names = append(names, path)
	}
	return "; removed " + strings.Join(names, ", ")
}
