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

// recordRef is what a record's name says.
type recordRef struct {
	n     int64 // grows with each record in the folder
	store int64 // when the store was created, in Unix milliseconds
}

func (r recordRef) name() string { return fmt.Sprintf("%09d-%d.json", r.n, r.store) }

func (f *Folder) recordAt(name string) Location { return f.at.join(recordFolder).join(name) }

// listRecords returns the records of all stores, newest first.
func (f *Folder) listRecords(ctx context.Context) (refs []recordRef, err error) {
	list, err := f.client.list(ctx, f.at.join(recordFolder))
	for _, o := range list {
		if m := recordName.FindStringSubmatch(o.name); m != nil {
			number := func(i int) int64 { n, _ := strconv.ParseInt(m[i], 10, 64); return n } // digits, by the pattern
			refs = append(refs, recordRef{number(1), number(2)})
		}
	}
	slices.SortFunc(refs, func(a, b recordRef) int { return cmp.Compare(b.n, a.n) })
	return refs, err
}

func ofStore(refs []recordRef, created time.Time) []recordRef {
	return slices.DeleteFunc(slices.Clone(refs), func(r recordRef) bool { return r.store != created.UnixMilli() })
}

// current returns the newest intact record in refs and, before it, those that it pins.
// It also says which damaged ones it passed over.
func (f *Folder) current(ctx context.Context, refs []recordRef) (list []envelope, damaged []string, err error) {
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
		if read(ref.name()) {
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
	all, err := f.listRecords(ctx)
	if err != nil {
		return Stored{}, err
	}
	own, before := ofStore(all, r.Access.StoreCreated), all
	if o.NewStore {
		before = own
	}
	previous, damaged, err := f.current(ctx, before)
	if err != nil {
		return Stored{}, err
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
		if last := previous[n-1]; last.Name == all[0].name() && bytes.Equal(last.Digest, e.Digest) && slices.Equal(last.Pinned, e.Pinned) {
			stored.At = last.At
			return stored, nil
		}
	}
	next := recordRef{1, r.Access.StoreCreated.UnixMilli()}
	if len(all) > 0 {
		next.n = all[0].n + 1
	}
	e.Name = next.name()
	signed, err := sign(o.Key, recordContext, e)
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
	// bucket that refuses them.
	old := slices.DeleteFunc(own[min(keepRecords-1, len(own)):], func(r recordRef) bool { return slices.Contains(e.Pinned, r.name()) })
	for _, r := range old[:min(3, len(old))] {
		if f.client.remove(ctx, f.recordAt(r.name())) != nil {
			break
		}
	}
	return stored, nil
}

// Records returns, oldest first, the records to merge into a backup of the store that
// was created at the given time: that store's newest, the newest of all, and those that
// they pin. It passes over a damaged record with a warning, and returns
// [ErrNoIntactRecord] if there is no intact one.
func (f *Folder) Records(ctx context.Context, storeCreated time.Time, ids []age.Identity) (records []Record, warnings []string, err error) {
	all, err := f.listRecords(ctx)
	if err != nil || len(all) == 0 {
		return nil, nil, err
	}
	list, damaged, err := f.current(ctx, all)
	if own := ofStore(all, storeCreated); err == nil && len(own) > 0 && own[0] != all[0] {
		more, moreDamaged, moreErr := f.current(ctx, own)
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
		r, err := e.open(ids)
		if err != nil {
			return nil, nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		records = append(records, r)
	}
	slices.Sort(damaged)
	for _, text := range slices.Compact(damaged) {
		warnings = append(warnings, text+" and was skipped: check the latest revocations and blocks")
	}
	return records, warnings, nil
}
