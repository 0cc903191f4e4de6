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

// denied is the subject of a denial, and its source.
type denied struct{ hostFP, clientID, source string }

func subjectOf(d store.Denial) denied { return denied{d.HostFP, d.ClientID, d.Source} }

// lastDenial returns the highest id that a denial was given. Before schema 3 the
// store did not remember the ids of removed denials.
func lastDenial(r tables.Reader) (int64, error) {
	return r.Conn.Int(
		"SELECT max(coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'deny'), 0), coalesce((SELECT max(id) FROM deny), 0))")
}

// denials merges the deny table. If the replaced store descends from the backup,
// its table replaces the backup's. Otherwise, and for access records, a denial in
// any source stays unless some source has its tombstone. No id is given to a
// second denial, so an operator who remembers one cannot unblock the wrong host.
func (c *carry) denials() error {
	backup, err := ReadAccess(c.t.Reader)
	if err != nil {
		return err
	}
	lifted, last, records := backup.Lifted, backup.LastDenial, c.records
	for _, a := range c.sources() {
		lifted, last = append(lifted, a.Lifted...), max(last, a.LastDenial)
	}
	list, assigned := withoutLifted(backup.Denials, lifted), backup.LastDenial
	if c.r.Salvage.Lost("deny") { // an incomplete table can only add denials
		records = c.sources()
	} else if c.current != nil {
		theirs := withoutLifted(c.current.Denials, lifted)
		assigned = max(assigned, c.current.LastDenial)
		switch {
		case c.descends:
			list = theirs
		case !slices.Equal(list, theirs):
			list = bothDenials(list, theirs)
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
	c.done.Denials = len(missingDenials(backup.Denials, list))
	return errors.Join(replaceDenials(c.t, list, last), c.t.AddLifted(lifted...))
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

func replaceDenials(t *tables.Tx, list []store.Denial, last int64) error {
	if err := t.Conn.Run("DELETE FROM deny"); err != nil {
		return err
	}
	slices.SortFunc(list, func(a, b store.Denial) int { return cmp.Compare(a.ID, b.ID) })
	for _, d := range list {
		if err := t.Conn.Run("INSERT INTO deny ("+tables.DenialColumns+") VALUES (?, ?, ?, ?, ?, ?, ?)",
			d.ID, tables.Optional(d.HostFP), tables.Optional(d.ClientID), d.Reason, d.Source, d.AddedAt, d.Until); err != nil {
			return err
		}
	}
	if err := t.Conn.Run("DELETE FROM sqlite_sequence WHERE name = 'deny'"); err != nil {
		return err
	}
	return t.Conn.Run("INSERT INTO sqlite_sequence (name, seq) VALUES ('deny', ?)", last)
}

// bothDenials combines the denials of two stores, neither of which descends from
// the other. A subject that both deny is denied until the later end.
func bothDenials(mine, theirs []store.Denial) (list []store.Denial) {
	named, longest := map[denied]bool{}, map[denied]time.Time{}
	for _, d := range mine {
		till, ok := longest[subjectOf(d)]
		longest[subjectOf(d)] = d.Until
		if ok {
			longest[subjectOf(d)] = later(till, d.Until)
		}
	}
	for _, d := range theirs {
		named[subjectOf(d)] = true
	}
	for _, d := range mine {
		if !named[subjectOf(d)] {
			list = append(list, d)
		}
	}
	for _, d := range theirs {
		if till, ok := longest[subjectOf(d)]; ok {
			d.Until = later(d.Until, till)
		}
		list = append(list, d)
	}
	return list
}

// later is the end that comes later; the zero time stands for none.
func later(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && a.After(b) {
		return a
	}
	return b
}

// denyLists remembers every list that a source took, so that none is taken again.
func (c *carry) denyLists() error {
	for _, a := range c.sources() {
		for _, l := range a.DenyLists {
			was, err := c.t.DenyList(l.ID)
			if err == nil && !l.IAT.After(was.IAT) && !l.Expires.After(was.Expires) {
				continue
			}
			if err != nil && !errors.Is(err, store.ErrNotFound) {
				return err
			}
			c.done.DenyLists++
			if err := c.t.PutDenyList(l); err != nil {
				return err
			}
		}
	}
	return nil
}
