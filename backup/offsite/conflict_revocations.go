package offsite

import (
	"context"
	"slices"
)

// wasReplaced reports whether a successor may have revoked hosts while this store was stopped or
// could not reach the bucket. Call it before the next beat, which turns a successor into a copy.
func (f *Folder) wasReplaced(ctx context.Context, s folderScan) bool {
	own, listed := s.findWriter(s.self.ID)
	if !listed { // the store may be one beat ahead of its lost marker
		own = writer{ID: s.self.ID, Beat: s.self.Beat - 1}
	}
	for _, w := range s.otherWriters() {
		if !w.succeeds(own) {
			continue
		}
		other := s
		other.self = membership{writer: w}
		added := slices.DeleteFunc(other.ownRecords(), func(r recordRef) bool { return s.inLineage(s.self.writer, r.origin) })
		if len(added) == 0 {
			continue
		}
		// A running relay responds to a new copy within seconds.
		if f.hasWritten.Load() && s.now.Sub(added[len(added)-1].modified) <= rivalFor {
			continue
		}
		if f.lacksRefusals(ctx, s, w) {
			return true
		}
	}
	return false
}

// missedRefusals reports whether w, which the store knows as a copy, may have revoked hosts since
// the last check-in. If this store was stopped meanwhile, w may be the relay that was in use.
func (f *Folder) missedRefusals(ctx context.Context, s folderScan, w writer) bool {
	wasKnown := slices.ContainsFunc(w.lineage(), func(a ancestor) bool {
		_, seen := s.self.Beats[a.ID]
		return seen && indexOf(s.self.lineage(), a.ID) < 0
	})
	if !wasKnown || w.Beat == s.self.Beats[w.ID] {
		return false
	}
	added := slices.ContainsFunc(s.records, func(r recordRef) bool {
		return r.n > s.self.RecordSeen && s.inLineage(w, r.origin) && !s.inLineage(s.self.writer, r.origin)
	})
	return added && f.lacksRefusals(ctx, s, w)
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
	lacksRestrictions := func(p passedOver) bool {
		if p.ID == "" || p.unknownAncestors || !p.hasRecords { // hasOrphans covers a writer without a marker
			return false
		}
		other := s
		other.self = membership{writer: p.writer}
		ours, _ := f.readCombined(ctx, s) // the entries of an unreadable record count as missing
		theirs, err := f.readCombined(ctx, other)
		return err != nil || ours.Lacks(onlyRestrictions(theirs), s.now) > 0
	}
	if !slices.ContainsFunc(s.findPassedOver(), lacksRestrictions) {
		return false, nil
	}
	degraded, err := member.RecoveryDegraded(ctx)
	return !degraded, err
}

// lacksRefusals reports whether w's records may refuse something that the store's do not.
func (f *Folder) lacksRefusals(ctx context.Context, s folderScan, w writer) bool {
	ours, _ := f.readCombined(ctx, s) // the entries of an unreadable record count as missing
	s.self = membership{writer: w}
	theirs, err := f.readCombined(ctx, s)
	return err != nil || ours.Lacks(Record{Access: theirs}.Refusals(), s.now) > 0
}
