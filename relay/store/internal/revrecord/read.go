package merge

import (
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Access is the part of a store that decides which hosts it refuses. sqlite.Access is its
// stored form, and documents the fields.
type Access struct {
	StoreCreated time.Time
	FormerKeys   []string
	Revoked      []store.Enrolment
	Rotations    []store.Rotation
	Published    []PublishedLink
	Denials      []store.Denial
	LastDenial   int64
	Lifted       []tables.Tombstone
	DenyLists    []store.DenyList
	Policies     []Policy
}

// PublishedLink is a rotation that a host published for a key the store did not know.
type PublishedLink struct {
	store.Rotation
	Publisher   wire.PublicKey
	OldEnrolled bool
}

// Policy is a policy or its removal, in which case Value is empty.
type Policy struct {
	Kind, Subject, Value string
	ChangedAt            time.Time
}

// accessTable reads one table of an Access.
type accessTable struct {
	since   int    // the schema that added the table
	query   string // ends with a condition
	order   string
	subject string // the column by which ReadChanges selects rows, or "" for all rows
	add     func(tables.Row)
}

// listTables returns the tables to read into a.
func (a *Access) listTables(c *tables.Conn) []accessTable {
	return []accessTable{
		{1, c.EnrolmentQuery("SELECT " + tables.EnrolmentColumns + " FROM enrolments WHERE revoked_at IS NOT NULL"), "host_pubkey", "host_pubkey",
			func(row tables.Row) { a.Revoked = append(a.Revoked, tables.EnrolmentOf(row)) }},
		{1, "SELECT " + tables.RotationColumns + " FROM rotations WHERE true", "at, old_pubkey", "old_pubkey",
			func(row tables.Row) { a.Rotations = append(a.Rotations, tables.RotationOf(row)) }},
		{7, "SELECT " + tables.RotationColumns + ", publisher, (SELECT count(*) FROM enrolments WHERE host_pubkey = old_pubkey) FROM published_rotations WHERE true", "at, rowid", "publisher",
			func(row tables.Row) {
				a.Published = append(a.Published, PublishedLink{tables.RotationOf(row), row.Key(5), row.Int(6) == 1})
			}},
		{1, "SELECT " + tables.DenialColumns + " FROM deny WHERE true", "id", "id",
			func(row tables.Row) { a.Denials = append(a.Denials, tables.DenialOf(row)) }},
		{4, "SELECT " + tables.DenyListColumns + " FROM deny_lists WHERE true", "jti", "",
			func(row tables.Row) { a.DenyLists = append(a.DenyLists, tables.DenyListOf(row)) }},
		{8, "SELECT " + tables.PolicyColumns + " FROM policies WHERE true", "subject, kind", "subject",
			func(row tables.Row) {
				a.Policies = append(a.Policies, Policy{row.Text(0), row.Text(1), row.Text(2), row.Time(3)})
			}},
	}
}

// read runs the table's query with a further condition.
func (t accessTable) read(c *tables.Conn, condition string, args ...any) error {
	return c.Query(func(row tables.Row) error { t.add(row); return nil }, t.query+condition+" ORDER BY "+t.order, args...)
}

// ReadAccess reads the record of a store of any schema.
func ReadAccess(r tables.Reader) (Access, error) {
	return readAccess(r, func(t accessTable) error { return t.read(r.Conn, "") })
}

// subjectsPerQuery is fixed, so that a connection prepares one statement for each table.
const subjectsPerQuery = 50

// ReadChanges reads a part of the record, as sqlite.ChangedAccess describes.
func ReadChanges(r tables.Reader, subjects []string, afterDenial int64) (Access, error) {
	var texts, keys []any
	for _, subject := range subjects {
		texts = append(texts, subject)
		if key, err := wire.ParsePublicKey(subject); err == nil {
			keys = append(keys, key)
		}
	}
	return readAccess(r, func(t accessTable) error {
		values := keys
		switch t.subject {
		case "":
			return t.read(r.Conn, "")
		case "id":
			return t.read(r.Conn, " AND id > ?", afterDenial)
		case "subject":
			values = texts
		}
		for some := range slices.Chunk(values, subjectsPerQuery) {
			padded := slices.Concat(some, slices.Repeat(some[:1], subjectsPerQuery-len(some)))
			if err := t.read(r.Conn, " AND "+t.subject+" IN (?"+strings.Repeat(", ?", subjectsPerQuery-1)+")", padded...); err != nil {
				return err
			}
		}
		return nil
	})
}

func readAccess(r tables.Reader, read func(accessTable) error) (Access, error) {
	in, err := r.Info()
	if err != nil {
		return Access{}, err
	}
	a := Access{StoreCreated: in.CreatedAt}
	for _, table := range a.listTables(r.Conn) {
		if in.Schema < table.since {
			continue
		}
		if err := read(table); err != nil {
			return Access{}, err
		}
	}
	if in.Schema >= 2 {
		if a.Lifted, err = r.LiftedDenials(); err != nil {
			return Access{}, err
		}
	}
	if a.FormerKeys, err = rekey.FormerKeys(r, in.RelayKey); err != nil {
		return Access{}, err
	}
	a.LastDenial, err = r.LastDenialID()
	return a, err
}

// Lacks counts the refusals and policy changes in old that a is missing; see sqlite.Access.Lacks.
func (a Access) Lacks(old Access, at time.Time) (n int) {
	revoked, denied := a.revokedByKey(), map[[2]string]bool{}
	for _, d := range a.Denials {
		denied[[2]string{d.HostFP, d.ClientID}] = true
	}
	for _, e := range old.Revoked {
		if have, ok := revoked[e.Key]; !ok || e.Purged() && !have.Purged() {
			n++
		}
	}
	// A bulk unblock can push its own tombstones out of the list.
	overflowed := len(a.Lifted) >= tables.KeepLifted && a.LastDenial >= old.LastDenial
	for _, d := range withoutLifted(old.Denials, a.Lifted) {
		if !overflowed && !denied[[2]string{d.HostFP, d.ClientID}] && (d.Until.IsZero() || d.Until.After(at)) {
			n++
		}
	}
	n += len(a.Denials) - len(withoutLifted(a.Denials, old.Lifted))
	return n + a.countMissingPolicies(old, at) + len(escapedKeys([]Access{a, old}, nil))
}

func (a Access) revokedByKey() map[wire.PublicKey]store.Enrolment {
	revoked := make(map[wire.PublicKey]store.Enrolment, len(a.Revoked))
	for _, e := range a.Revoked {
		revoked[e.Key] = e
	}
	return revoked
}

// policyName is a policy's kind and subject.
type policyName [2]string

func (a Access) policiesByName() map[policyName]Policy {
	have := make(map[policyName]Policy, len(a.Policies))
	for _, p := range a.Policies {
		have[policyName{p.Kind, p.Subject}] = p
	}
	return have
}

// countMissingPolicies counts the policies that merging old would change. It skips the holds
// and discards that a may have pruned by the given time.
func (a Access) countMissingPolicies(old Access, at time.Time) (n int) {
	have := a.policiesByName()
	for _, p := range old.Policies {
		pruned := p.Kind == store.PolicyWithheld && at.Sub(p.ChangedAt) > store.WithheldFor
		if h := have[policyName{p.Kind, p.Subject}]; !pruned && h.Value != p.Value && p.ChangedAt.After(h.ChangedAt) {
			n++
		}
	}
	return n
}

// withoutLifted returns the denials that no tombstone covers. A tombstone also
// covers lower ids, because a merge may have renumbered the denial before it was
// lifted. The same denial added again has a higher id.
func withoutLifted(list []store.Denial, lifted []tables.Tombstone) []store.Denial {
	upTo := map[string]int64{}
	for _, l := range lifted {
		upTo[l.Digest] = max(upTo[l.Digest], l.ID)
	}
	return slices.DeleteFunc(slices.Clone(list), func(d store.Denial) bool { return d.ID <= upTo[tables.DenialDigest(d)] })
}
