package restore

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Latest names a relay's newest verified backup, in the backup
// folder or the bucket. It is never a redacted backup, or one of another relay or key.
const Latest = "latest"

// IsLatest reports whether name is [Latest], ignoring case.
func IsLatest(name string) bool { return strings.EqualFold(name, Latest) }

// findLatest returns the entry that Latest means, and prefers its local copy.
// It fails if a newer backup may be out of reach.
func findLatest(list []backup.Entry) (backup.Entry, error) {
	const next = "name a backup from agentmbx relay backups instead"
	if i := slices.IndexFunc(list, func(e backup.Entry) bool { return e.Receipt.File == "" }); i >= 0 {
		return backup.Entry{}, fmt.Errorf("cannot tell which backup is the latest: %s; %s", list[i].Problem, next)
	}
	var newest backup.Entry
	for _, e := range latestCandidates(list) {
		if newest.Path == "" || isNewer(list, e, newest) {
			newest = e
		}
	}
	switch {
	case newest.Path == "":
		return newest, fmt.Errorf("%w: this relay has no verified backup under its current key: take one with agentmbx relay backup, or %s", errkind.ErrNotFound, next)
	case !newest.Ours:
		return backup.Entry{}, fmt.Errorf("the latest backup is %s, but %s; %s", newest.Path, newest.Problem, next)
	}
	return newest, nil
}

// latestCandidates returns the highest-numbered usable backup of the folder and of the bucket,
// and those that have no place in either sequence. Each sequence in list is newest first.
func latestCandidates(list []backup.Entry) (candidates []backup.Entry) {
	for _, e := range list {
		unreadable := e.Receipt.SHA256 == "" && !e.Receipt.At.IsZero() // the bucket did not return its manifest
		usable := e.Verified && !e.Receipt.Redacted
		if !usable && !unreadable {
			continue
		}
		if !slices.ContainsFunc(candidates, func(c backup.Entry) bool { return inOneSequence(c, e) }) {
			candidates = append(candidates, e)
		}
	}
	return candidates
}

// inOneSequence reports whether the numbers of a and b give their order.
func inOneSequence(a, b backup.Entry) bool {
	if offsite.IsURL(a.Path) || offsite.IsURL(b.Path) {
		return offsite.IsURL(a.Path) == offsite.IsURL(b.Path)
	}
	return a.Ours && b.Ours && a.Receipt.N > 0 && b.Receipt.N > 0
}

// isNewer reports whether a was taken after b. Clocks can be wrong, so their times count only
// if no sequence has both.
func isNewer(list []backup.Entry, a, b backup.Entry) bool {
	if after, before := followsCopy(list, a, b), followsCopy(list, b, a); after != before {
		return after
	}
	// A backup that the operator named is never pruned, so one with a future date would stay the latest.
	misdated := func(e backup.Entry) bool { return e.Receipt.N == 0 && e.Age < 0 }
	if misdated(a) != misdated(b) {
		return misdated(b)
	}
	return a.Receipt.At.After(b.Receipt.At)
}

// followsCopy reports whether the sequence of a has a copy of b before a.
func followsCopy(list []backup.Entry, a, b backup.Entry) bool {
	return slices.ContainsFunc(list, func(e backup.Entry) bool {
		isCopy := e.Receipt.SHA256 == b.Receipt.SHA256 && e.Receipt.At.Equal(b.Receipt.At)
		return isCopy && inOneSequence(e, a) && e.Receipt.N < a.Receipt.N
	})
}

// OtherCopies returns the other entries in list that are the same backup as e, whether or not they
// are intact. If a manifest is damaged, the time in the name identifies the backup, unless another
// was taken in that second.
func OtherCopies(list []backup.Entry, e backup.Entry) (copies []backup.Entry) {
	var sameSecond []backup.Entry
	at := timeInName(e)
	for _, other := range list {
		switch {
		case other.Path == e.Path:
		case e.Receipt.SHA256 != "" && other.Receipt.SHA256 == e.Receipt.SHA256:
			copies = append(copies, other)
		case !at.IsZero() && timeInName(other).Equal(at):
			sameSecond = append(sameSecond, other)
		}
	}
	if len(copies) > 0 || len(sameSecond) != 1 {
		return copies
	}
	other := sameSecond[0]
	lacksManifest := e.Receipt.SHA256 == "" || other.Receipt.SHA256 == ""
	if lacksManifest && offsite.IsURL(other.Path) != offsite.IsURL(e.Path) {
		return sameSecond
	}
	return nil
}

// timeInName returns the time in the name of a numbered backup, and otherwise zero.
func timeInName(e backup.Entry) time.Time {
	stamp, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(e.Path), "relay-"), "-")
	at, _ := time.Parse("20060102T150405Z", stamp) // zero if it is no date
	return at
}

// skippedBackups returns the damaged backups in list that are newer than latest, which
// [Find] returned for [Latest]. It returns one copy of each.
func skippedBackups(list []backup.Entry, latest backup.Entry) (skipped []backup.Entry) {
	seen := append(OtherCopies(list, latest), latest)
	for _, e := range list {
		isForeign := !e.Ours && e.Receipt.SHA256 != ""
		isSeen := slices.ContainsFunc(seen, func(s backup.Entry) bool { return s.Path == e.Path })
		if e.Verified || e.Receipt.Redacted || isForeign || isSeen {
			continue
		}
		if wasTakenAfter(list, e, latest) {
			skipped, seen = append(skipped, e), append(seen, OtherCopies(list, e)...)
		}
	}
	return skipped
}

// wasTakenAfter is isNewer for an entry that may be in the sequence of b, or lack its manifest.
func wasTakenAfter(list []backup.Entry, e, b backup.Entry) bool {
	if e.Receipt.SHA256 == "" {
		e.Ours, e.Receipt.At = true, timeInName(e)
	}
	for _, c := range append(OtherCopies(list, b), b) {
		if inOneSequence(e, c) {
			return e.Receipt.N > c.Receipt.N
		}
	}
	return isNewer(list, e, b)
}

// MeansLatest reports whether name, which resolved to source, asks for the newest good backup
// rather than for a file that is called "latest".
func MeansLatest(name, source string) bool {
	return IsLatest(name) && filepath.Base(source) != name
}

// SkipWarnings names the damaged backups that are newer than found, which [Find] returned for name.
// There are none unless name means the latest.
func SkipWarnings(list []backup.Entry, name string, found backup.Entry) (warnings []string) {
	if !MeansLatest(name, found.Path) {
		return nil
	}
	for _, e := range skippedBackups(ofCurrentKey(list), found) {
		warnings = append(warnings, describeSkipped(e.Path))
	}
	return warnings
}
