package offsite

import (
	"context"
	"slices"
)

// wasReplaced reports whether a successor may have revoked hosts while this store was stopped or
// could not reach the bucket. Call it before the next beat, which turns a successor into a copy.
func (f *Folder) wasReplaced(ctx context.Context, s survey) bool {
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
		ours, _ := f.readCombined(ctx, s) // the entries of an unreadable record count as missing
		theirs, err := f.readCombined(ctx, other)
		if err != nil || ours.Lacks(Record{Access: theirs}.Refusals(), s.now) > 0 {
			return true
		}
	}
	return false
}
