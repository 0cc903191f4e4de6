package offsite

import (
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
// If one of these is damaged, it adds older records until it has a complete set. It also says
// which damaged ones it passed over.
func (f *Folder) readCurrentRecords(ctx context.Context, refs []recordRef) (list []envelope, damaged []string, err error) {
	intact := map[string]bool{}
	read := func(name string) (ok bool) {
		if ok, seen := intact[name]; seen || err != nil {
			return ok
		}
		b, getErr := f.client.getSmall(ctx, f.recordAt(name), maxRecord)
		if getErr != nil && !errors.Is(getErr, fs.ErrNotExist) {
			err = getErr
			return false
		}
		e, parseErr := parseSigned[envelope](f, recordContext, b)
		if intact[name] = parseErr == nil && e.Name == name; intact[name] {
			list = append(list, e)
		} else {
			damaged = append(damaged, fmt.Sprintf("the revocation record %s is damaged", f.recordAt(name)))
		}
		return intact[name]
	}
	for _, ref := range refs {
		complete := read(ref.objectName())
		for _, name := range ref.pinned {
			complete = read(name) && complete
		}
		if err != nil || complete {
			break
		}
	}
	slices.SortFunc(list, func(a, b envelope) int { return cmp.Compare(a.Name, b.Name) })
	return list, damaged, err
}

// NewestRecord returns the name of the newest record of any writer, or "". It downloads nothing.
func (f *Folder) NewestRecord(ctx context.Context) (name string, err error) {
	list, err := f.client.listObjects(ctx, f.at.join(recordFolder))
	for _, o := range list {
		if recordName.MatchString(o.name) {
			name = max(name, o.name)
		}
	}
	return name, err
}

// CurrentAccess returns, oldest first, what the store that was created at the given time must
// not lack. Unlike [Folder.Records], it requires the relay's key instead of an age identity,
// and only warns if all records are damaged.
func (f *Folder) CurrentAccess(ctx context.Context, storeCreated time.Time, o PutOptions) (list []Access, warnings []string, err error) {
	s, err := f.readSurvey(ctx, true)
	if err != nil {
		return nil, nil, err
	}
	refs := s.inheritedRecords(storeCreated, o.NewStore)
	leftBehind := len(refs) == 0
	if leftBehind {
		refs = s.ownRecords()
	}
	current, damaged, err := f.readCurrentRecords(ctx, refs)
	for _, e := range current {
		access, err := e.openAccess(o.Key)
		if err != nil {
			return nil, nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		if leftBehind {
			access = onlyAuthority(access)
		}
		list = append(list, access)
	}
	return list, skippedWarnings(damaged), err
}

// inheritedRecords returns the records that a store continues; see [PutOptions.NewStore].
func (s survey) inheritedRecords(storeCreated time.Time, newStore bool) []recordRef {
	if newStore {
		return ofStore(s.ownRecords(), storeCreated)
	}
	return s.ownRecords()
}

func skippedWarnings(damaged []string) (warnings []string) {
	slices.Sort(damaged)
	for _, text := range slices.Compact(damaged) {
		warnings = append(warnings, text+" and was skipped: check the latest revocations and blocks")
	}
	return warnings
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
	return append(legacy, records...), skippedWarnings(damaged), nil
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
