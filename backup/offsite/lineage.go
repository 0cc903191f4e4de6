package offsite

import (
	"cmp"
	"crypto/rand"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// abandonedAfter is how long a writer must be silent, by the bucket's clock, before
// another may remove its objects. Until then it may be a relay that is only stopped.
const abandonedAfter = 14 * 24 * time.Hour

// numbers is a position in a folder's two sequences.
type numbers struct {
	Backup int64 `json:"backup"`
	Record int64 `json:"record"`
}

func (n numbers) within(limit numbers) bool {
	return n.Backup <= limit.Backup && n.Record <= limit.Record
}

func (n numbers) max(other numbers) numbers {
	return numbers{max(n.Backup, other.Backup), max(n.Record, other.Record)}
}

// writer is one store in one place. It is a stored format, which only that store rewrites.
// A store that was restored, copied or moved becomes a new writer, which inherits the
// objects that its ancestors have written so far. See docs/develop/adr/0019-copies.md.
type writer struct {
	RelayKey  wire.PublicKey `json:"relay_pubkey"`
	ID        string         `json:"id"` // sorts by time of creation
	Host      string         `json:"host"`
	Place     string         `json:"place"`   // see Member.Load
	Beat      int64          `json:"beat"`    // grows with each rewrite
	Claimed   numbers        `json:"claimed"` // the last that it reserved for its objects
	Listed    numbers        `json:"listed"`  // the highest that it has seen
	Ancestors []ancestor     `json:"ancestors,omitempty"`
	TakeOvers int            `json:"take_overs,omitempty"`
	// Legacy limits the inherited objects that name no writer, as those of 0.7.0 do.
	// LegacySince is when they were inherited, by the bucket's clock.
	Legacy      numbers   `json:"legacy"`
	LegacySince time.Time `json:"legacy_since,omitzero"`
	// Settled is Listed as of the last beat at which this line was known to be the original.
	Settled numbers `json:"settled,omitzero"`
	// Dismissed is Listed as of the last take-over, in which the operator gave up the other writers' objects.
	Dismissed numbers `json:"dismissed,omitzero"`
	// Monitors has the marks of a MonitoredMember, the current ones first.
	Monitors []string `json:"monitors,omitempty"`

	modified         time.Time
	readErr          error // the marker is unreadable; see inferWriters
	unknownAncestors bool  // and its ancestors are unknown
}

// ancestor is a writer as it was when the next in the line began. The oldest comes first.
type ancestor struct {
	ID      string  `json:"id"`
	Beat    int64   `json:"beat"`
	Claimed numbers `json:"claimed"`
	Moved   bool    `json:"moved,omitempty"` // the next had its latest store, not a backup
	// Modified is the time of its marker, if that was unreadable. Beat may then be too low.
	Modified time.Time `json:"modified,omitzero"`
}

// origin says who wrote an object. A damaged object has no writer and no number, so every
// writer inherits it.
type origin struct {
	writer   string
	number   numbers
	modified time.Time
}

func (w writer) lineage() []ancestor {
	last := ancestor{ID: w.ID, Beat: w.Beat, Claimed: w.Claimed}
	if w.readErr != nil {
		last.Modified = w.modified
	}
	return append(slices.Clone(w.Ancestors), last)
}

func indexOf(line []ancestor, id string) int {
	return slices.IndexFunc(line, func(a ancestor) bool { return a.ID == id })
}

// succeeds reports whether w descends from old, and old has been silent since.
func (w writer) succeeds(old writer) bool {
	i := indexOf(w.Ancestors, old.ID)
	if i < 0 {
		return false
	}
	inherited := w.Ancestors[i]
	if inherited.Beat >= old.Beat {
		return true
	}
	// If old's marker was unreadable when w began, only its time shows that it is unchanged.
	return !old.modified.IsZero() && old.modified.Equal(inherited.Modified)
}

// byPrecedence sorts the original before its copy. Where two lineages diverge, the
// original is the one that continued from the later state, or else the older one.
func byPrecedence(a, b writer) int {
	order, lineA, lineB := cmp.Compare(b.TakeOvers, a.TakeOvers), a.lineage(), b.lineage()
	progress := func(x ancestor) int64 {
		if x.Moved {
			return 2*x.Beat + 1
		}
		return 2 * x.Beat
	}
	for i, shared := range slices.Backward(lineA) {
		if j := indexOf(lineB, shared.ID); j >= 0 {
			order = cmp.Or(order, cmp.Compare(progress(lineB[j]), progress(shared)))
			lineA, lineB = lineA[i+1:], lineB[j+1:]
			break
		}
	}
	return cmp.Or(order, slices.CompareFunc(lineA, lineB, func(x, y ancestor) int { return cmp.Compare(x.ID, y.ID) }))
}

func (s folderScan) findWriter(id string) (writer, bool) {
	if i := slices.IndexFunc(s.writers, func(w writer) bool { return w.ID == id }); i >= 0 {
		return s.writers[i], true
	}
	return writer{}, false
}

// headWriters returns the writers without a successor, the original first. More than one means
// that two relays have used the folder.
func (s folderScan) headWriters() []writer {
	all := append(s.otherWriters(), s.self.writer)
	heads := slices.DeleteFunc(slices.Clone(all), func(w writer) bool {
		return w.ID == "" || w.unknownAncestors || slices.ContainsFunc(all, func(next writer) bool { return next.succeeds(w) })
	})
	slices.SortFunc(heads, byPrecedence)
	return heads
}

func (s folderScan) otherWriters() []writer {
	return slices.DeleteFunc(slices.Clone(s.writers), func(w writer) bool { return w.ID == s.self.ID })
}

// isCopy reports whether a recovery would pass over this store for another.
func (s folderScan) isCopy() bool {
	heads := s.headWriters()
	return len(heads) > 0 && heads[0].ID != s.self.ID && !heads[0].succeeds(s.self.writer)
}

// inLineage reports whether w wrote or inherited an object.
func (s folderScan) inLineage(w writer, o origin) bool {
	if i := indexOf(w.Ancestors, o.writer); i >= 0 {
		return o.number.within(w.Ancestors[i].Claimed)
	}
	if o.writer == w.ID {
		return true
	}
	_, known := s.findWriter(o.writer)
	return !known && o.number.within(w.Legacy)
}

// isLegacy reports whether an object names no writer, or one that has no marker and is not in
// this store's lineage.
func (s folderScan) isLegacy(o origin) bool {
	if o.writer == "" {
		return true
	}
	_, known := s.findWriter(o.writer)
	return !known && indexOf(s.self.lineage(), o.writer) < 0
}

// legacyExtent returns the highest numbers and the latest time of the objects of no known writer.
func (s folderScan) legacyExtent() (highest numbers, modified time.Time) {
	for _, o := range s.origins {
		if !s.isLegacy(o) {
			continue
		}
		highest = highest.max(o.number)
		modified = later(modified, o.modified)
	}
	return highest, modified
}

// mayChange reports whether this store may remove or mark the objects of a writer.
func (s folderScan) mayChange(id string) bool {
	if id == s.self.ID {
		return true
	}
	if s.spareOthers {
		return false
	}
	w, known := s.findWriter(id)
	if !known { // for example a relay of 0.7.0, which wrote no marker and may still be in use
		if !s.isAbandoned(s.self.LegacySince) {
			return false
		}
		_, w.modified = s.legacyExtent()
	}
	return s.isAbandoned(w.modified) && !s.isCopy() && !s.self.Conflict.Orphans
}

func (s folderScan) isAbandoned(since time.Time) bool {
	return !since.IsZero() && s.now.Sub(since) > abandonedAfter
}

// continuesWriter reports whether the store in place is still the writer that it has saved:
// it has not moved, and no other store has written under that ID. Until this process has written,
// a successor in the same place also shows that the store is an old snapshot.
func (s folderScan) continuesWriter(saved membership, place string, hasWritten bool) bool {
	if place == "" || saved.Place != place {
		return false
	}
	if own, ok := s.findWriter(saved.ID); ok {
		replaced := !hasWritten && slices.ContainsFunc(s.writers, func(w writer) bool { return w.Place == place && w.succeeds(own) })
		return own.Beat <= saved.Beat && !replaced && !own.unknownAncestors
	}
	return saved.Beat == 1 || s.hasObjects(saved.ID) // not uploaded yet, or damaged
}

func (s folderScan) hasObjects(id string) bool {
	return slices.ContainsFunc(s.origins, func(o origin) bool { return o.writer == id })
}

// parentOf returns the writer that a store descends from: the one that it was, if that
// has not written since; otherwise the latest in that line, or in the original's.
//
// A store that has a place also follows a successor of the writer that it was. It is then
// a snapshot from before that successor began, and must inherit its revocations.
func (s folderScan) parentOf(saved writer, place string) (parent writer, moved bool) {
	heads := s.headWriters()
	if own, ok := s.findWriter(saved.ID); ok && own.Beat <= saved.Beat && !own.unknownAncestors {
		if i := slices.IndexFunc(heads, func(w writer) bool { return w.succeeds(own) }); i >= 0 && place != "" {
			return heads[i], false
		}
		return own, true
	}
	for _, a := range slices.Backward(saved.lineage()) {
		for _, head := range heads {
			if indexOf(head.lineage(), a.ID) >= 0 {
				return head, false
			}
		}
	}
	if len(heads) > 0 {
		parent = heads[0]
	}
	return parent, false
}

// forkWriter returns the new writer that a store becomes. The place is "" for a reader.
func (s folderScan) forkWriter(saved membership, place string) membership {
	parent, moved := s.parentOf(saved.writer, place)
	m := membership{writer: writer{Place: place, Listed: parent.Listed}, Beats: s.otherBeats(), Conflict: Conflict{Orphans: saved.Conflict.Orphans}}
	m.ID = time.Now().UTC().Format(writerTime) + rand.Text()[:8]
	m.TakeOvers, m.Legacy, m.LegacySince, m.Settled = parent.TakeOvers, parent.Legacy, parent.LegacySince, parent.Settled
	m.Dismissed, m.RecordSeen = parent.Dismissed, s.highestNumbers().Record
	if moved && saved.RecordSeen > 0 { // a new place does not excuse what the store missed while it was stopped
		m.RecordSeen = saved.RecordSeen
	}
	if parent.ID != "" {
		parent.Claimed = parent.Claimed.max(s.highestOf(parent.ID)) // its marker may be an old version
		m.Ancestors = parent.lineage()
		m.Ancestors[len(m.Ancestors)-1].Moved = moved
	}
	// A snapshot also follows a successor whose marker is damaged or deleted; see parentOf.
	lostSuccessor := place != "" && slices.ContainsFunc(s.origins, func(o origin) bool {
		if o.writer == "" || o.number.within(parent.Listed) {
			return false
		}
		_, known := s.findWriter(o.writer)
		_, seen := saved.Beats[o.writer] // so it ran beside this store
		return !known && !seen
	})
	m.LegacySeen, _ = s.legacyExtent()
	// What 0.7.0 wrote after the parent's last beat is the parent's own work after a rollback.
	parentRolledBack := !moved && !m.LegacySeen.within(parent.Listed)
	if lostSuccessor || parentRolledBack {
		m.Legacy, m.LegacySince = m.LegacySeen, time.Time{}
	}
	return m
}

func (s folderScan) otherBeats() map[string]int64 {
	beats := map[string]int64{}
	for _, w := range s.otherWriters() {
		beats[w.ID] = cmp.Or(w.Beat, s.self.Beats[w.ID]) // an unreadable marker has none
	}
	return beats
}

// writerTime is the layout of the start of a writer's ID.
const writerTime = "20060102T150405.000Z-"

// began returns when the store became this writer, by its own clock, or zero if that is unknown.
func (w writer) began() time.Time {
	at, err := time.Parse(writerTime, w.ID[:min(len(w.ID), len(writerTime))])
	if err != nil {
		return time.Time{}
	}
	return at
}
