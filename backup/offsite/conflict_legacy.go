package offsite

import (
	"context"
	"slices"
	"time"
)

// Objects of 0.7.0 name no writer, so only the store can tell those of its own replicas from
// those of a rival.

// adoptOwnBackups finds the backups that the store took while it, or one of its replicas, ran
// 0.7.0. It extends the lineage to them, because a recovery would otherwise pass over them.
func (f *Folder) adoptOwnBackups(ctx context.Context, s *folderScan) error {
	known := min(s.self.Legacy.Backup, s.self.LegacySeen.Backup)
	if s.self.hasUncheckedRival() {
		known = 0
	}
	var taken []string
	for _, b := range s.backups {
		if f.member == nil || !b.Ours || b.origin.writer != "" || b.Receipt.N <= known {
			continue
		}
		if taken == nil {
			var err error
			if taken, err = f.member.RecentBackups(ctx); err != nil || len(taken) == 0 {
				return err
			}
		}
		if !slices.Contains(taken, b.Receipt.SHA256) {
			continue
		}
		s.ownLegacy = append(s.ownLegacy, b.origin)
		if b.Receipt.N > s.self.Legacy.Backup {
			s.self.Legacy.Backup, s.self.LegacySince = b.Receipt.N, time.Time{}
		}
	}
	return nil
}

// withoutOwnLegacy returns s without the origins of the backups that adoptOwnBackups found.
func (s folderScan) withoutOwnLegacy() folderScan {
	s.origins = slices.DeleteFunc(slices.Clone(s.origins), func(o origin) bool { return slices.Contains(s.ownLegacy, o) })
	return s
}

// hasUncheckedRival reports whether 0.8.0 has recorded a rival that runs 0.7.0. It did so for
// the backups of the store's own replicas too.
func (m membership) hasUncheckedRival() bool {
	return m.Conflict.Host == "" && !m.Conflict.Until.Equal(m.CheckedUntil)
}

// isFalseRival reports whether the store's own backups explain the rival that 0.8.0 recorded, and
// nothing else does. It returns false if that is unknown.
func (f *Folder) isFalseRival(ctx context.Context, s folderScan) bool {
	since := s.self.Conflict.Until.Add(-2 * legacyRivalFor) // no older object can have caused it
	if began := s.self.began(); began.After(since) {
		since = began
	}
	isRecent := func(o origin) bool { return !o.modified.Before(since.Truncate(time.Second)) }
	if !slices.ContainsFunc(s.ownLegacy, isRecent) {
		return false
	}
	for _, b := range s.backups {
		if b.origin.writer == "" && isRecent(b.origin) && !slices.Contains(s.ownLegacy, b.origin) {
			return false
		}
	}
	// A replica of 0.7.0 writes records while it leads, but none that the store lacks.
	legacy := slices.DeleteFunc(slices.Clone(s.records), func(r recordRef) bool { return r.writer != "" || !isRecent(r.origin) })
	theirs, err := f.readCurrentRecords(ctx, s, legacy, "").combine(f.openAccess)
	if err != nil {
		return false
	}
	ours, err := f.readCombined(ctx, s)
	return err == nil && ours.Lacks(theirs, s.now) == 0
}
