package sqlite

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// withoutLifted returns the denials that no tombstone covers. A tombstone also
// covers lower ids, because a merge may have renumbered the denial before it was
// lifted. The same denial added again has a higher id.
func withoutLifted(list []AccessDenial, lifted []LiftedDenial) []AccessDenial {
	upTo := map[string]int64{}
	for _, l := range lifted {
		upTo[l.Digest] = max(upTo[l.Digest], l.ID)
	}
	return slices.DeleteFunc(slices.Clone(list), func(d AccessDenial) bool { return d.ID <= upTo[d.digest()] })
}

func (d AccessDenial) digest() string { return tables.DenialDigest(store.Denial(d)) }

// LiftedDenial is the tombstone of a denial that was removed. A missing id does
// not prove a removal: two stores restored from one backup assign the same ids to
// different denials.
type LiftedDenial = tables.Tombstone
