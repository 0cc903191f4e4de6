package backup

import (
	"fmt"
	"path/filepath"
	"strings"
)

// Retention is the rule for how long backups stay, in a folder and in a bucket. It keeps
// Keep scheduled backups and Keep unscheduled ones, but none that Keep scheduled ones have
// followed. An unscheduled backup therefore never displaces a scheduled one. A backup that
// followed a restore displaces only others that did.
//
// Go through a location's backups, newest first. Ask about each, and then Count it if it is good.
type Retention struct {
	Keep    int
	KeepAll bool // see Folder.KeepAll

	scheduled, unscheduled, afterRestore int // the good backups so far
}

// Count records a good backup.
func (r *Retention) Count(m Manifest) {
	switch {
	case m.AfterRestore:
		r.afterRestore++
	case m.Unscheduled:
		r.unscheduled++
	default:
		r.scheduled++
	}
}

// Decide reports whether the backups counted so far replace m, and why.
func (r *Retention) Decide(m Manifest) (expired bool, why string) {
	switch {
	case r.KeepAll:
		return false, "the relay's MBX_BACKUP_KEEP is unknown: set it, or start the relay"
	case r.scheduled >= r.Keep:
		return true, fmt.Sprintf("older than the last %d scheduled", r.Keep)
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
// They are scheduled ones if the relay has a schedule, and otherwise unscheduled.
func (r *Retention) Remaining(m Manifest, hasSchedule bool) int {
	expired, _ := r.Decide(m)
	switch {
	case expired:
		return 1
	case hasSchedule:
		return r.Keep - r.scheduled
	case m.Unscheduled:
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
// error. It is "" if there are none.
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
