package offsite

import (
	"context"
	"errors"
	"slices"
	"time"
)

// This file removes waiting mail from a bucket that refuses uploads. The store cannot check in there,
// so it may be a copy or a snapshot of a relay that needs that mail.

// OwnGeneration is a generation that the store may remove without an upload: its own writer
// uploaded it, and the store has had all of it.
type OwnGeneration struct {
	Name string
	// Replaced is set if the store has given it up, or a complete generation has its waiting mail.
	Replaced bool
	// Contested is set if a recovery might restore another relay, which may need its waiting mail.
	Contested bool

	generation
}

// MayHave reports whether g may have an item that expires at the given time, which is zero for never.
func (g OwnGeneration) MayHave(expires time.Time) bool {
	if expires.IsZero() {
		expires = neverExpires
	}
	return expires.UnixMilli() <= g.expires().UnixMilli()
}

// ListOwnMail returns the store's own generations, oldest first. It returns none unless the markers show
// that the store is still their writer, and none of an append-only bucket.
func (f *Folder) ListOwnMail(ctx context.Context, has Segments) (own []OwnGeneration, err error) {
	if f.client.appendOnly {
		return nil, nil
	}
	list, err := f.listGenerations(ctx)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	s, err := f.scanWriters(ctx)
	if err != nil {
		return nil, err
	}
	marker, listed := s.findWriter(s.self.ID)
	if !listed || marker.readErr != nil {
		return nil, nil
	}
	contested := s.isCopy() || slices.ContainsFunc(s.otherWriters(), func(w writer) bool { return w.succeeds(marker) })
	replaced := Segments{}
	for _, g := range slices.Backward(list) {
		if g.writer != s.self.ID || g.last() > has[g.name] {
			continue
		}
		isReplaced := has[g.name] == AllSegments || g.last() <= replaced[g.name]
		own = append(own, OwnGeneration{Name: g.name, Replaced: isReplaced, Contested: contested, generation: g})
		if isOldest := g.name == list[0].name; isOldest || g.firstMissing(0, g.last()) > 0 {
			continue
		}
		end, err := f.readEnd(ctx, g, 0)
		if err != nil && !errors.Is(err, ErrMailDamaged) {
			return nil, err
		}
		replaced.Add(end.Replaces)
	}
	slices.Reverse(own)
	return own, nil
}

// RemoveUnneeded removes a generation whose mail no recovery needs. It begins with the last segment, so that
// what remains has no gap, which a recovery would report as a loss. It stops at the deadline, because that is slow.
// oldVersions is as for [Folder.RemoveMail].
func (f *Folder) RemoveUnneeded(ctx context.Context, g OwnGeneration, deadline time.Time) (done bool, oldVersions, err error) {
	dir, rest := f.mailAt().join(g.name), g.segments
	for len(rest) > 0 && time.Now().Before(deadline) {
		last := len(rest) - 1
		if err := f.removeSegments(ctx, dir, rest[last:]); err != nil {
			return false, nil, err
		}
		rest = rest[:last]
	}
	return len(rest) == 0, f.removeOldVersions(ctx, dir), nil
}

// CheckEviction returns an error if the bucket would keep the old versions of g, so that its loss frees no space.
func (f *Folder) CheckEviction(ctx context.Context, g OwnGeneration) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if !f.client.versioned.Load() { // no upload may have succeeded, but such a bucket has old versions of the marker
		marker, err := f.client.listVersions(ctx, f.at.join(writerPrefix+g.writer))
		if err != nil || len(marker[""].old) == 0 {
			return err
		}
	}
	unused := f.mailAt().join(g.name).join(segment{part: partEnd}.objectName()) // no segment has the number 0
	return f.client.removeVersion(ctx, unused, "null")
}

// Evict removes a generation whose mail still waits. It leaves an end segment with the number n, which the
// store must have recorded, so that a recovery finds a gap and reports the loss. If the bucket refuses
// even that, the generation's own end segment stays instead.
func (f *Folder) Evict(ctx context.Context, g OwnGeneration, n int64) error {
	dir := f.mailAt().join(g.name)
	remove := func(list ...segment) error {
		if err := f.removeSegments(ctx, dir, list); err != nil {
			return err
		}
		return f.removeOldVersions(ctx, dir)
	}
	kept := g.segments[len(g.segments)-1] // until the new end is uploaded, it shows the gap
	if i := slices.IndexFunc(g.segments, segment.endsMail); i >= 0 {
		kept = g.segments[i]
	}
	if err := remove(slices.DeleteFunc(slices.Clone(g.segments), func(s segment) bool { return s.n == kept.n })...); err != nil {
		return err
	}
	end := segment{n: n, part: partEnd, expires: g.expires()}
	refused := f.putGapMarker(ctx, g.name, end, 1)
	if refused != nil && kept.endsMail() {
		return nil
	}
	if err := remove(kept); err != nil || refused == nil {
		return err
	}
	return f.putGapMarker(ctx, g.name, end, 1)
}

// endsMail reports whether s is an end segment that follows others, so that their removal would leave a gap.
func (s segment) endsMail() bool { return s.part == partEnd && s.n > 1 }
