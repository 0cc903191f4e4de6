package offsite

import (
	"context"
	"slices"
)

// A store that returns to service may lack restrictions that another relay with its key added
// meanwhile. wasReplaced, missedRestrictions and rollbackPassesOver each detect one way to miss
// that relay's records, and lacksRestriction decides whether those records matter. The package
// comment defines the terms, and has an example under "A return".

// wasReplaced reports whether a successor may have added restrictions while this store was stopped
// or could not reach the bucket. Call it before the next beat, which turns a successor into a copy.
func (f *Folder) wasReplaced(ctx context.Context, s folderScan) bool {
	own, listed := s.findWriter(s.self.ID)
	if !listed { // the store may be one beat ahead of its lost marker
		own = writer{ID: s.self.ID, Beat: s.self.Beat - 1}
	}
	for _, w := range s.otherWriters() {
		if !w.succeeds(own) {
			continue
		}
		if s.missedRecords(w, 0, f.hasWritten.Load()) && f.lacksRestriction(ctx, s, w) {
			return true
		}
	}
	return false
}

// missedRestrictions reports whether w, which counts as a copy, may have added restrictions since
// the last check-in, while this store was stopped or could not reach the bucket. It may then be the
// relay that was in use.
func (f *Folder) missedRestrictions(ctx context.Context, s folderScan, w writer, resumed bool) bool {
	if s.self.RecordSeen == 0 && w.Beat == s.self.Beats[w.ID] { // 0.8.0 saved only the beats
		return false
	}
	return s.missedRecords(w, s.self.RecordSeen, !resumed) && f.lacksRestriction(ctx, s, w)
}

// missedRecords reports whether only w's lineage has a record with a number above after. A running
// relay notices a record within rivalFor, so it has not missed a younger one.
func (s folderScan) missedRecords(w writer, after int64, running bool) bool {
	return slices.ContainsFunc(s.records, func(r recordRef) bool {
		if running && s.now.Sub(r.modified) <= rivalFor {
			return false
		}
		return r.n > after && s.inLineage(w, r.origin) && !s.inLineage(s.self.writer, r.origin)
	})
}

// rollbackPassesOver reports whether a store that went back in time is about to continue one
// relay's lineage, although another relay has restrictions that it lacks. A snapshot from before a
// move continues the retired machine's, if that has booted since.
func (f *Folder) rollbackPassesOver(ctx context.Context, s folderScan) (bool, error) {
	member, ok := f.member.(RecoveringMember)
	line := s.self.Ancestors
	if !ok || s.self.Beat > 0 || len(line) == 0 || line[len(line)-1].Moved {
		return false, nil
	}
	restrictsMore := func(p passedOver) bool {
		if p.ID == "" || p.unknownAncestors || !p.hasRecords { // hasOrphans covers a writer without a marker
			return false
		}
		return f.lacksRestriction(ctx, s, p.writer)
	}
	if !slices.ContainsFunc(s.findPassedOver(), restrictsMore) {
		return false, nil
	}
	degraded, err := member.RecoveryDegraded(ctx)
	return !degraded, err
}

// lacksRestriction reports whether w's records may have a restriction that the store's lack.
func (f *Folder) lacksRestriction(ctx context.Context, s folderScan, w writer) bool {
	ours, _ := f.readCurrentRecords(ctx, s, s.ownRecords(), "").combine(f.openAccess) // the entries of an unreadable record count as missing
	theirs, err := f.readLineage(ctx, s, w, f.openAccess)
	return err != nil || s.divergenceFrom(w, ours, theirs).countLacked() > 0
}
