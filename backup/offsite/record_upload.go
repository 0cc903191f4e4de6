package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// PutOptions configures PutRecord.
type PutOptions struct {
	Key        wire.PrivateKey
	Recipients []age.Recipient // none leaves the record unencrypted
	Now        time.Time
	// NewStore says that the operator chose to leave earlier stores behind.
	NewStore bool
	// Merged names a record of which the store lacks nothing. It and older ones may be unreadable.
	Merged string
}

// Stored describes the newest record after PutRecord.
type Stored struct {
	At time.Time
	// Missing counts the revocations, denials and policy changes that only older records
	// have, as when the store was rolled back or started empty. A restore merges them.
	Missing int
	// Name is the record's object, and Base is that of the last full record.
	Name, Base string
	// Omitted counts the rotations that the full record lacks because hosts have made too many.
	Omitted int
	// OmittedItems counts the oldest holds and discards, which it lacks if there are too many.
	OmittedItems int
	// Unmerged is the error of an unreadable record whose entries the store may lack. The new
	// record pins it, so that a restore requires it.
	Unmerged error
	// Skipped has a line for each unreadable object in the folder.
	Skipped string
}

// renewAfter is the age at which an unchanged record is uploaded again, so that a lifecycle
// rule never expires the newest.
const renewAfter = 24 * time.Hour

// PutRecord uploads r as a full record, unless the newest record is recent, intact and equal to it.
func (f *Folder) PutRecord(ctx context.Context, r Record, o PutOptions) (Stored, error) {
	complete, stored := r.Access, Stored{At: o.Now}
	r.Access, stored.Omitted = limitHistory(complete, maxHistory)
	var err error
	if r.Access.Policies, stored.OmittedItems, err = limitWithheld(r.Access.RecentPolicies()); err != nil {
		return Stored{}, err
	}
	e, s, err := f.prepareRecord(ctx, r, o)
	if err != nil {
		return Stored{}, err
	}
	current := f.readCurrentRecords(ctx, s, s.inheritedRecords(complete.StoreCreated, o.NewStore), o.Merged)
	if len(current.unreadable) > 2*keepRecords { // new records are unreadable too, and each retry would add one
		return Stored{}, current.err
	}
	previous := current.intact
	e.Pinned, stored.Unmerged, stored.Skipped = current.unreadable, current.err, strings.Join(s.skipped, "\n")
	for _, p := range previous {
		access, err := p.openAccess(o.Key)
		if err != nil {
			return Stored{}, fmt.Errorf("open the revocation record %s: %w", f.recordAt(p.Name), err)
		}
		if n := complete.Lacks(access, o.Now); n > 0 {
			e.Pinned, stored.Missing = append(e.Pinned, p.Name), stored.Missing+n
		}
	}
	if n := len(previous); n > 0 && current.complete {
		last := previous[n-1]
		newest := s.isNewestRecord(last.Name)
		fresh := s.now.Sub(s.findRecord(last.Name).modified) < renewAfter
		unchanged := last.Writer == e.Writer && bytes.Equal(last.Digest, e.Digest) && slices.Equal(last.Pinned, e.Pinned)
		if newest && fresh && unchanged {
			stored.At, stored.Name, stored.Base = last.At, last.Name, last.Name
			return stored, nil
		}
	}
	stored.Name, stored.Base = e.Name, e.Name
	return stored, f.uploadRecord(ctx, s, e, complete.StoreCreated, o.Key)
}

// isNewestRecord reports whether the named record is the newest of the folder or, if this store is
// a copy, of its lineage. The original keeps its record the newest of all, because that is what
// 0.7.0 restores. The store must have a record.
func (s folderScan) isNewestRecord(name string) bool {
	if name == s.records[0].objectName() {
		return true
	}
	return name == s.ownRecords()[0].objectName() && s.isCopy()
}

// ErrNeedsFullRecord means that the bucket is not as the last upload left it.
var ErrNeedsFullRecord = errors.New("a full revocation record is required")

// PutChanges uploads r, which must have every change since the full record last.Base. It pins
// that record, so every release merges the two. last is the result of the previous upload.
func (f *Folder) PutChanges(ctx context.Context, r Record, last Stored, o PutOptions) (Stored, error) {
	e, s, err := f.prepareRecord(ctx, r, o)
	if err != nil {
		return Stored{}, err
	}
	own := s.ownRecords()
	hasBase := slices.ContainsFunc(own, func(r recordRef) bool { return r.objectName() == last.Base && r.writer == e.Writer })
	if !hasBase || last.Missing > 0 || last.Unmerged != nil || own[0].objectName() != last.Name {
		return Stored{}, ErrNeedsFullRecord
	}
	e.Pinned, last.At, last.Name = []string{last.Base}, o.Now, e.Name
	return last, f.uploadRecord(ctx, s, e, r.Access.StoreCreated, o.Key)
}

// prepareRecord encodes r and reserves its name.
func (f *Folder) prepareRecord(ctx context.Context, r Record, o PutOptions) (envelope, folderScan, error) {
	e, err := newEnvelope(o.Key, r, o.Recipients, o.Now)
	if err != nil {
		return e, folderScan{}, err
	}
	s, number, err := f.claimNumber(ctx, 1, func(n *numbers) *int64 { return &n.Record })
	if f.member != nil {
		e.Writer = s.self.ID
	}
	e.Name = recordRef{n: number, store: r.Access.StoreCreated.UnixMilli()}.objectName()
	return e, s, err
}

// uploadRecord uploads e and removes some of the writer's old records.
func (f *Folder) uploadRecord(ctx context.Context, s folderScan, e envelope, storeCreated time.Time, key wire.PrivateKey) error {
	signed, err := signDocument(key, recordContext, e)
	if err != nil {
		return err
	}
	if len(signed) > maxRecord {
		return fmt.Errorf("the revocation record has %d MiB, over the limit of %d MiB: remove old denials", len(signed)>>20, maxRecord>>20)
	}
	if err := f.client.putSmall(ctx, f.recordAt(e.Name), signed); err != nil {
		return err
	}
	own := ofStore(s.ownRecords(), storeCreated)
	keep := recordsToKeep(append([]recordRef{{pinned: e.Pinned}}, own...))
	old := slices.DeleteFunc(own, func(r recordRef) bool { return r.writer != s.self.ID || keep[r.objectName()] })
	// A few deletes at a time keep up without delaying the next record. Prune reports a
	// bucket that refuses them, and removes those of other writers.
	for _, r := range old[:min(3, len(old))] {
		if errors.Is(f.client.removeObject(ctx, f.recordAt(r.objectName())), ErrUnavailable) {
			break
		}
	}
	return nil
}

// recordsToKeep returns the names of the newest records in refs and of those that they pin. It
// includes two that pin none, so that one damaged full record does not lose everything.
func recordsToKeep(refs []recordRef) map[string]bool {
	keep, full := map[string]bool{}, 0
	for i, r := range refs {
		if len(r.pinned) == 0 && r.readErr == nil {
			full++
		}
		isRecentFull := len(r.pinned) == 0 && full <= 2
		if i < keepRecords || isRecentFull {
			keep[r.objectName()] = true
			for _, name := range r.pinned {
				keep[name] = true
			}
		}
	}
	return keep
}
