package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const (
	recordFolder = "access"
	keepRecords  = 10       // per store
	maxRecord    = 64 << 20 // some hundred thousand revocations
)

// ErrNoIntactRecord means that a folder has revocation records, and all are damaged.
var ErrNoIntactRecord = errors.New("no older one is intact")

// Record is the state that must survive the loss of a store even if it is newer than
// the last backup.
type Record struct {
	Access revocation.Record `json:"access"`
	Config []byte            `json:"config,omitempty"` // the configuration file; only if encrypted
	// At is when the relay read the record from its store. Only [Folder.Records] sets it.
	At time.Time `json:"-"`
}

var recordName = lazyregexp.New(`^(\d{9,15})-(\d{1,15})\.json$`)

// recordRef is a record without its contents.
type recordRef struct {
	n     int64 // grows with each record in the folder
	store int64 // when the store was created, in Unix milliseconds
	origin
	pinned  []string
	listed  object
	readErr error // its writer and pins are then unknown
}

func (r recordRef) objectName() string { return fmt.Sprintf("%09d-%d.json", r.n, r.store) }

// parseRecordName returns the numbers in a record's name, or zeros for any other name.
func parseRecordName(name string) (r recordRef) {
	if m := recordName().FindStringSubmatch(name); m != nil { // the pattern matches only digits
		r.n, _ = strconv.ParseInt(m[1], 10, 64)
		r.store, _ = strconv.ParseInt(m[2], 10, 64)
	}
	return r
}

func (f *Folder) recordAt(name string) Location { return f.at.join(recordFolder).join(name) }

// scanRecords adds the records of all stores and writers to s.
func (f *Folder) scanRecords(ctx context.Context, s *folderScan) error {
	dir := f.at.join(recordFolder)
	pick := func(list []object) ([]object, error) { return f.pickRecords(s, list), nil }
	_, refs, err := f.records.readFolder(ctx, f.client, dir, pick, func(o object) (recordRef, error) {
		ref := parseRecordName(o.name)
		defer f.client.reserveRead(ctx, o.size)()
		b, err := f.client.readListed(ctx, dir, o, maxRecord)
		if e, damage := f.parseSigned[envelope](recordContext, b); damage == nil && e.Name == o.name {
			ref.writer, ref.number.Record, ref.pinned = e.Writer, ref.n, e.Pinned
		}
		return ref, err
	})
	for o, r := range refs {
		ref := r.value
		ref.listed, ref.modified, ref.readErr = o, o.modified, r.err
		s.noteSkipped(dir.join(o.name), r.err, ref.number.Record > 0)
		s.records, s.origins = append(s.records, ref), append(s.origins, ref.origin)
	}
	slices.SortFunc(s.records, func(a, b recordRef) int { return cmp.Or(cmp.Compare(b.n, a.n), cmp.Compare(b.store, a.store)) })
	return err
}

// ownRecords returns the records that the store wrote or inherited.
func (s folderScan) ownRecords() []recordRef {
	return slices.DeleteFunc(slices.Clone(s.records), func(r recordRef) bool { return !s.inLineage(s.self.writer, r.origin) })
}

func ofStore(refs []recordRef, created time.Time) []recordRef {
	return slices.DeleteFunc(slices.Clone(refs), func(r recordRef) bool { return r.store != created.UnixMilli() })
}

// currentRecords is the result of readCurrentRecords.
type currentRecords struct {
	intact     []envelope // oldest first
	damaged    []string   // describes those that were passed over
	unreadable []string   // names those that may have revocations that the others lack
	err        error      // of the first unreadable one
	complete   bool       // every record is in intact or in unreadable
}

// readCurrentRecords reads the newest intact record in refs and those that it pins. If one of
// these is damaged or unreadable, it adds older records until it has a complete set. It does
// not need unreadable ones up to merged; see [PutOptions.Merged].
func (f *Folder) readCurrentRecords(ctx context.Context, s folderScan, refs []recordRef, merged string) (c currentRecords) {
	usable := map[string]bool{}
	read := func(name string) bool {
		if ok, seen := usable[name]; seen {
			return ok
		}
		var b []byte
		ref := s.findRecord(name)
		err := ref.readErr
		if ref.n > 0 && err == nil {
			b, err = f.client.readListed(ctx, f.at.join(recordFolder), ref.listed, maxRecord)
		}
		usable[name] = false
		switch e, damage := f.parseSigned[envelope](recordContext, b); {
		case err != nil && ref.n <= s.findRecord(merged).n:
			usable[name] = true
		case err != nil:
			c.unreadable = append(c.unreadable, name)
			c.err = cmp.Or(c.err, fmt.Errorf("the latest revocations cannot be read: %w", err))
		case damage != nil || e.Name != name:
			c.damaged = append(c.damaged, fmt.Sprintf("the revocation record %s is damaged", f.recordAt(name)))
		default:
			c.intact, usable[name] = append(c.intact, e), true
		}
		return usable[name]
	}
	for _, ref := range refs {
		complete := read(ref.objectName())
		for _, name := range ref.pinned {
			// A record that was pinned while it was unreadable may turn out to be a copy's.
			pinned := s.findRecord(name)
			if _, known := s.findWriter(pinned.writer); !known || pinned.writer == ref.writer || s.inLineage(s.self.writer, pinned.origin) {
				complete = read(name) && complete
			}
		}
		if complete {
			break
		}
	}
	slices.SortFunc(c.intact, func(a, b envelope) int { return cmp.Compare(a.Name, b.Name) })
	c.complete = len(c.intact)+len(c.unreadable) == len(usable)
	return c
}

