package screens

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// backupRow is one backup, with all of its copies, or a replaced store.
type backupRow struct {
	describe.Backup
	drill *drill.Receipt // the latest drill of any copy, or nil

	replacedKind  string // see backup.ReplacedStore; "" for a backup
	mailNote      string // see backup.ReplacedStore.MailNote
	relayEncrypts bool   // set for a replaced store if any backup is encrypted
}

// groupBackups returns a row for each backup of a list.
func groupBackups(list []backup.Entry, drills []drillRow) []backupRow {
	return kit.Map(describe.GroupBackups(list), func(b describe.Backup) backupRow {
		r := backupRow{Backup: b}
		if at := slices.IndexFunc(drills, r.wasDrilledIn); at >= 0 {
			r.drill = &drills[at].Receipt
		}
		return r
	})
}

func (r backupRow) wasDrilledIn(d drillRow) bool {
	if d.SHA256 != "" && d.SHA256 == r.Manifest().SHA256 {
		return true
	}
	return slices.ContainsFunc(r.Copies, func(e backup.Entry) bool { return e.Path == d.File && !d.At.Before(e.Receipt.At) })
}

func (r backupRow) status() string {
	switch {
	case r.mailNote != "":
		return "has mail"
	case !r.isBackup():
		return cmp.Or(replacedKinds[r.replacedKind].status, r.replacedKind)
	}
	return r.Status()
}

// preferred returns the good copy in a place, or else any good copy, or else the first.
func (r backupRow) preferred(place string) backup.Entry {
	good := slices.DeleteFunc(slices.Clone(r.Copies), func(e backup.Entry) bool { return !describe.IsRestorable(e) })
	if e, ok := kit.FindByID(good, place, describe.PlaceOf); ok {
		return e
	}
	return append(good, r.Copies[0])[0]
}

const copyLabel = "copy"

// withCopyField lets the operator of a dialog choose another copy than usual. The returned
// function gives the path of the chosen one.
func (r backupRow) withCopyField(d kit.Dialog, usual backup.Entry) (_ kit.Dialog, chosen func(kit.Form) (string, error)) {
	places := r.Places()
	if len(places) < 2 {
		return d, func(kit.Form) (string, error) { return usual.Path, nil }
	}
	chosen = func(f kit.Form) (string, error) {
		place, err := input.Choice(f.Value(copyLabel), places...)
		if err != nil {
			return "", fmt.Errorf("%s: %w", copyLabel, err)
		}
		if place == describe.PlaceOf(usual) {
			return usual.Path, nil
		}
		e, _ := kit.FindByID(r.Copies, place, describe.PlaceOf)
		return e.Path, nil
	}
	d.Fields = []kit.Field{{Label: copyLabel, Default: describe.PlaceOf(usual), Hint: "↑ to choose " + strings.Join(places, " or ")}}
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
