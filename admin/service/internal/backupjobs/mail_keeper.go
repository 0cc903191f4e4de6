package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// mailKeeper looks after the generations of waiting mail that the mailUploader is not writing. It removes those
// that were replaced or have expired, and merges those that the store lacks. It has its own goroutine,
// so that neither delays an upload. It makes no request while there is no such generation.
//
// Other goroutines use only listing, published, wake and warnOfOldVersions.
type mailKeeper struct {
	bucket *bucket
	// listing is held while the bucket is compared with the store, so that no generation begins meanwhile.
	listing   sync.Mutex
	published atomic.Pointer[reviewResult]
	wake      chan struct{}

	result      reviewResult
	merger      mailMerger
	lag         listingLag
	renewedAt   time.Time // see noteIncomplete
	oldVersions sync.Once // logs a warning about them
}

// reviewResult is what the mailKeeper has found so far.
type reviewResult struct {
	hasListed, hasRemoved bool // in any review
	settled               bool // a review has ended
	listErr, removeErr    error
	incomplete            error  // see offsite.MailReview; it has lasted for maxListingLag
	alone                 string // the current generation, if the bucket has no other
	kept                  []keptMail
}

func (k *mailKeeper) publish() { k.published.Store(new(k.result)) }

// lastReview may be called by any goroutine.
func (k *mailKeeper) lastReview() reviewResult {
	return *cmp.Or(k.published.Load(), &reviewResult{})
}

func (k *mailKeeper) requestReview() { notify(k.wake) }

// run reviews the bucket when it is asked to, and while there is something to wait for, until ctx ends.
func (k *mailKeeper) run(ctx context.Context) {
	b := k.bucket
	k.result, k.merger = reviewResult{}, mailMerger{bucket: b}
	if b.Leader != nil { // the next leader may fix what this one has found
		defer k.published.Store(nil)
	}
	var due <-chan time.Time
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		case <-due:
		}
		if !b.hasSynced() { // before a check-in, the store may pass for the writer that it was copied from
			continue
		}
		again, err := k.review(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			failures = 0
		} else if again, failures = backoff.Double(time.Second, time.Minute, failures), failures+1; failures == 1 {
			b.Log.Warn("cannot look after the waiting mail in the bucket; retrying", "err", err)
		}
		if due = nil; again > 0 {
			due = time.After(again)
		}
		k.result.settled = true
		k.publish()
		b.Changed()
	}
}

// review returns when to review again, or 0 if that is not needed.
func (k *mailKeeper) review(ctx context.Context) (again time.Duration, err error) {
	b := k.bucket
	found, state, err := k.compare(ctx)
	if err != nil {
		k.result.listErr = fmt.Errorf("the relay cannot check the mail there, or merge any that its store lacks: %w", err)
		return 0, err
	}
	others := len(slices.DeleteFunc(slices.Clone(found.Listed), func(name string) bool {
		_, current := state.Uploaded[name]
		return current || slices.Contains(found.Obsolete, name)
	}))
	removeErr := k.removeObsolete(ctx, found)
	if others == 0 && removeErr == nil && !k.lag.isWaiting() && state.Replaced != nil && !b.Bucket.Client().AppendOnly() {
		for name := range state.Uploaded {
			k.result.alone = name
		}
	}
	k.publish()

	merged, mergeErr := k.merger.mergeLacked(ctx, found.Lacked, state)
	k.result.kept = merged.kept
	switch {
	case merged.progressed: // the mail is now in the store, and a new generation can replace its old one
		b.uploader.renew.Store(true)
		k.requestReview()
	case k.lag.isWaiting() && k.result.incomplete == nil:
		again = mailEvery
	case found.Soon:
		again = offsite.PollEvery
	case merged.mayRetry, found.Incomplete != nil:
		again = time.Minute
	case others > 0:
		again = offsiteAudit
	}
	return again, cmp.Or(removeErr, mergeErr)
}

