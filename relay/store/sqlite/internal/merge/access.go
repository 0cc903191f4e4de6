package merge

import (
	"slices"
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

// ReadAccess reads the record of a store of any schema.
func ReadAccess(r tables.Reader) (Access, error) {
	in, err := r.Info()
	if err != nil {
		return Access{}, err
	}
	a := Access{StoreCreated: in.CreatedAt}
	for _, table := range []struct {
		since int
		query string
		add   func(tables.Row)
	}{
		{1, r.Conn.EnrolmentQuery("SELECT " + tables.EnrolmentColumns + " FROM enrolments WHERE revoked_at IS NOT NULL ORDER BY host_pubkey"),
			func(row tables.Row) { a.Revoked = append(a.Revoked, tables.EnrolmentOf(row)) }},
		{1, "SELECT " + tables.RotationColumns + " FROM rotations ORDER BY at, old_pubkey",
			func(row tables.Row) { a.Rotations = append(a.Rotations, tables.RotationOf(row)) }},
		{7, "SELECT " + tables.RotationColumns + ", publisher, old_pubkey IN (SELECT host_pubkey FROM enrolments) FROM published_rotations ORDER BY at, rowid",
			func(row tables.Row) {
				a.Published = append(a.Published, PublishedLink{tables.RotationOf(row), row.Key(5), row.Int(6) == 1})
			}},
		{1, "SELECT " + tables.DenialColumns + " FROM deny ORDER BY id",
			func(row tables.Row) { a.Denials = append(a.Denials, tables.DenialOf(row)) }},
		{4, "SELECT " + tables.DenyListColumns + " FROM deny_lists ORDER BY jti",
			func(row tables.Row) { a.DenyLists = append(a.DenyLists, tables.DenyListOf(row)) }},
		{8, "SELECT " + tables.PolicyColumns + " FROM policies ORDER BY subject, kind",
			func(row tables.Row) {
				a.Policies = append(a.Policies, Policy{row.Text(0), row.Text(1), row.Text(2), row.Time(3)})
			}},
	} {
		if in.Schema < table.since {
			continue
		}
		if err := r.Conn.Query(func(row tables.Row) error { table.add(row); return nil }, table.query); err != nil {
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
	a.LastDenial, err = lastDenialID(r)
	return a, err
}

// Lacks counts the refusals and policy changes in old that a is missing; see sqlite.Access.Lacks.
func (a Access) Lacks(old Access, at time.Time) (n int) {
	revoked, denied := map[wire.PublicKey]bool{}, map[[2]string]bool{}
	for _, e := range a.Revoked {
		revoked[e.Key] = true
	}
	for _, d := range a.Denials {
		denied[[2]string{d.HostFP, d.ClientID}] = true
	}
	for _, e := range old.Revoked {
		if !revoked[e.Key] {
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
	return n + a.countMissingPolicies(old)
}

// countMissingPolicies counts the policies that merging old would change.
func (a Access) countMissingPolicies(old Access) (n int) {
	have := make(map[[2]string]Policy, len(a.Policies))
	for _, p := range a.Policies {
		have[[2]string{p.Kind, p.Subject}] = p
	}
	for _, p := range old.Policies {
		if h := have[[2]string{p.Kind, p.Subject}]; h.Value != p.Value && p.ChangedAt.After(h.ChangedAt) {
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
