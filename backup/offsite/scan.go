package offsite

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	writerPrefix = "writer-"
	maxWriter    = 1 << 20
)

// folderScan is a folder's contents as one store sees them.
type folderScan struct {
	writers    []writer
	backups    []Backup    // with a manifest, newest first by number
	records    []recordRef // newest first
	unfinished []object    // backups without a manifest
	origins    []origin    // of the backups and records
	now        time.Time   // by the bucket's clock: the time of the latest write
	skipped    []string    // a warning for each object that is unreadable or damaged
	damaged    []string    // the IDs of the writers with a damaged marker
	lineageErr error       // see checkLineage

	partlyRead  map[int64]bool // the stores whose older records were not read; see pickRecords
	spareOthers bool           // see Retention.SpareOthers
	ownLegacy   []origin       // see adoptOwnBackups

	self membership // the store's writer, or the new one that its next write creates
}

// scan reads the folder. Only a scan with the records is complete enough for a write.
func (f *Folder) scan(ctx context.Context, withRecords bool) (s folderScan, err error) {
	if withRecords { // first, so that the writer of each is listed too
		if err := f.scanRecords(ctx, &s); err != nil {
			return s, err
		}
	}
	if err := f.scanObjects(ctx, &s); err != nil {
		return s, err
	}
	// The store is read last. It saves a beat before uploading it, so the listing is not
	// ahead of it even if a replica is writing.
	saved, place := f.reader, ""
	if f.member != nil {
		var state []byte
		if state, place, err = f.member.Load(ctx); err != nil {
			return s, err
		}
		saved = parseMembership(state)
	}
	s.inferWriters(saved.writer)
	if s.continuesWriter(saved, place, f.hasWritten.Load()) {
		s.self = saved
	} else {
		s.self = s.forkWriter(saved, place)
		if f.member == nil && len(s.writers) == 0 {
			s.self.ID = "" // the only writer, as in 0.7.0
		}
	}
	if s.self.ID != saved.ID || !f.hasWritten.Load() { // a running writer knows its lineage
		s.lineageErr = s.checkLineage(saved.writer)
	}
	if s.needsOlderRecords(f.member == nil) {
		f.extraRecords.Add(int64(len(s.records)))
		return f.scan(ctx, withRecords)
	}
	if f.client.appendOnly { // inherited records that are read later are not a rival's
		s.self.LegacySeen = s.self.LegacySeen.max(s.self.Legacy)
	}
	if err := f.adoptOwnBackups(ctx, &s); err != nil {
		return s, err
	}
	for i := range s.backups {
		b := &s.backups[i]
		b.Foreign = !s.inLineage(s.self.writer, b.origin)
		b.protected = f.isProtected(s, *b)
	}
	return s, nil
}

// isProtected reports whether b's writer may be another relay that is still running.
func (f *Folder) isProtected(s folderScan, b Backup) bool {
	if b.Foreign {
		return true
	}
	if f.member == nil || b.origin.writer == s.self.ID {
		return false
	}
	// mayChange would be slow with all the writers that an append-only bucket accumulates.
	return f.client.appendOnly || !s.mayChange(b.origin.writer)
}

// noteSkipped adds a warning if the object could not be read or is not intact.
func (s *folderScan) noteSkipped(at Location, readErr error, intact bool) {
	if readErr != nil {
		s.skipped = append(s.skipped, "an unreadable object was skipped: "+readErr.Error())
	} else if !intact {
		s.skipped = append(s.skipped, fmt.Sprintf("an unreadable object was skipped: %q is damaged", at))
	}
}

func isManifestOrWriter(name string) bool {
	if _, isWriter := writerOf(name); isWriter {
		return true
	}
	name, isManifest := strings.CutSuffix(name, manifestSuffix)
	return isManifest && backupName().MatchString(name)
}

// signedObject is a manifest or a marker. It is cached parsed, because checking signatures is slow.
type signedObject struct {
	raw      []byte // of a manifest
	manifest signedManifest
	writer   writer
	damage   error
}

func (f *Folder) readSigned(ctx context.Context, o object) (v signedObject, err error) {
	if _, ok := writerOf(o.name); ok {
		b, err := f.client.readListed(ctx, f.at, o, maxWriter)
		v.writer, v.damage = f.parseSigned[writer](writerContext, b)
		return v, err
	}
	v.raw, err = f.client.readListed(ctx, f.at, o, maxManifest)
	if v.manifest, v.damage = f.parseSigned[signedManifest](manifestContext, v.raw); v.damage != nil {
		v.raw = nil // cache only what the relay signed
	}
	return v, err
}

// scanObjects adds the writers and backups to s.
func (f *Folder) scanObjects(ctx context.Context, s *folderScan) error {
	pick := func(list []object) ([]object, error) {
		list, err := f.beats.mergeInto(ctx, f, list)
		return slices.DeleteFunc(list, func(o object) bool { return !isManifestOrWriter(o.name) }), err
	}
	objects, contents, err := f.signed.readFolder(ctx, f.client, f.at, pick, func(o object) (signedObject, error) { return f.readSigned(ctx, o) })
	if err != nil {
		return err
	}
	sizes := map[string]int64{}
	for _, o := range slices.AppendSeq(objects, maps.Keys(contents)) { // with the beats
		sizes[o.name] = o.size
		s.now = later(s.now, o.modified)
	}
	for _, o := range objects {
		if _, finished := sizes[o.name+manifestSuffix]; !finished && backupName().MatchString(o.name) {
			s.unfinished = append(s.unfinished, o)
		}
	}
	for o, content := range contents {
		intact := false
		if id, ok := writerOf(o.name); !ok {
			b := f.describeBackup(strings.TrimSuffix(o.name, manifestSuffix), content, sizes)
			b.origin.modified, intact = o.modified, b.Ours
			s.backups, s.origins = append(s.backups, b), append(s.origins, b.origin)
		} else if content.err != nil {
			s.writers = append(s.writers, writer{ID: id, modified: o.modified, readErr: content.err})
		} else if w := content.value.writer; content.value.damage == nil && w.ID == id {
			// The objects of a damaged writer count as legacy ones until it is rewritten.
			w.modified, intact = o.modified, true
			s.writers = append(s.writers, w)
		} else {
			s.damaged = append(s.damaged, id)
		}
		s.noteSkipped(f.at.join(o.name), content.err, intact)
	}
	slices.Sort(s.skipped)
	slices.SortFunc(s.backups, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(b.Receipt.N, a.Receipt.N), cmp.Compare(b.Name, a.Name))
	})
	return nil
}
