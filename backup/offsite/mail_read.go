package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// maxReadPasses allows for a relay that replaces a generation while it is being read.
const maxReadPasses = 3

// MailReader reads the waiting mail that a store lacks. It is not safe for concurrent use.
type MailReader struct {
	// Has is what the store has. Read adds each generation that it has read in full.
	Has Segments
	// StoreCreated excludes the mail of earlier stores, unless Has names their generations.
	StoreCreated time.Time
	// TakenAt is when the backup that the store comes from was taken, if there is one.
	TakenAt time.Time
	// Only, if not nil, excludes the generations that it does not name.
	Only       Segments
	Identities []age.Identity
	Now        time.Time // segments that have expired by then are not read
	// Add receives the items of each segment, oldest first. An item may come twice.
	Add func([]store.Item) error
	// Through is set by Read. Unless that has lost some, it has passed on all the waiting messages from before this time.
	Through time.Time

	done     map[string]bool // the segments that Add has taken
	coverage mailCoverage
	vanished bool // a generation was removed during this pass, so its replacement may be unread
}

// Read reads the mail in f that the store has inherited and lacks. lost describes each generation that
// it could not read in full. err is an error of Add or ctx, or of the first listing. Another call
// skips the segments that this one has read.
func (r *MailReader) Read(ctx context.Context, f *Folder) (lost []error, err error) {
	if r.done == nil {
		r.done, r.coverage = map[string]bool{}, newMailCoverage()
	}
	failed := map[string]bool{}
	for pass := range maxReadPasses {
		list, err := f.listGenerations(ctx)
		switch {
		case err != nil && (pass == 0 || ctx.Err() != nil):
			return nil, err
		case err != nil:
			return lost, nil
		}
		r.vanished = false
		if lost, err = r.readPass(ctx, f, list, failed); err != nil || !r.vanished && !slices.ContainsFunc(lost, mayPass) {
			return lost, err
		}
	}
	return lost, nil
}

// mayPass reports whether another pass could read more in spite of err.
func mayPass(err error) bool {
	return !errors.Is(err, backup.ErrEncrypted) && !errors.Is(err, backup.ErrOtherIdentity)
}

// plannedGeneration is a generation that a pass reads.
type plannedGeneration struct {
	generation
	after    int64    // the last segment that is not needed
	replaces Segments // nil if its base is unfinished
	problem  error
	// hasGap means that a full bucket lacks some of its segments. They will never be readable, so
	// the rest counts as the whole generation, which can then be replaced and removed.
	hasGap bool
}

// readPass adds to failed the generations that it could not read. Those replace nothing in the next
// pass, which therefore falls back to any earlier ones.
func (r *MailReader) readPass(ctx context.Context, f *Folder, list []generation, failed map[string]bool) (lost []error, err error) {
	plan, err := r.plan(ctx, f, list, failed)
	if err != nil {
		return []error{err}, ctx.Err()
	}
	for _, g := range slices.Backward(plan) {
		r.coverage.noteGeneration(g)
		problem, err := r.readGeneration(ctx, f, g)
		if err != nil {
			return nil, err
		}
		if problem = cmp.Or(g.problem, problem); problem != nil {
			lost, failed[g.name] = append(lost, problem), true
			continue
		}
		r.Has.Add(Segments{g.name: g.last()})
		r.Has.Add(g.replaces)
		r.coverage.noteReplaced(g.replaces)
	}
	return lost, nil
}

// wants reports whether g is of the right store. It does not check the lineage.
func (r *MailReader) wants(g generation) bool {
	if _, named := r.Only[g.name]; r.Only != nil {
		return named
	}
	n, named := r.Has[g.name]
	return n != AllSegments && (named || g.storeCreated.UnixMilli() >= r.StoreCreated.UnixMilli())
}

// plan returns the generations to read, newest first. It leaves out those that a later one replaces,
// whose removal may have begun.
func (r *MailReader) plan(ctx context.Context, f *Folder, list []generation, failed map[string]bool) (plan []plannedGeneration, err error) {
	list = slices.DeleteFunc(list, func(g generation) bool { return !r.wants(g) })
	if len(list) == 0 {
		return nil, nil
	}
	s, err := f.scanWriters(ctx)
	if err != nil {
		return nil, err
	}
	unneeded := maps.Clone(r.Has)
	for _, listed := range slices.Backward(list) {
		g := plannedGeneration{generation: listed, after: unneeded[listed.name]}
		if g.after == AllSegments || !f.inheritsMail(s, g.writer) {
			continue
		}
		r.Has.Add(Segments{g.name: 0})
		if err := f.listSegments(ctx, &g.generation); err != nil {
			return nil, err
		}
		r.vanished = r.vanished || g.last() == 0
		// If only an end is left, a full bucket may have lost later segments than the store has.
		g.hasGap = g.last() > 1 && !g.HasMail() && !g.expires().Before(r.Now)
		if g.last() > g.after {
			r.inspect(ctx, f, &g)
		} else if !g.hasGap {
			continue
		}
		if g.problem == nil && !failed[g.name] {
			unneeded.Add(g.replaces)
		}
		plan = append(plan, g)
	}
	return plan, nil
}

