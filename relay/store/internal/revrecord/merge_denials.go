package merge

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/salvage"
)

// denialSubject is the subject of a denial, and its source.
type denialSubject struct{ hostFP, clientID, source string }

func subjectOf(d store.Denial) denialSubject { return denialSubject{d.HostFP, d.ClientID, d.Source} }

// mergeDenials merges the deny table. If the replaced store descends from the backup,
// its table replaces the backup's. Otherwise, and for access records, a denial in
// any source stays unless some source has its tombstone. No id is given to a
// second denial, so an operator who remembers one cannot unblock the wrong host.
func (m *merger) mergeDenials() error {
	backup := m.own
	lifted, last, records := slices.Clone(backup.Lifted), backup.LastDenial, m.records
	for _, a := range m.accessSources() {
		lifted, last = append(lifted, a.Lifted...), max(last, a.LastDenial)
	}
	list, assigned := withoutLifted(backup.Denials, lifted), backup.LastDenial
	if m.opts.Salvage.Lost("deny") { // an incomplete table can only add denials
		records = m.accessSources()
	} else if m.replacedAccess != nil {
		inReplaced := withoutLifted(m.replacedAccess.Denials, lifted)
		assigned = max(assigned, m.replacedAccess.LastDenial)
		switch {
		case m.descends:
			list = inReplaced
		case !slices.Equal(list, inReplaced):
			list = unionDenials(list, inReplaced)
			for i := range list {
				last++
				list[i].ID = last
			}
		}
	}
	for _, a := range records {
		for _, d := range missingDenials(list, withoutLifted(a.Denials, lifted)) {
			if d.ID <= assigned {
				last++
				d.ID = last
			}
			list = append(list, d)
		}
		assigned = max(assigned, a.LastDenial)
	}
	m.result.Denials = len(missingDenials(backup.Denials, list))
	slices.SortFunc(list, func(a, b store.Denial) int { return cmp.Compare(a.ID, b.ID) })
	return errors.Join(m.tx.ReplaceDenials(list, last), m.tx.AddLifted(lifted...))
}

// missingDenials returns the denials of more that list does not have, whether under
// another id or, if one was rebuilt from an index, with another reason.
func missingDenials(list, more []store.Denial) []store.Denial {
	indexed := func(d store.Denial) string {
		return fmt.Sprintf("%d %q %q %d", d.ID, d.HostFP, d.ClientID, d.Until.UnixMilli())
	}
	known := map[string]bool{}
	for _, d := range list {
		known[tables.DenialDigest(d)], known[indexed(d)] = true, true
	}
	return slices.DeleteFunc(slices.Clone(more), func(d store.Denial) bool {
		return known[tables.DenialDigest(d)] || d.Source == salvage.SourceRebuilt && known[indexed(d)]
	})
}

// unionDenials combines the denials of two stores, neither of which descends from
// the other. A subject that both deny is denied until the later end.
func unionDenials(inBackup, inReplaced []store.Denial) (list []store.Denial) {
	named, longest := map[denialSubject]bool{}, map[denialSubject]time.Time{}
	for _, d := range inBackup {
		until, ok := longest[subjectOf(d)]
		longest[subjectOf(d)] = d.Until
		if ok {
			longest[subjectOf(d)] = laterEnd(until, d.Until)
		}
	}
	for _, d := range inReplaced {
		named[subjectOf(d)] = true
	}
	for _, d := range inBackup {
		if !named[subjectOf(d)] {
			list = append(list, d)
		}
	}
	for _, d := range inReplaced {
		if until, ok := longest[subjectOf(d)]; ok {
			d.Until = laterEnd(d.Until, until)
		}
		list = append(list, d)
	}
	return list
}

// laterEnd returns the later of two end times. The zero time means no end.
func laterEnd(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && a.After(b) {
		return a
	}
	return b
}

// mergeDenyLists records every deny list that any source applied, so that none is applied again.
func (m *merger) mergeDenyLists() error {
	for _, a := range m.accessSources() {
		for _, l := range a.DenyLists {
			was, err := m.tx.DenyList(l.ID)
			if err == nil && !l.IAT.After(was.IAT) && !l.Expires.After(was.Expires) {
				continue
			}
			if err != nil && !errors.Is(err, store.ErrNotFound) {
				return err
			}
			m.result.DenyLists++
			if err := m.tx.PutDenyList(l); err != nil {
				return err
			}
		}
	}
	return nil
}
