package service

import (
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
)

// SkippedBackups returns the damaged backups in list that are newer than latest, which
// [FindBackup] returned for [LatestBackup]. It returns one copy of each.
func SkippedBackups(list []backup.Entry, latest backup.Entry) (skipped []backup.Entry) {
	seen := append(admin.OtherCopies(list, latest), latest)
	for _, e := range list {
		isForeign := !e.Ours && e.Receipt.SHA256 != ""
		isSeen := slices.ContainsFunc(seen, func(s backup.Entry) bool { return s.Path == e.Path })
		if e.Verified || e.Receipt.Redacted || isForeign || isSeen {
			continue
		}
		if wasTakenAfter(list, e, latest) {
			skipped, seen = append(skipped, e), append(seen, admin.OtherCopies(list, e)...)
		}
	}
	return skipped
}

// wasTakenAfter is isNewer for an entry that may be in the sequence of b, or lack its manifest.
func wasTakenAfter(list []backup.Entry, e, b backup.Entry) bool {
	if e.Receipt.SHA256 == "" {
		e.Ours, e.Receipt.At = true, admin.TimeInName(e)
	}
	for _, c := range append(admin.OtherCopies(list, b), b) {
		if admin.InOneSequence(e, c) {
			return e.Receipt.N > c.Receipt.N
		}
	}
	return admin.IsNewer(list, e, b)
}
