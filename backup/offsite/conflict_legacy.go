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