// inspect finds what g replaces, and whether any of its segments is missing.
func (r *MailReader) inspect(ctx context.Context, f *Folder, g *plannedGeneration) {
	var end segmentHeader
	end, g.problem = f.readEnd(ctx, g.generation, g.after)
	g.replaces, r.Through = end.Replaces, later(r.Through, end.Through)
	expired := g.expires().Before(r.Now)
	if n := g.firstMissing(g.after, g.last()); n > 0 && g.problem == nil {
		g.problem = f.checkGap(ctx, g.generation, n)
		g.hasGap = g.problem == nil && !expired
	}
	if g.hasGap && !g.HasMail() { // an earlier generation may still have some of its mail
		g.replaces = nil
	}
	if expired && errors.Is(g.problem, ErrMailDamaged) { // a lifecycle rule may be removing it
		g.problem = nil
	}
}

// readEnd returns the header of the segment that ends the base of g, if it follows the given one.
func (f *Folder) readEnd(ctx context.Context, g generation, after int64) (segmentHeader, error) {
	i := slices.IndexFunc(g.segments, func(s segment) bool { return s.part == partEnd && s.n > after })
	if i < 0 {
		return segmentHeader{}, nil
	}
	h, _, err := f.openDownload(g, f.downloadSegment(ctx, g, g.segments[i]), nil)
	if err != nil {
		return segmentHeader{}, err
	}
	return h, nil
}

// checkGap returns an error unless a full bucket explains the missing segment: the last one says so, or only an end is left.
func (f *Folder) checkGap(ctx context.Context, g generation, missing int64) error {
	h, _, err := f.openDownload(g, f.downloadSegment(ctx, g, g.segments[len(g.segments)-1]), nil)
	switch {
	case errors.Is(err, ErrUnavailable):
		return err
	case err == nil && !g.HasMail():
	case err != nil, h.Gap == 0, h.Gap > missing:
		return f.missingError(g, missing)
	}
	return nil
}

// openDownload returns the contents of s, or the error of its download.
func (f *Folder) openDownload(g generation, s segmentDownload, ids []age.Identity) (segmentHeader, []store.Item, error) {
	if s.err != nil {
		return segmentHeader{}, nil, s.err
	}
	h, items, err := f.openSegment(g.name+"/"+s.listed.name, s.body, ids)
	if err != nil {
		return h, nil, fmt.Errorf("%s: %w", f.mailAt().join(g.name).join(s.listed.name), err)
	}
	return h, items, nil
}

// readGeneration passes the segments of g to Add. problem is the first reason for which one was skipped.
func (r *MailReader) readGeneration(ctx context.Context, f *Folder, g plannedGeneration) (problem, err error) {
	key := func(s segment) string { return g.name + "/" + s.listed.name }
	rest := slices.DeleteFunc(slices.Clone(g.segments), func(s segment) bool {
		return s.n <= g.after || s.part == partEnd || s.expires.Before(r.Now) || r.done[key(s)]
	})
	slices.SortStableFunc(rest, func(a, b segment) int { return cmp.Compare(a.part, b.part) })
	failures := 0
	for s := range f.downloadSegments(ctx, g.generation, rest) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		h, items, err := f.openDownload(g.generation, s, r.Identities)
		if err != nil {
			problem = cmp.Or(problem, err)
			// Anything but damage may recur for thousands of segments: an outage, or the wrong identity.
			if !errors.Is(err, ErrMailDamaged) {
				failures++
			}
			if failures == maxParallelReads {
				break
			}
			continue
		}
		if err := r.Add(items); err != nil {
			return nil, err
		}
		r.coverage.noteSegment(g.generation, s.segment, h, items)
		r.done[key(s.segment)], failures = true, 0
		r.Through = later(r.Through, h.Through)
	}
	return problem, nil
}
