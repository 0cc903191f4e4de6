package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// readLineage combines the current records of another writer. With an error, which includes a
// damaged record, the result has the others.
func (f *Folder) readLineage(ctx context.Context, s folderScan, w writer, open func(envelope) (revocation.Record, error)) (revocation.Record, error) {
	s.self = membership{writer: w}
	current := f.readCurrentRecords(ctx, s, s.ownRecords(), "")
	access, err := current.combine(open)
	if err == nil && len(current.damaged) > 0 {
		err = errors.New(current.damaged[0])
	}
	return access, err
}

func (f *Folder) openAccess(e envelope) (revocation.Record, error) { return e.openAccess(f.signer) }

// combine opens and combines the intact records. With an error, the result has the others.
func (c currentRecords) combine(open func(envelope) (revocation.Record, error)) (revocation.Record, error) {
	var list []revocation.Record
	for _, e := range c.intact {
		a, err := open(e)
		if err != nil {
			c.err = cmp.Or(c.err, fmt.Errorf("open the revocation record %s: %w", e.Name, err))
			continue
		}
		list = append(list, a)
	}
	return combineAccess(list), c.err
}

// combineAccess joins records, oldest first, into one with each entry once. It omits deny lists.
func combineAccess(list []revocation.Record) revocation.Record {
	all := revocation.Record{V: revocation.Version}
	for _, a := range list {
		all.StoreCreated, all.LastDenial = a.StoreCreated, max(all.LastDenial, a.LastDenial)
		all.Revoked, all.Rotations = append(all.Revoked, a.Revoked...), append(all.Rotations, a.Rotations...)
		all.Denials, all.Lifted = append(all.Denials, a.Denials...), append(all.Lifted, a.Lifted...)
		all.Policies = append(all.Policies, a.Policies...)
		all.Published = append(all.Published, a.Published...)
	}
	all.Revoked = keepLast(all.Revoked, func(e revocation.Enrolment) wire.PublicKey { return e.Key })
	all.Rotations = keepLast(all.Rotations, func(r revocation.Rotation) wire.PublicKey { return r.Old })
	all.Published = keepLast(all.Published, func(p revocation.PublishedLink) wire.PublicKey { return p.Old })
	all.Policies = keepLast(all.Policies, func(p revocation.Policy) [2]string { return [2]string{p.Kind, p.Subject} })
	all.Denials = keepLast(all.Denials, func(d revocation.Denial) [4]string {
		return [4]string{d.HostFP, d.ClientID, wire.FormatTime(d.AddedAt), wire.FormatTime(d.Until)}
	})
	slices.SortStableFunc(all.Denials, func(a, b revocation.Denial) int { return cmp.Compare(a.ID, b.ID) })
	last := int64(0)
	for i := range all.Denials { // a store that was rolled back may have used an ID twice
		last = max(last+1, all.Denials[i].ID)
		all.Denials[i].ID = last
	}
	all.LastDenial = max(all.LastDenial, last)
	return all
}

// keepLast removes each entry whose key appears again later in list.
func keepLast[T any, K comparable](list []T, key func(T) K) (kept []T) {
	last := make(map[K]int, len(list))
	for i, v := range list {
		last[key(v)] = i
	}
	for i, v := range list {
		if last[key(v)] == i {
			kept = append(kept, v)
		}
	}
	return kept
}