// removeObsolete removes the generations that compare has found obsolete. The caller publishes the result.
func (k *mailKeeper) removeObsolete(ctx context.Context, found offsite.MailReview) error {
	oldVersions, err := k.bucket.Bucket.RemoveMail(ctx, found)
	k.warnOfOldVersions(oldVersions)
	k.result.hasRemoved, k.result.removeErr, k.result.alone = true, err, ""
	return err
}

// warnOfOldVersions logs the first failure to remove old versions, if err is one.
func (k *mailKeeper) warnOfOldVersions(err error) {
	if err == nil {
		return
	}
	k.oldVersions.Do(func() {
		k.bucket.Log.Warn("old versions of delivered or purged mail remain in the bucket until a lifecycle rule expires them", "err", err)
	})
}

// compare lists the bucket, and records in the store which generations have gone or are about to.
func (k *mailKeeper) compare(ctx context.Context) (found offsite.MailReview, state offsite.MailState, err error) {
	b := k.bucket
	k.listing.Lock()
	defer k.listing.Unlock()
	if state, err = store.View(ctx, b.Store, k.readState); err != nil {
		return found, state, err
	}
	if !b.copiesMail() && len(state.Has) == 0 { // the store has never used that part of the bucket
		k.result.listErr = nil
		return found, state, nil
	}
	k.lag.pinUploads(&state)
	if found, err = b.Bucket.ReviewMail(ctx, state); err != nil {
		return found, state, err
	}
	k.noteIncomplete(k.lag.checkUploads(found.Incomplete, state, b.uploader.lastProgress().uploadedAt))
	gone := k.lag.findGone(found.Listed, state)
	edit := func(has offsite.Segments) {
		maps.DeleteFunc(has, func(name string, _ int64) bool { return slices.Contains(gone, name) })
		for _, name := range found.Obsolete { // it is forgotten only by the next review, in case an upload arrives late
			has[name] = offsite.AllSegments
		}
	}
	before := maps.Clone(state.Has)
	if edit(state.Has); !maps.Equal(before, state.Has) {
		err = b.editSegments(ctx, edit)
	}
	k.result.hasListed, k.result.listErr = true, nil
	k.publish()
	return found, state, err
}

// recordReplaced follows run. If a stop has preceded the review of a new generation, it marks the replaced
// ones for the next start to remove. That start would otherwise add another, even if deletes are refused.
func (k *mailKeeper) recordReplaced(ctx context.Context) error {
	has, err := store.View(ctx, k.bucket.Store, readSegments)
	for name := range k.bucket.uploader.lastProgress().replaced {
		if n, known := has[name]; known && n != offsite.AllSegments {
			_, _, err = k.compare(ctx)
			break
		}
	}
	return err
}

// noteIncomplete has the mail uploaded again if the bucket has lost some, but not endlessly.
func (k *mailKeeper) noteIncomplete(err error) {
	isFirst := k.result.incomplete == nil
	if k.result.incomplete = err; err == nil || !isFirst && time.Since(k.renewedAt) < minGenerationLife {
		return
	}
	k.bucket.Log.Warn("the bucket has lost waiting mail; uploading it again", "err", err)
	k.renewedAt = time.Now()
	k.bucket.uploader.renew.Store(true)
}

func (k *mailKeeper) readState(r store.Reader) (s offsite.MailState, err error) {
	b := k.bucket
	progress := b.uploader.lastProgress()
	in, infoErr := r.Info()
	suspected, clockErr := store.ClockSuspected(r)
	s = offsite.MailState{Uploaded: progress.uploaded, Replaced: progress.replaced, StoreCreated: in.CreatedAt,
		FormerKeys: b.listFormerKeys(), Now: b.now(), ClockSuspected: suspected}
	s.Has, err = readSegments(r)
	if !b.copiesMail() { // the operator wants no mail in the bucket
		s.Replaced = maps.Clone(s.Has)
	}
	return s, errors.Join(infoErr, clockErr, err)
}
