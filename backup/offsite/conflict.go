package offsite

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// How long another relay is reported after its last sign of life. Relays that have noticed
// each other write at least every [PollEvery]; 0.7.0 may write only once a day.
const (
	PollEvery      = 15 * time.Second
	rivalFor       = 6 * PollEvery
	legacyRivalFor = 25 * time.Hour
)

// Conflict describes another relay that uses the folder.
type Conflict struct {
	Host  string    `json:"host,omitempty"` // its machine; "" if it runs 0.7.0
	Until time.Time `json:"until,omitzero"` // it counts as running until then
	// Copy is set if a recovery would restore the other relay instead of this one.
	Copy bool `json:"copy,omitempty"`
	// Orphans is set if a relay that may have replaced this one has revocation records that
	// were not merged. It ran while this one did not, or has no readable marker. Only
	// [Folder.TakeOver] clears it.
	Orphans bool `json:"orphans,omitempty"`
}

// ConflictIn returns what the last [Folder.CheckIn] found, given the Member's state.
func ConflictIn(state []byte) Conflict { return parseMembership(state).Conflict }

// CheckIn records in the Member's state whether another relay has written since the last
// check-in; see [ConflictIn]. Pass resumed if the store may have been stopped since then, or
// served by 0.7.0.
func (f *Folder) CheckIn(ctx context.Context, now time.Time, resumed bool) error {
	_, err := f.announceBeat(ctx, func(s *folderScan) {
		m := &s.self
		report := func(host string, d time.Duration) {
			if until := now.Add(d); until.After(m.Conflict.Until) || m.Conflict.Host != "" {
				m.Conflict.Host, m.Conflict.Until = host, until
			}
		}
		for _, w := range s.headWriters() {
			if w.ID != m.ID && w.Beat != m.Beats[w.ID] {
				report(w.Host, rivalFor)
			}
			if f.missedRestrictions(ctx, *s, w, resumed) {
				m.Conflict.Orphans = true
			}
		}
		m.RecordSeen = m.Listed.Record
		// Old objects have no known writer if a lifecycle rule has expired their marker first.
		foreign, modified := s.withoutOwnLegacy().legacyExtent()
		if !resumed && !foreign.within(m.LegacySeen) && s.now.Sub(modified) < legacyRivalFor {
			report("", legacyRivalFor)
		}
		m.CheckedUntil = m.Conflict.Until
		legacy, _ := s.legacyExtent()
		m.Beats, m.LegacySeen, m.Conflict.Copy = s.otherBeats(), legacy.max(m.LegacySeen), s.isCopy()
	})
	if err == nil {
		f.changed.Store(false)
	}
	return err
}

// Changed reports whether the last listing showed a write that calls for a CheckIn.
func (f *Folder) Changed() bool { return f.changed.Load() }

func (s folderScan) needsCheckIn() bool {
	legacy, _ := s.legacyExtent()
	return s.self.Beat == 0 || !legacy.within(s.self.LegacySeen) ||
		slices.ContainsFunc(s.otherWriters(), func(w writer) bool { return w.readErr == nil && w.Beat != s.self.Beats[w.ID] })
}

// TakeOver makes the Member the relay that a recovery restores, and dismisses the others
// until they write again. It removes and merges nothing.
func (f *Folder) TakeOver(ctx context.Context) error {
	_, err := f.announceBeat(ctx, func(s *folderScan) {
		for _, w := range s.otherWriters() {
			s.self.TakeOvers = max(s.self.TakeOvers, w.TakeOvers+1)
		}
		s.self.Beats, s.self.Conflict = s.otherBeats(), Conflict{}
		s.self.CheckedUntil = time.Time{}
		s.self.LegacySeen, _ = s.legacyExtent()
		s.self.Dismissed, s.self.RecordSeen = s.self.Listed, s.self.Listed.Record
	})
	return err
}

// machine describes where a writer runs, for the operator.
type machine struct {
	Host   string    `json:"host,omitempty"`
	Folder string    `json:"folder,omitempty"` // of an SQLite store, without its parents
	Since  time.Time `json:"since,omitzero"`
}

func (w writer) machine() machine {
	m := machine{Host: w.Host, Since: w.began()}
	if i := strings.IndexByte(w.Place, '"'); i >= 0 {
		if path, err := strconv.Unquote(w.Place[i:]); err == nil {
			m.Folder = filepath.Base(path)
		}
	}
	return m
}

// describeMachines returns a phrase for each of two relays, such as `on "web-1" since …`.
func describeMachines(a, b machine) (string, string) {
	describe := func(m machine) string {
		if m.Host == "" {
			return "on an unknown machine"
		}
		text := fmt.Sprintf("on %q", m.Host)
		if a.Host == b.Host && a.Folder != b.Folder && m.Folder != "" {
			text += fmt.Sprintf(" in the folder %q", m.Folder)
		}
		if !m.Since.IsZero() {
			text += " since " + wire.FormatTime(m.Since)
		}
		return text
	}
	return describe(a), describe(b)
}

// findRival returns the writer that a conflict concerns: the original if this store is a copy, and
// otherwise the relay that wrote last. It returns the zero value if there is none.
func (s folderScan) findRival() (rival writer) {
	heads := s.headWriters()
	if s.isCopy() {
		return heads[0]
	}
	for _, w := range heads {
		if w.ID != s.self.ID && !w.modified.Before(rival.modified) {
			rival = w
		}
	}
	return rival
}

// MachinesIn says where the Member runs, and where the other relay of its [Conflict] does, given
// the Member's state.
func MachinesIn(state []byte) (own, other string) {
	m := parseMembership(state)
	if m.Rival.Host == "" { // 0.8.0 saved only this
		m.Rival.Host = m.Conflict.Host
	}
	return describeMachines(m.machine(), m.Rival)
}
