package describe

import (
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
)

// The places in which a copy of a backup can be.
const (
	PlaceLocal   = "local"
	PlaceBucket  = "bucket"
	PlaceReplica = "replica" // the folder of another replica
)

// Backup is one backup with all of its copies.
type Backup struct {
	Copies []backup.Entry // at least one; local ones come first
}

// GroupBackups returns the backups of a list, newest first. The folder and the bucket number their
// backups separately, so copies are matched by their content. The local backups keep their order,
// which does not depend on the clock. Those from before a rekey come last.
func GroupBackups(list []backup.Entry) (backups []Backup) {
	for _, e := range list {
		m := e.Receipt
		isCopy := func(b Backup) bool {
			return m.SHA256 != "" && b.Manifest().SHA256 == m.SHA256 && b.Manifest().At.Equal(m.At)
		}
		if at := slices.IndexFunc(backups, isCopy); at >= 0 {
			backups[at].Copies = append(backups[at].Copies, e)
			continue
		}
		at := len(backups)
		switch {
		case m.File == "" && m.At.IsZero(): // a location that cannot be listed
			at = 0
		case PlaceOf(e) != PlaceLocal:
			for at > 0 && backups[at-1].belongsAfter(e) {
				at--
			}
		}
		backups = slices.Insert(backups, at, Backup{[]backup.Entry{e}})
	}
	return backups
}

// belongsAfter reports whether b is listed after e, which is in another location.
func (b Backup) belongsAfter(e backup.Entry) bool {
	if b.Copies[0].FormerKey != e.FormerKey {
		return !e.FormerKey
	}
	return !b.Manifest().At.IsZero() && b.Manifest().At.Before(e.Receipt.At)
}

// Path returns the path or URL of the first copy.
func (b Backup) Path() string { return b.Copies[0].Path }

// Manifest returns the manifest of the first copy.
func (b Backup) Manifest() backup.Manifest { return b.Copies[0].Receipt }

// PlaceOf returns where a copy is.
func PlaceOf(e backup.Entry) string {
	switch {
	case offsite.IsURL(e.Path):
		return PlaceBucket
	case e.Verified && !e.Ours:
		return PlaceReplica
	}
	return PlaceLocal
}

// Places lists where the copies are.
func (b Backup) Places() (places []string) {
	for _, e := range b.Copies {
		places = append(places, PlaceOf(e))
	}
	return slices.Compact(places)
}

// IsRestorable reports whether e is a verified backup of this relay.
func IsRestorable(e backup.Entry) bool { return e.Verified && e.Ours }

// IsDamaged reports whether e is a backup of this relay that is not verified.
func IsDamaged(e backup.Entry) bool { return e.Ours && !e.Verified }

func isForeign(e backup.Entry) bool { return !e.Ours && !e.Verified }

// IsRestorable reports whether any copy is.
func (b Backup) IsRestorable() bool { return slices.ContainsFunc(b.Copies, IsRestorable) }

// IsDamaged reports whether any copy is.
func (b Backup) IsDamaged() bool { return slices.ContainsFunc(b.Copies, IsDamaged) }

// IsOnAnotherReplica reports whether the only good copy is in the folder of another replica.
func (b Backup) IsOnAnotherReplica() bool {
	return !b.IsRestorable() && slices.Contains(b.Places(), PlaceReplica)
}

// Status sums up the copies. It is "verified", "before rekey" or "after restore" only if all of them are good.
func (b Backup) Status() string {
	switch {
	case b.IsDamaged() && b.IsRestorable():
		return "BAD COPY"
	case b.IsDamaged():
		return "INVALID"
	case !b.IsRestorable() && !b.IsOnAnotherReplica():
		return "foreign"
	case slices.ContainsFunc(b.Copies, isForeign):
		return "foreign copy"
	case b.Copies[0].FormerKey:
		return "before rekey"
	case b.Manifest().AfterRestore:
		return "after restore"
	}
	return "verified"
}

// Problem joins the problems of the copies, and names their places if there are several.
func (b Backup) Problem() string {
	var problems []string
	for _, e := range b.Copies {
		if e.Problem != "" && len(b.Copies) > 1 {
			e.Problem = PlaceOf(e) + ": " + e.Problem
		}
		problems = append(problems, e.Problem)
	}
	return join("; ", problems...)
}
