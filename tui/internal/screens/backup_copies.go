package screens

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// The places in which a copy of a backup can be.
const (
	placeLocal   = "local"
	placeBucket  = "bucket"
	placeReplica = "replica" // the folder of another replica
)

// backupRow is one backup, with all of its copies, or a replaced store.
type backupRow struct {
	copies []backup.Entry // at least one; local ones come first
	drill  *drill.Receipt // the latest drill of any copy, or nil

	replacedKind  string // see backup.ReplacedStore; "" for a backup
	mailNote      string // see backup.ReplacedStore.MailNote
	relayEncrypts bool   // set for a replaced store if any backup is encrypted
}

// groupBackups returns a row for each backup of a list. The folder and the bucket number their
// backups separately, so copies are matched by their content. The local backups keep their order,
// which does not depend on the clock.
func groupBackups(list []backup.Entry, drills []drillRow) (rows []backupRow) {
	for _, e := range list {
		m := e.Receipt
		isCopy := func(r backupRow) bool {
			return m.SHA256 != "" && r.manifest().SHA256 == m.SHA256 && r.manifest().At.Equal(m.At)
		}
		if at := slices.IndexFunc(rows, isCopy); at >= 0 {
			rows[at].copies = append(rows[at].copies, e)
			continue
		}
		at := len(rows)
		switch {
		case m.File == "" && m.At.IsZero(): // a location that cannot be listed
			at = 0
		case placeOf(e) != placeLocal:
			for at > 0 && !rows[at-1].manifest().At.IsZero() && rows[at-1].manifest().At.Before(m.At) {
				at--
			}
		}
		rows = slices.Insert(rows, at, backupRow{copies: []backup.Entry{e}})
	}
	for i, r := range rows {
		if at := slices.IndexFunc(drills, r.wasDrilledIn); at >= 0 {
			rows[i].drill = &drills[at].Receipt
		}
	}
	return rows
}

func (r backupRow) wasDrilledIn(d drillRow) bool {
	if d.SHA256 != "" && d.SHA256 == r.manifest().SHA256 {
		return true
	}
	return slices.ContainsFunc(r.copies, func(e backup.Entry) bool { return e.Path == d.File && !d.At.Before(e.Receipt.At) })
}

func (r backupRow) id() string                { return r.copies[0].Path }
func (r backupRow) manifest() backup.Manifest { return r.copies[0].Receipt }

func placeOf(e backup.Entry) string {
	switch {
	case offsite.IsURL(e.Path):
		return placeBucket
	case e.Verified && !e.Ours:
		return placeReplica
	}
	return placeLocal
}

// places lists where the copies are.
func (r backupRow) places() []string { return slices.Compact(kit.Map(r.copies, placeOf)) }

// isRestorable reports whether e is a verified backup of this relay.
func isRestorable(e backup.Entry) bool { return e.Verified && e.Ours }

func isDamaged(e backup.Entry) bool { return e.Ours && !e.Verified }

func (r backupRow) isRestorable() bool { return slices.ContainsFunc(r.copies, isRestorable) }
func (r backupRow) isDamaged() bool    { return slices.ContainsFunc(r.copies, isDamaged) }

// isOnAnotherReplica reports whether the only good copy is in the folder of another replica.
func (r backupRow) isOnAnotherReplica() bool {
	return !r.isRestorable() && slices.Contains(r.places(), placeReplica)
}

func (r backupRow) status() string {
	switch {
	case r.mailNote != "":
		return "has mail"
	case !r.isBackup():
		return cmp.Or(replacedKinds[r.replacedKind].status, r.replacedKind)
	case r.isDamaged() && r.isRestorable():
		return "BAD COPY"
	case r.isDamaged():
		return "INVALID"
	case r.isRestorable(), r.isOnAnotherReplica():
		if r.manifest().AfterRestore {
			return "after restore"
		}
		return "verified"
	}
	return "foreign"
}

// problem joins the problems of the copies, and names their places if there are several.
func (r backupRow) problem() string {
	return kit.Join("; ", kit.Map(r.copies, func(e backup.Entry) string {
		if e.Problem != "" && len(r.copies) > 1 {
			return placeOf(e) + ": " + e.Problem
		}
		return e.Problem
	})...)
}

// preferred returns the good copy in a place, or else any good copy, or else the first.
func (r backupRow) preferred(place string) backup.Entry {
	good := slices.DeleteFunc(slices.Clone(r.copies), func(e backup.Entry) bool { return !isRestorable(e) })
	if e, ok := kit.FindByID(good, place, placeOf); ok {
		return e
	}
	return append(good, r.copies[0])[0]
}

const copyLabel = "copy"

// withCopyField lets the operator of a dialog choose another copy than usual. The returned
// function gives the path of the chosen one.
func (r backupRow) withCopyField(d kit.Dialog, usual backup.Entry) (_ kit.Dialog, chosen func(kit.Form) (string, error)) {
	places := r.places()
	if len(places) < 2 {
		return d, func(kit.Form) (string, error) { return usual.Path, nil }
	}
	chosen = func(f kit.Form) (string, error) {
		place, err := input.Choice(f.Value(copyLabel), places...)
		if err != nil {
			return "", fmt.Errorf("%s: %w", copyLabel, err)
		}
		if place == placeOf(usual) {
			return usual.Path, nil
		}
		e, _ := kit.FindByID(r.copies, place, placeOf)
		return e.Path, nil
	}
	d.Fields = []kit.Field{{Label: copyLabel, Default: placeOf(usual), Hint: "↑ to choose " + strings.Join(places, " or ")}}
	d.Validate = validWith(chosen)
	return d.FocusOnReason(), chosen
}

// drillWord summarises the backup's latest drill.
func (r backupRow) drillWord() string {
	if r.drill == nil {
		return "no"
	}
	return drillResult(*r.drill)
}
