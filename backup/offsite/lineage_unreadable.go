package offsite

import (
	"fmt"
	"slices"
)

// inferWriters fills in an unreadable marker if the store has saved its contents, or if it is
// the only one and so has inherited everything.
func (s folderScan) inferWriters(saved writer) {
	for i := range s.writers {
		switch w := &s.writers[i]; {
		case w.readErr == nil:
		case w.ID == saved.ID && saved.Beat > 0 && s.highestOf(w.ID).within(saved.Claimed):
			saved.modified, saved.readErr = w.modified, w.readErr
			*w = saved
		case len(s.writers) == 1:
			w.Claimed, w.Legacy = s.highestNumbers(), s.highestNumbers()
		default:
			w.Claimed, w.unknownAncestors = s.highestOf(w.ID), true
		}
	}
}

// highestOf returns the highest numbers of a writer's objects.
func (s folderScan) highestOf(id string) (n numbers) {
	for _, o := range s.origins {
		if o.writer == id {
			n = n.max(o.number)
		}
	}
	return n
}

// hasOrphans reports whether another writer has records but no readable marker. It ignores records
// that the store has already attributed to a copy, or that a take-over has dismissed.
func (s folderScan) hasOrphans() bool {
	m := s.self
	return slices.ContainsFunc(s.records, func(r recordRef) bool {
		w, known := s.findWriter(r.writer)
		hasReadableMarker := known && w.readErr == nil
		if r.writer == "" || hasReadableMarker || s.inLineage(m.writer, r.origin) {
			return false
		}
		if !r.number.within(m.Listed) { // written since this store's last beat
			return true
		}
		_, seen := m.Beats[r.writer]
		return !seen && !r.number.within(m.LegacySeen)
	})
}

// checkLineage returns an error if an unreadable marker may be that of the relay to restore. It
// is not if the store inherits all its objects, or if it is a copy that the original outlived.
func (s folderScan) checkLineage(saved writer) error {
	for _, w := range s.writers {
		if !w.unknownAncestors || !s.hasObjects(w.ID) || s.inLineage(s.self.writer, origin{writer: w.ID, number: w.Claimed}) {
			continue
		}
		if w.ID == saved.ID || !s.isOutlivedCopy(w) {
			return fmt.Errorf("cannot tell which relay has the newest backups and revocations: %w", w.readErr)
		}
	}
	for _, a := range s.self.Ancestors {
		if n := s.highestOf(a.ID).Backup; slices.Contains(s.damaged, a.ID) && n > a.Claimed.Backup && n == s.highestNumbers().Backup {
			return fmt.Errorf("cannot tell which relay has the newest backups: %s is damaged", writerPrefix+a.ID)
		}
	}
	return nil
}

// isOutlivedCopy reports whether this store's lineage has listed all of w's objects at a time
// when that lineage was the original.
func (s folderScan) isOutlivedCopy(w writer) bool {
	if w.Claimed.within(s.self.Settled) {
		return true
	}
	return slices.ContainsFunc(s.writers, func(original writer) bool {
		inOwnLineage := indexOf(s.self.lineage(), original.ID) >= 0
		hasPrecedence := original.ID < w.ID || original.TakeOvers > 0
		return inOwnLineage && hasPrecedence && w.Claimed.within(original.Listed)
	})
}
