package offsite

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file decides whether a recovery has the mail of a generation whose base is unfinished.
//
// The first segment names the newest message of each queue in the base. A queue is uploaded in order,
// so a backup or an earlier generation that has this message also has the rest of that queue.

// maxBaseMarks bounds the size of a segment's header.
const maxBaseMarks = 1000

// messageMark identifies a message in a segment's header, which is not encrypted. It is a stored format.
type messageMark struct {
	Hash       uint64    `json:"hash,string"` // see shortHash
	AcceptedAt time.Time `json:"accepted_at"`
	ExpiresAt  time.Time `json:"expires_at,omitzero"`
}

func shortHash(it store.Item) uint64 { return binary.BigEndian.Uint64(it.Hash[:]) }

// newestMessages has the newest message of each queue.
type newestMessages map[wire.PublicKey]store.Item

// add ignores receipts, whose upload is delayed.
func (n newestMessages) add(it store.Item) {
	last := n[it.Target]
	isOlder := cmp.Or(it.AcceptedAt.Compare(last.AcceptedAt), cmp.Compare(it.Seq, last.Seq)) < 0
	if it.Kind == store.KindEnvelope && !isOlder {
		n[it.Target] = it
	}
}

// marks returns the newest of the messages.
func (n newestMessages) marks() (marks []messageMark) {
	for _, it := range n {
		marks = append(marks, messageMark{shortHash(it), it.AcceptedAt, it.ExpiresAt})
	}
	slices.SortFunc(marks, func(a, b messageMark) int { return b.AcceptedAt.Compare(a.AcceptedAt) })
	return marks[:min(len(marks), maxBaseMarks)]
}

// ExpectInBase notes an item that the base is to have, and which needs no Wire. Call it for every
// such item before the first segment is added.
func (w *MailWriter) ExpectInBase(it store.Item) {
	if w.expected == nil {
		w.expected = newestMessages{}
	}
	w.expected.add(it)
}

// mailCoverage compares the generations that have no end segment with the mail that was read before them.
type mailCoverage struct {
	// firstRead has the number of the earliest generation with each message, by shortHash.
	firstRead map[uint64]int64
	unended   map[string]*unendedGeneration // by name
	gaps      map[string]*mailGap           // by the generation's name
}

// mailGap is the part of a generation that a full bucket lacks.
type mailGap struct {
	last  int64     // the generation's last segment
	after time.Time // the generation has the messages from before this time
}

// unendedGeneration has no end segment. It is complete only if its base was empty.
type unendedGeneration struct {
	generation
	marks     []messageMark // of messages that its base is to have
	described bool          // its first segment has named them
}

func newMailCoverage() mailCoverage {
	return mailCoverage{firstRead: map[uint64]int64{}, unended: map[string]*unendedGeneration{}, gaps: map[string]*mailGap{}}
}

// noteGeneration precedes the segments of g. A store that has any of them has had the whole base.
func (c *mailCoverage) noteGeneration(g plannedGeneration) {
	if g.hasGap && c.gaps[g.name] == nil {
		c.gaps[g.name] = &mailGap{last: g.last()}
	}
	switch {
	case g.hasPart(partEnd):
		delete(c.unended, g.name)
	case g.after == 0 && c.unended[g.name] == nil:
		c.unended[g.name] = &unendedGeneration{generation: g.generation}
	}
}

func (g generation) hasPart(part string) bool {
	return slices.ContainsFunc(g.segments, func(s segment) bool { return s.part == part })
}

func (c *mailCoverage) noteSegment(g generation, s segment, h segmentHeader, items []store.Item) {
	newest := newestMessages{}
	for _, it := range items {
		newest.add(it)
		if number, read := c.firstRead[shortHash(it)]; !read || g.number < number {
			c.firstRead[shortHash(it)] = g.number
		}
	}
	if gap := c.gaps[g.name]; gap != nil {
		gap.after = later(gap.after, h.Through)
	}
	u := c.unended[g.name]
	switch {
	case u == nil, u.described:
	case len(h.Base) > 0:
		u.marks, u.described = h.Base, true
	case s.part == partBase:
		u.marks = append(u.marks, newest.marks()...)
	}
}

// noteReplaced follows the segments of a complete generation.
func (c *mailCoverage) noteReplaced(replaced Segments) {
	maps.DeleteFunc(c.unended, func(name string, u *unendedGeneration) bool { return u.last() <= replaced[name] })
	maps.DeleteFunc(c.gaps, func(name string, gap *mailGap) bool { return gap.last <= replaced[name] })
}

// lastUncovered returns when the last message that u may lack was accepted, or the zero time.
func (r *MailReader) lastUncovered(u *unendedGeneration) (last time.Time) {
	for _, m := range u.marks {
		number, read := r.coverage.firstRead[m.Hash]
		covered := read && number < u.number
		expired := !m.ExpiresAt.IsZero() && m.ExpiresAt.Before(r.Now)
		if !covered && !expired && m.AcceptedAt.After(r.TakenAt) {
			last = later(last, m.AcceptedAt)
		}
	}
	// Without a description, the rest of a base may have any message from before its generation began.
	began := time.UnixMilli(u.number)
	if u.described || !u.hasPart(partBase) || !began.After(r.TakenAt) {
		return last
	}
	if last.IsZero() && r.hasEarlier(u.generation) {
		return last
	}
	return later(last, began)
}

// hasEarlier reports whether the store has mail of a generation that began before g, and was not being removed.
func (r *MailReader) hasEarlier(g generation) bool {
	for name, n := range r.Has {
		if name < g.name && n > 0 && n != AllSegments {
			return true
		}
	}
	return false
}

// Gap returns what the store may lack because the bucket was full, or nil.
func (r *MailReader) Gap() error {
	gaps := slices.Collect(maps.Values(r.coverage.gaps))
	if len(gaps) == 0 {
		return nil
	}
	first := slices.MinFunc(gaps, func(a, b *mailGap) int { return a.after.Compare(b.after) })
	period := ""
	if after := later(first.after, r.TakenAt); !after.IsZero() {
		period = " that the relay accepted after " + wire.FormatTime(after)
	}
	return fmt.Errorf("the bucket was probably too full for all the waiting mail, so messages%s may be missing", period)
}

// Unfinished returns what a recovery may lack because the relay did not finish a copy of its waiting
// mail, or nil. Call it after reading all folders, because a later key's mail replaces a former key's.
func (r *MailReader) Unfinished() error {
	var last time.Time
	for _, u := range r.coverage.unended {
		last = later(last, r.lastUncovered(u))
	}
	switch gap := r.Gap(); {
	case last.IsZero():
		return gap
	case gap != nil: // the gap has no end, and the unfinished base no start
		last = r.Now
	}
	period := "up to " + wire.FormatTime(last)
	if !r.TakenAt.IsZero() {
		period = fmt.Sprintf("between %s and %s", wire.FormatTime(r.TakenAt), wire.FormatTime(last))
	}
	return fmt.Errorf("the bucket's copy of the waiting mail is unfinished, so messages that the relay accepted %s may be missing", period)
}
