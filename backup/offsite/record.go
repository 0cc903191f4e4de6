package offsite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	recordFolder = "access"
	keepRecords  = 10       // per store
	maxRecord    = 64 << 20 // some hundred thousand revocations
)

// ErrNoIntactRecord means that a folder has revocation records, and all are damaged.
var ErrNoIntactRecord = errors.New("no older one is intact")

// Access is a store's revocations, denials, key rotations and policies.
type Access = sqlite.Access

// Record is the state that must survive the loss of a store even if it is newer than
// the last backup.
type Record struct {
	Access Access `json:"access"`
	Config []byte `json:"config,omitempty"` // the configuration file; only if encrypted
}

var recordName = regexp.MustCompile(`^(\d{9,15})-(\d{1,15})\.json$`)

// recordRef is a record without its contents.
type recordRef struct {
	n     int64 // grows with each record in the folder
	store int64 // when the store was created, in Unix milliseconds
	origin
	pinned []string
}

func (r recordRef) objectName() string { return fmt.Sprintf("%09d-%d.json", r.n, r.store) }

func (f *Folder) recordAt(name string) Location { return f.at.join(recordFolder).join(name) }

// scanRecords adds the records of all stores and writers to s.
func (f *Folder) scanRecords(ctx context.Context, s *survey) error {
	list, err := f.client.listObjects(ctx, f.at.join(recordFolder))
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(o object) bool { return !recordName.MatchString(o.name) })
	refs, err := f.records.readChanged(ctx, list, func(ctx context.Context, name string) (recordRef, error) {
		m := recordName.FindStringSubmatch(name)
		number := func(i int) int64 { n, _ := strconv.ParseInt(m[i], 10, 64); return n } // the pattern matches only digits
		ref := recordRef{n: number(1), store: number(2)}
		b, err := f.client.getSmall(ctx, f.recordAt(name), maxRecord)
		if e, damage := parseSigned[envelope](f, recordContext, b); damage == nil && e.Name == name { // readCurrentRecords reports damage
			ref.writer, ref.number.Record, ref.pinned = e.Writer, ref.n, e.Pinned
		}
		return ref, err
	})
	for o, ref := range refs {
		ref.modified = o.modified
		s.records, s.origins = append(s.records, ref), append(s.origins, ref.origin)
	}
	slices.SortFunc(s.records, func(a, b recordRef) int { return cmp.Or(cmp.Compare(b.n, a.n), cmp.Compare(b.store, a.store)) })
	return err
}

// ownRecords returns the records that the store wrote or inherited.
func (s survey) ownRecords() []recordRef {
	return slices.DeleteFunc(slices.Clone(s.records), func(r recordRef) bool { return !s.inLineage(s.self.writer, r.origin) })
}

func ofStore(refs []recordRef, created time.Time) []recordRef {
	return slices.DeleteFunc(slices.Clone(refs), func(r recordRef) bool { return r.store != created.UnixMilli() })
}

// readCurrentRecords returns the newest intact record in refs and, before it, those that it pins.
// It also says which damaged ones it passed over.
func (f *Folder) readCurrentRecords(ctx context.Context, refs []recordRef) (list []envelope, damaged []string, err error) {
	read := func(name string) (ok bool) {
		b, getErr := f.client.getSmall(ctx, f.recordAt(name), maxRecord)
		if getErr != nil && !errors.Is(getErr, fs.ErrNotExist) {
			err = getErr
			return false
		}
		e, parseErr := parseSigned[envelope](f, recordContext, b)
		if ok = parseErr == nil && e.Name == name; ok {
			list = append(list, e)
		} else {
			damaged = append(damaged, fmt.Sprintf("the revocation record %s is damaged", f.recordAt(name)))
		}
		return ok
	}
	for _, ref := range refs {
		if read(ref.objectName()) {
			for _, name := range list[0].Pinned {
				read(name)
			}
		}
		if err != nil || len(list) > 0 {
			break
		}
	}
	slices.SortFunc(list, func(a, b envelope) int { return cmp.Compare(a.Name, b.Name) })
	return list, damaged, err
}

// PutOptions configures PutRecord.
type PutOptions struct {
	Key        wire.PrivateKey
	Recipients []age.Recipient // none leaves the record unencrypted
	Now        time.Time
	// NewStore says that the operator chose to leave earlier stores behind.
	NewStore bool
}

// Stored describes the newest record after PutRecord.
type Stored struct {
	At time.Time
	// Missing counts the revocations, denials and policy changes that only older records
	// have, as when the store was rolled back or started empty. A restore merges them.
	Missing int
}

