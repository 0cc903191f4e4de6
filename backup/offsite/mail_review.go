package offsite

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// formerKeySilence is how long nothing must have been written to a former key's folder before its mail
// is removed. A store with a new key may be a copy, and a running relay checks in every hour.
const formerKeySilence = 2 * time.Hour

// MailState is what a running store knows about the waiting mail in its bucket.
type MailState struct {
	Has Segments
	// Uploaded has the store's current generation, if any, and its last segment that was uploaded.
	Uploaded Segments
	// Replaced is the part of Has that is no longer needed, usually because the current generation's base is complete.
	Replaced     Segments
	StoreCreated time.Time
	FormerKeys   []string // fingerprints
	Now          time.Time
	// ClockSuspected keeps mail that seems to have expired.
	ClockSuspected bool
}

// MailReview is the result of [Folder.ReviewMail].
type MailReview struct {
	Listed []string // all generations
	// Obsolete has the generations to remove: those that were replaced, and those whose mail has expired.
	Obsolete []string
	// Lacked has the generations of the store's lineage with unexpired mail that the store may lack.
	Lacked []LackedMail
	// Incomplete is set if the bucket lacks a segment of the current generation, which then replaces nothing.
	Incomplete error
	// Soon is set if a replaced generation stays only until its writer has had time to respond.
	Soon bool

	obsoleteAt []Location
}

// LackedMail is a generation with mail that a store may lack.
type LackedMail struct {
	Generation string
	Expires    time.Time // zero if some of it never does
	// EarlierStore or FormerKey is set if a running relay must not merge it.
	EarlierStore, FormerKey bool
}

// ReviewMail compares the waiting mail in the bucket with a store's. It changes nothing.
func (f *Folder) ReviewMail(ctx context.Context, state MailState) (r MailReview, err error) {
	for name, n := range state.Uploaded {
		g := generation{name: name}
		if n == 0 {
			continue
		}
		if err := f.listSegments(ctx, &g); err != nil {
			return r, err
		}
		if missing := g.firstMissing(0, n); missing > 0 {
			r.Incomplete, state.Replaced = f.missingError(g, missing), nil
		}
	}
	if err := r.addFolder(ctx, f, state); err != nil {
		return r, err
	}
	for _, former := range f.FormerFolders(state.FormerKeys) {
		if err := r.addFolder(ctx, former, state); err != nil && !errors.Is(err, ErrRejected) { // the credentials may cover one folder
			return r, err
		}
	}
	return r, nil
}

// addFolder reviews the generations in f, which is the store's own folder or, without a Member, a former key's.
func (r *MailReview) addFolder(ctx context.Context, f *Folder, state MailState) error {
	list, err := f.listGenerations(ctx)
	if err != nil {
		return err
	}
	scan := sync.OnceValues(func() (folderScan, error) { return f.scanWriters(ctx) })
	for _, g := range list {
		r.Listed = append(r.Listed, g.name)
		if _, current := state.Uploaded[g.name]; current {
			continue
		}
		obsolete := state.Has[g.name] == AllSegments
		if !obsolete {
			s, scanErr := scan()
			if err := cmp.Or(scanErr, f.completeListing(ctx, &g)); err != nil {
				return err
			}
			obsolete = r.reviewGeneration(f, s, g, state)
		}
		if obsolete {
			r.Obsolete, r.obsoleteAt = append(r.Obsolete, g.name), append(r.obsoleteAt, f.mailAt().join(g.name))
		}
	}
	return nil
}

// reviewGeneration reports whether g is obsolete, and otherwise notes in r what keeps it.
func (r *MailReview) reviewGeneration(f *Folder, s folderScan, g generation, state MailState) (obsolete bool) {
	expired := g.expires().Before(state.Now) && !state.ClockSuspected
	if expired && state.Now.Sub(g.modified()) > 2*GenerationLife { // no relay adds to it any more
		return true
	}
	formerKey := f.member == nil
	if !f.inheritsMail(s, g.writer) || formerKey && state.Now.Sub(s.now) < formerKeySilence {
		return false
	}
	has, named := state.Has[g.name]
	replaced, isReplaced := state.Replaced[g.name]
	switch {
	case g.last() > has && !expired:
		lacked := LackedMail{Generation: g.name, Expires: g.expires(), FormerKey: formerKey,
			EarlierStore: !named && g.storeCreated.UnixMilli() < state.StoreCreated.UnixMilli()}
		if !lacked.Expires.Before(neverExpires) {
			lacked.Expires = time.Time{}
		}
		r.Lacked = append(r.Lacked, lacked)
		return false
	case !isReplaced || g.last() > replaced:
		return false
	case formerKey || s.hasStopped(g.writer, state.Now):
		return true
	}
	r.Soon = true
	return false
}

// hasStopped reports whether an ancestor can no longer be running: it was in this store's place, or it
// has had time to notice its successor and respond. Until then, this store may be a copy.
func (s folderScan) hasStopped(id string, now time.Time) bool {
	if w, _ := s.findWriter(id); id == s.self.ID || w.Place == s.self.Place {
		return true
	}
	successor := s.self.writer
	if i := indexOf(s.self.Ancestors, id); i >= 0 && i+1 < len(s.self.Ancestors) {
		successor = writer{ID: s.self.Ancestors[i+1].ID}
	}
	return now.Sub(successor.began()).Abs() > rivalFor
}

// RemoveMail removes the obsolete generations of a review, which the store must first have recorded with
// [AllSegments]. In an append-only bucket it removes nothing. oldVersions says why a versioned bucket
// still has their contents; the rights to remove those are optional.
func (f *Folder) RemoveMail(ctx context.Context, r MailReview) (oldVersions, err error) {
	if f.client.appendOnly {
		return nil, nil
	}
	for _, dir := range r.obsoleteAt {
		removeErr := f.removeGeneration(ctx, dir)
		if err = cmp.Or(err, removeErr); removeErr == nil && f.client.versioned.Load() {
			oldVersions = cmp.Or(oldVersions, f.removeOldVersions(ctx, dir))
		} else if removeErr != nil && !errors.Is(removeErr, ErrRejected) { // a refusal may concern one generation
			break
		}
	}
	return oldVersions, err
}

func (f *Folder) removeGeneration(ctx context.Context, dir Location) error {
	objects, err := f.listMailFolder(ctx, dir)
	if err != nil {
		return err
	}
	var g generation
	for _, o := range objects {
		g.addSegment(o)
	}
	return f.removeSegments(ctx, dir, g.segments)
}

func (f *Folder) removeSegments(ctx context.Context, dir Location, list []segment) error {
	return eachInParallel(ctx, list, func(ctx context.Context, s segment) error { return f.client.removeObject(ctx, dir.join(s.listed.name)) })
}

func (f *Folder) removeOldVersions(ctx context.Context, dir Location) error {
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	keys, err := f.client.listVersions(listing, dir.join(""))
	var deleted []history
	for name, h := range keys {
		if h.deleted && segmentName().MatchString(name) {
			deleted = append(deleted, h)
		}
	}
	return cmp.Or(err, eachInParallel(ctx, deleted, func(ctx context.Context, h history) error { return f.client.removeHistory(ctx, h) }))
}

// eachInParallel makes a request for each element of list, and stops at the first error.
func eachInParallel[T any](ctx context.Context, list []T, request func(context.Context, T) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(maxParallelReads)
	for _, v := range list {
		if running.Err() != nil {
			break
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(running, listTimeout)
			defer cancel()
			return request(ctx, v)
		})
	}
	return cmp.Or(g.Wait(), ctx.Err())
}
