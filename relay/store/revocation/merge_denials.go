package revocation

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// denialSubject is the subject of a denial, and its source.
type denialSubject struct{ hostFP, clientID, source string }

func subjectOf(d Denial) denialSubject { return denialSubject{d.HostFP, d.ClientID, d.Source} }

// mergeDenials merges the deny table. If the replaced store descends from the backup,
// its table replaces the backup's. Otherwise, and for revocation records, a denial in
// any source stays unless some source has its tombstone. No id is given to a
// second denial, so an operator who remembers one cannot unblock the wrong host.
func (m *Merger) mergeDenials() error {
	backup := m.own
	lifted, last, records := slices.Clone(backup.Lifted), backup.LastDenial, m.Records
	for _, rec := range m.sources() {
		lifted, last = append(lifted, rec.Lifted...), max(last, rec.LastDenial)
	}
	list, assigned := withoutLifted(backup.Denials, lifted), backup.LastDenial
	if m.Replaced != nil && m.Replaced.LostDenials { // an incomplete table can only add denials
		records = m.sources()
	} else if m.Replaced != nil {
		inReplaced := withoutLifted(m.Replaced.Record.Denials, lifted)
		assigned = max(assigned, m.Replaced.Record.LastDenial)
		switch {
		case m.Replaced.Descends:
			list = inReplaced
		case !slices.Equal(list, inReplaced):
			list = unionDenials(list, inReplaced)
			for i := range list {
				last++
				list[i].ID = last
			}
		}
	}
	for _, rec := range records {
		for _, d := range missingDenials(list, withoutLifted(rec.Denials, lifted)) {
			if d.ID <= assigned {
				last++
				d.ID = last
			}
			list = append(list, d)
		}
		assigned = max(assigned, rec.LastDenial)
	}
	m.Counts.Denials = len(missingDenials(backup.Denials, list))
	slices.SortFunc(list, func(a, b Denial) int { return cmp.Compare(a.ID, b.ID) })
	rows := make([]store.Denial, len(list))
	for i, d := range list {
		rows[i] = store.Denial(d)
	}
	return errors.Join(m.Tx.ReplaceDenials(rows, last), m.Tx.AddLifted(lifted...))
}

// missingDenials returns the denials of more that list does not have, whether under
// another id or, if one was rebuilt from an index, with another reason.
func missingDenials(list, more []Denial) []Denial {
	indexed := func(d Denial) string {
		return fmt.Sprintf("%d %q %q %d", d.ID, d.HostFP, d.ClientID, d.Until.UnixMilli())
	}
	known := map[string]bool{}
	for _, d := range list {
		known[d.digest()], known[indexed(d)] = true, true
	}
	return slices.DeleteFunc(slices.Clone(more), func(d Denial) bool {
		if known[d.digest()] {
			return true
		}
		return d.Source == tables.SourceRebuilt && known[indexed(d)]
	})
}

// unionDenials combines the denials of two stores, neither of which descends from
// the other. A subject that both deny is denied until the later end.
func unionDenials(inBackup, inReplaced []Denial) (list []Denial) {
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
	if a.IsZero() || b.IsZero() {
		return time.Time{}
	}
	if a.After(b) {
		return a
	}
	return b
}

// mergeDenyLists records every deny list that any source applied, so that none is applied again.
func (m *Merger) mergeDenyLists() error {
	for _, rec := range m.sources() {
		for _, l := range rec.DenyLists {
			was, err := m.Tx.DenyList(l.ID)
			if err == nil && !l.IAT.After(was.IAT) && !l.Expires.After(was.Expires) {
				continue
			}
			if err != nil && !errors.Is(err, store.ErrNotFound) {
				return err
			}
			m.Counts.DenyLists++
			if err := m.Tx.PutDenyList(store.DenyList(l)); err != nil {
				return err
			}
		}
	}
	return nil
}
