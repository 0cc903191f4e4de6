package offsite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxNamedHosts limits the hosts that a loss lists.
const maxNamedHosts = 10

// Review describes what a restore from a folder leaves out.
type Review struct {
	// Merge has the refusals of other relays. Merge them after the folder's own records.
	Merge []revocation.Record
	// Losses are the warnings that make the restore degraded. Advice has the others.
	Losses, Advice []string
}

// ReviewRestore compares a restore with the rest of the folder. restored is the result of
// [Folder.Records].
func (f *Folder) ReviewRestore(ctx context.Context, restored []Record, ids []age.Identity) (r Review, err error) {
	s, err := f.scan(ctx, true)
	if err != nil {
		return Review{}, err
	}
	if len(restored) == 0 && len(s.backups) > 0 {
		r.Losses = append(r.Losses, "the bucket has backups but no revocation record, so hosts that were revoked or blocked since the backup may be admitted again")
	}
	var own []revocation.Record
	for _, record := range restored {
		own = append(own, record.Access)
	}
	var reported []string
	for _, p := range s.findPassedOver() {
		p.compare(ctx, f, s, combineAccess(own), ids)
		if !p.later && p.lacked == 0 && p.err == nil {
			continue
		}
		// A revocation cannot be undone, so those of a test copy must not reach production.
		merge := p.replacement && f.reader.ID == "" && p.lacked > 0
		if merge {
			r.Merge = append(r.Merge, withoutPurges(Record{Access: p.access}.Refusals()))
		}
		r.Losses, reported = append(r.Losses, p.describeLoss(s.restoredWriter(), merge)), append(reported, p.ID)
	}
	r.Advice = s.listAdvice(f.reader, reported)
	return r, ctx.Err()
}

// passedOver is a writer with objects that a restore does not inherit.
type passedOver struct {
	writer
	hasRecords bool
	later      bool // it outlived the relay that took the restored backup, or has a newer backup
	// replacement is set if it began with the latest store of a stopped relay, and outlived that relay.
	replacement bool

	// Set by compare:
	access  revocation.Record
	lacked  int      // its restrictions that the restore lacks
	revoked []string // the hosts among them
	err     error
}

// findPassedOver returns the other relays, except those that a take-over has dismissed. One without
// an ID stands for 0.7.0 and for writers whose marker is lost.
func (s folderScan) findPassedOver() (list []passedOver) {
	backupNumber, lastSeen := s.restoredPosition()
	unplaced := slices.DeleteFunc(s.otherWriters(), func(w writer) bool { return !w.unknownAncestors })
	for _, w := range slices.Concat(s.headWriters(), unplaced, []writer{{Legacy: s.highestNumbers()}}) {
		var highest numbers
		for _, o := range s.origins {
			if s.inLineage(w, o) && !s.inLineage(s.self.writer, o) {
				highest = highest.max(o.number)
			}
		}
		if highest.within(s.self.Dismissed) {
			continue
		}
		outlived := w.ID != "" && !w.modified.Before(lastSeen)
		overruled := w.TakeOvers < s.self.TakeOvers
		if overruled && !outlived && s.self.Dismissed == (numbers{}) { // 0.8.0 did not record what it dismissed
			continue
		}
		list = append(list, passedOver{writer: w, hasRecords: highest.Record > 0, later: outlived || highest.Backup > backupNumber,
			replacement: outlived && !overruled && w.movedFrom(s.self.writer)})
	}
	return list
}

// restoredWriter returns the writer whose lineage a restore continues, or the zero value.
func (s folderScan) restoredWriter() (w writer) {
	if n := len(s.self.Ancestors); n > 0 {
		w, _ = s.findWriter(s.self.Ancestors[n-1].ID)
	}
	return w
}

// restoredPosition returns the number of the lineage's newest backup, and when its writer last
// wrote. A later writer without a backup does not count: it may be a degraded recovery, whose
// losses only its store knew.
func (s folderScan) restoredPosition() (backupNumber int64, lastSeen time.Time) {
	w := s.restoredWriter()
	if i := slices.IndexFunc(s.backups, func(b Backup) bool { return b.Ours && !b.Foreign }); i >= 0 {
		backupNumber = s.backups[i].Receipt.N
		if author, known := s.findWriter(s.backups[i].origin.writer); known {
			w = author
		}
	}
	return backupNumber, w.modified
}

// movedFrom reports whether w branched from other's lineage by a move: it began with the volume or
// database of their newest common ancestor. A writer that began with a backup is more likely to be
// a test copy, so a recovery does not treat it as the replacement.
func (w writer) movedFrom(other writer) bool {
	for _, a := range slices.Backward(w.Ancestors) {
		if indexOf(other.Ancestors, a.ID) >= 0 {
			return a.Moved
		}
	}
	return false
}