// findRecord returns the named record, or the zero value.
func (s folderScan) findRecord(name string) recordRef {
	if i := slices.IndexFunc(s.records, func(r recordRef) bool { return r.listed.name == name }); i >= 0 {
		return s.records[i]
	}
	return recordRef{}
}

// NewestRecord returns the name of the newest record of any writer, or "". It downloads nothing.
func (f *Folder) NewestRecord(ctx context.Context) (name string, err error) {
	list, err := f.client.listObjects(ctx, f.at.join(recordFolder))
	for _, o := range list {
		if recordName().MatchString(o.name) {
			name = max(name, o.name)
		}
	}
	return name, err
}

// CurrentAccess returns, oldest first, what the store that was created at the given time must
// not lack. Unlike [Folder.Records], it requires the relay's key instead of an age identity,
// and only warns if all records are damaged.
func (f *Folder) CurrentAccess(ctx context.Context, storeCreated time.Time, o PutOptions) (list []revocation.Record, warnings []string, err error) {
	s, err := f.scan(ctx, true)
	if err := cmp.Or(err, s.lineageErr); err != nil {
		return nil, nil, err
	}
	refs := s.inheritedRecords(storeCreated, o.NewStore)
	leftBehind := len(refs) == 0
	if leftBehind {
		refs = s.ownRecords()
	}
	current := f.readCurrentRecords(ctx, s, refs, o.Merged)
	for _, e := range current.intact {
		access, err := e.openAccess(o.Key)
		if err != nil {
			return nil, nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		if leftBehind {
			access = onlyAuthority(access)
		}
		list = append(list, access)
	}
	return list, skippedWarnings(current.damaged), current.err
}

// inheritedRecords returns the records that a store continues; see [PutOptions.NewStore].
func (s folderScan) inheritedRecords(storeCreated time.Time, newStore bool) []recordRef {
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
// [ErrNoIntactRecord] if there is no intact one. It fails if a record that it needs is unreadable.
func (f *Folder) Records(ctx context.Context, storeCreated time.Time, ids []age.Identity) (records []Record, warnings []string, err error) {
	s, err := f.scan(ctx, true)
	all := s.ownRecords()
	if err := cmp.Or(err, s.lineageErr); err != nil || len(all) == 0 {
		return nil, nil, err
	}
	current := f.readCurrentRecords(ctx, s, all, "")
	list, damaged, err := current.intact, current.damaged, current.err
	if own := ofStore(all, storeCreated); err == nil && len(own) > 0 && own[0].objectName() != all[0].objectName() {
		more := f.readCurrentRecords(ctx, s, own, "")
		list, damaged, err = append(list, more.intact...), append(damaged, more.damaged...), more.err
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
		r.At = e.At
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
func (f *Folder) legacyRefusals(ctx context.Context, s folderScan, ids []age.Identity) (records []Record, err error) {
	refs := slices.DeleteFunc(slices.Clone(s.records), func(r recordRef) bool {
		_, known := s.findWriter(r.writer)
		if known || s.inLineage(s.self.writer, r.origin) {
			return true
		}
		return r.writer == "" && s.self.Legacy == numbers{} // 0.7.0 did not write before this lineage
	})
	own := s.ownRecords()
	newestWriter := own[0].writer
	_, hasMarker := s.findWriter(newestWriter)
	switch {
	case len(refs) > 0: // a later one of these may be unreadable
		refs = append(slices.DeleteFunc(own, func(r recordRef) bool { return r.readErr == nil || r.n < refs[0].n }), refs...)
	case !hasMarker && newestWriter != "": // its marker is damaged, so the newest record may be a copy's
		refs = slices.DeleteFunc(own, func(r recordRef) bool { return r.writer == newestWriter || r.writer == "" })
	}
	current := f.readCurrentRecords(ctx, s, refs, "")
	for _, e := range current.intact {
		r, err := e.openRecord(ids)
		if err != nil {
			return nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(e.Name), err)
		}
		r.Access.Lifted, r.Access.Policies = nil, nil
		records = append(records, Record{Access: r.Access})
	}
	return records, current.err
}