// PutRecord uploads r unless the newest record is intact and equal to it.
func (f *Folder) PutRecord(ctx context.Context, r Record, o PutOptions) (Stored, error) {
	e, err := newEnvelope(o.Key, r, o.Recipients, o.Now)
	if err != nil {
		return Stored{}, err
	}
	s, number, err := f.claimNumber(ctx, 1, func(n *numbers) *int64 { return &n.Record })
	if err != nil {
		return Stored{}, err
	}
	all := s.ownRecords()
	own, before := ofStore(all, r.Access.StoreCreated), all
	if o.NewStore {
		before = own
	}
	previous, damaged, err := f.readCurrentRecords(ctx, before)
	if err != nil {
		return Stored{}, err
	}
	if f.member != nil {
		e.Writer = s.self.ID
	}
	stored := Stored{At: o.Now}
	for _, p := range previous {
		access, err := p.openAccess(o.Key)
		if err != nil {
			return Stored{}, fmt.Errorf("open the revocation record %s: %w", f.recordAt(p.Name), err)
		}
		if n := r.Access.Lacks(access, o.Now); n > 0 {
			e.Pinned, stored.Missing = append(e.Pinned, p.Name), stored.Missing+n
		}
	}
	if n := len(previous); n > 0 && len(damaged) == 0 {
		// The original keeps its record the newest of all, because that is what 0.7.0 restores.
		last := previous[n-1]
		newest := last.Name == s.records[0].objectName() || last.Name == all[0].objectName() && s.isCopy()
		if newest && last.Writer == e.Writer && bytes.Equal(last.Digest, e.Digest) && slices.Equal(last.Pinned, e.Pinned) {
			stored.At = last.At
			return stored, nil
		}
	}
	e.Name = recordRef{n: number, store: r.Access.StoreCreated.UnixMilli()}.objectName()
	signed, err := signDocument(o.Key, recordContext, e)
	if err != nil {
		return Stored{}, err
	}
	if len(signed) > maxRecord {
		return Stored{}, fmt.Errorf("the revocation record has %d MiB, over the limit of %d MiB: remove old denials", len(signed)>>20, maxRecord>>20)
	}
	if err := f.client.putSmall(ctx, f.recordAt(e.Name), signed); err != nil {
		return Stored{}, err
	}
	// A few deletes at a time keep up without delaying the next record. Prune reports a
	// bucket that refuses them, and removes those of other writers.
	old := slices.DeleteFunc(own[min(keepRecords-1, len(own)):], func(r recordRef) bool {
		return r.writer != s.self.ID || slices.Contains(e.Pinned, r.objectName())
	})
	for _, r := range old[:min(3, len(old))] {
		if f.client.removeObject(ctx, f.recordAt(r.objectName())) != nil {
			break
		}
	}
	return stored, nil
}

// Records returns, oldest first, the records to merge into a backup of the store that
// was created at the given time: that store's newest, the newest of the lineage, and those
// that they pin. It passes over a damaged record with a warning, and returns
// [ErrNoIntactRecord] if there is no intact one.
func (f *Folder) Records(ctx context.Context, storeCreated time.Time, ids []age.Identity) (records []Record, warnings []string, err error) {
	s, err := f.readSurvey(ctx, true)
	all := s.ownRecords()
	if err != nil || len(all) == 0 {
		return nil, nil, err
	}
	list, damaged, err := f.readCurrentRecords(ctx, all)
	if own := ofStore(all, storeCreated); err == nil && len(own) > 0 && own[0].objectName() != all[0].objectName() {
		more, moreDamaged, moreErr := f.readCurrentRecords(ctx, own)
		list, damaged, err = append(list, more...), append(damaged, moreDamaged...), moreErr
	}
	switch {
	case err != nil:
		return nil, nil, err
	case len(list) == 0:
		return nil, nil, fmt.Errorf("%s, and %w", damaged[0], ErrNoIntactRecord)
	}
	slices.SortFunc(list, func(a, b envelope) int { return cmp.Compare(a.Name, b.Name) })
	for _, e := range slices.CompactFunc(list, func(a, b envelope) bool { return a.Name == b.Name }) {
		r, err := e.openRecord(ids)
		if err != nil {
			return nil, nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		records = append(records, r)
	}
	legacy, err := f.legacyRefusals(ctx, s, ids)
	if err != nil {
		return nil, nil, err
	}
	records = append(legacy, records...)
	slices.Sort(damaged)
	for _, text := range slices.Compact(damaged) {
		warnings = append(warnings, text+" and was skipped: check the latest revocations and blocks")
	}
	return records, warnings, nil
}

// legacyRefusals returns what 0.7.0 has revoked and denied, if it wrote both before and
// beside this lineage. It may be the original or the copy, so nothing that it lifted or
// approved is returned.
func (f *Folder) legacyRefusals(ctx context.Context, s survey, ids []age.Identity) (records []Record, err error) {
	refs := slices.DeleteFunc(slices.Clone(s.records), func(r recordRef) bool {
		_, known := s.findWriter(r.writer)
		return known || s.inLineage(s.self.writer, r.origin) || r.writer == "" && s.self.Legacy == numbers{}
	})
	list, _, err := f.readCurrentRecords(ctx, refs) // these are intact
	for _, e := range list {
		r, err := e.openRecord(ids)
		if err != nil {
			return nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		r.Access.Lifted, r.Access.Policies = nil, nil
		records = append(records, Record{Access: r.Access})
	}
	return records, err
}