// compare reads p's records, and finds the restrictions in them that own lacks.
func (p *passedOver) compare(ctx context.Context, f *Folder, s folderScan, own revocation.Record, ids []age.Identity) {
	if !p.hasRecords {
		return
	}
	p.access, p.err = f.readLineage(ctx, s, p.writer, func(e envelope) (revocation.Record, error) {
		r, err := e.openRecord(ids)
		return r.Access, err
	})
	if err := p.access.Validate(); err != nil {
		p.err = fmt.Errorf("its revocation record is malformed: %w", err)
		return
	}
	p.lacked = s.divergenceFrom(p.writer, own, p.access).countLacked()
	skip := map[wire.PublicKey]bool{}
	for _, e := range own.Revoked {
		skip[e.Key] = true
	}
	for _, r := range p.access.Rotations {
		skip[r.Old] = true
	}
	for _, e := range p.access.Revoked {
		if !skip[e.Key] {
			p.revoked = append(p.revoked, strings.TrimSpace(display.Line(e.Name)+" "+e.Key.Fingerprint()))
		}
	}
}

func (p passedOver) describeLoss(restored writer, merged bool) string {
	ours, theirs := describeMachines(restored.machine(), p.machine())
	text := "two relays wrote to the bucket: this restores the one " + ours + ", not the one " + theirs
	if p.later {
		text += ", which wrote later"
	}
	lacked := display.PluralOf(p.lacked, "revocation, block or other restriction", "revocations, blocks or other restrictions")
	if n := len(p.revoked); n > maxNamedHosts {
		lacked += fmt.Sprintf(" (revoked: %s and %d more)", strings.Join(p.revoked[:maxNamedHosts], ", "), n-maxNamedHosts)
	} else if n > 0 {
		lacked += " (revoked: " + strings.Join(p.revoked, ", ") + ")"
	}
	if merged {
		text += "; only the other had " + lacked + "; its revocations and host blocks were merged, but not its account blocks, approvals or mail"
	} else if p.lacked > 0 {
		text += "; only the other has " + lacked + ", and nothing was merged because it may be a test copy"
	}
	if p.err != nil {
		text += "; the other's revocations cannot all be read: " + p.err.Error()
	}
	return text + "; if the other is the real relay, restore its newest backup by name or repeat its changes, then run agentmbx relay backup --take-over"
}

// withoutPurges turns the purges in a into plain revocations, so that merging it deletes no mail.
func withoutPurges(a revocation.Record) revocation.Record {
	a.Revoked = slices.Clone(a.Revoked)
	for i, e := range a.Revoked {
		if store.Enrolment(e).Purged() {
			a.Revoked[i].AuthorizedBy = store.ActorRestore
		}
	}
	return a
}

// listAdvice returns the warnings of LineageWarnings, except about the writers in reported.
func (s folderScan) listAdvice(reader membership, reported []string) (warnings []string) {
	line, parent := s.self.Ancestors, s.restoredWriter()
	if len(line) == 0 {
		return s.skipped
	}
	for _, w := range s.headWriters() {
		if w.ID != s.self.ID && !slices.Contains(reported, w.ID) {
			ours, theirs := describeMachines(parent.machine(), w.machine())
			warnings = append(warnings, fmt.Sprintf("two relays wrote to the bucket: this restores the one %s, last seen %s, without the backups and revocations of the one %s, last seen %s; "+
				"if that is the wrong one, restore one of the other's backups by name", ours, wire.FormatTime(parent.modified), theirs, wire.FormatTime(w.modified)))
		}
	}
	// A restore over a store continues that store's own lineage, so it cannot choose the wrong relay.
	if old, ok := s.findReplacedElsewhere(); ok && reader.Place == "" {
		warnings = append(warnings, fmt.Sprintf("the relay on %q was replaced after %s by one that started from a backup, and this restores the replacement; "+
			"if that was only a test copy, check the revocations and blocks", old.Host, wire.FormatTime(old.modified)))
	}
	if legacy, _ := s.legacyExtent(); !legacy.within(parent.Legacy) {
		warnings = append(warnings, "agentmbx 0.7.0 wrote to the bucket after a later version had, or a relay's marker was deleted; if two relays used it, check the revocations and blocks")
	}
	return append(warnings, s.skipped...)
}

// findReplacedElsewhere returns a recent ancestor whose successor began with a backup in another
// place, as a test copy does.
func (s folderScan) findReplacedElsewhere() (writer, bool) {
	line := s.self.Ancestors
	for i := range len(line) - 1 {
		old, known := s.findWriter(line[i].ID)
		next, _ := s.findWriter(line[i+1].ID)
		samePlace := old.Place != "" && old.Place == next.Place
		if known && !line[i].Moved && !samePlace && !s.isAbandoned(old.modified) {
			return old, true
		}
	}
	return writer{}, false
}
