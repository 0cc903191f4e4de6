package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

const (
	mailEvery  = 5 * time.Second
	mailMinAge = time.Second
)

// errMailNotReady means that there is mail to upload, and that no generation can begin yet.
var errMailNotReady = errors.New("the relay has not compared its store with the bucket yet")

// mailUploader copies waiting mail to the bucket. It has its own goroutine, so that it never delays a revocation.
//
// The copy is a generation of segments. Its base has the mail up to the cursor at its start, and its
// other segments have what the cursor has passed since. Each round uploads the new mail and then at least one
// segment of the base, so that neither stalls the other.
// Once the base is complete, the mailKeeper removes the earlier generations.
//
// Other goroutines use only published, renew and wake.
type mailUploader struct {
	bucket    *bucket
	published atomic.Pointer[uploadProgress]
	renew     atomic.Bool // asks for a new generation
	wake      chan struct{}

	reclaimer  mailReclaimer
	cursor     mailCursor      // nil until the first read
	generation *mailGeneration // nil until the first one can begin
	// covered is set if the bucket has all the mail up to the cursor, apart from a pending segment.
	covered  bool
	progress uploadProgress
	failures int // in a row
}

// uploadProgress is what the mailUploader has done so far.
type uploadProgress struct {
	uploaded, replaced offsite.Segments // see offsite.MailState
	uploadedAt         time.Time        // of the last segment
	through            time.Time        // see MailStatus
	behind             bool             // some mail should be in the bucket by now, and is not
	uploading          bool             // a round has begun an upload, and has not ended
	evicted            bool             // waiting mail has made way for a revocation, and is not back yet
	err                error
}

func (u *mailUploader) publish() { u.published.Store(new(u.progress)) }

// lastProgress may be called by any goroutine.
func (u *mailUploader) lastProgress() uploadProgress {
	return *cmp.Or(u.published.Load(), &uploadProgress{})
}

// run uploads until ctx ends.
func (u *mailUploader) run(ctx context.Context) {
	for ctx.Err() == nil {
		next := time.Now().Add(mailEvery)
		u.runRound(ctx, next)
		if u.bucket.copiesMail() && u.generation == nil && u.failures == 0 { // a review is about to finish
			next = time.Now().Add(time.Second)
		}
		select {
		case <-ctx.Done():
		case <-u.wake:
		case <-time.After(time.Until(next)):
		}
	}
}

// requestRound ends the pause between two rounds. It may be called by any goroutine.
func (u *mailUploader) requestRound() { notify(u.wake) }

// runRound uploads what is due, and frees space if the bucket refuses uploads.
func (u *mailUploader) runRound(ctx context.Context, deadline time.Time) {
	var err error
	if u.bucket.copiesMail() {
		err = u.uploadDue(ctx, deadline)
	}
	if ctx.Err() == nil {
		u.noteResult(err)
		u.reclaimer.freeSpace(ctx, err)
	}
}

// uploadDue uploads the new mail, and continues the base at least once and then until the deadline.
func (u *mailUploader) uploadDue(ctx context.Context, deadline time.Time) error {
	err := u.uploadNewMail(ctx, mailMinAge)
	for err == nil && u.hasBaseLeft() {
		if err = u.continueBase(ctx); !time.Now().Before(deadline) {
			break
		}
	}
	return err
}

func (u *mailUploader) hasBaseLeft() bool { return u.generation != nil && !u.generation.complete }

// noteResult publishes the result of a round.
func (u *mailUploader) noteResult(err error) {
	b, failedBefore := u.bucket, u.failures > 0
	if errors.Is(err, errMailNotReady) {
		err = nil
	}
	u.progress.err, u.progress.uploading, u.failures = err, false, u.failures+1
	if err == nil {
		u.failures = 0
	}
	u.publish()
	switch {
	case err != nil && !failedBefore:
		b.Log.Warn("cannot copy waiting mail to the bucket; retrying", "err", err)
		b.requestAudit() // if the whole bucket fails, that is what alerts
		b.Changed()
	case err == nil && failedBefore:
		b.Log.Info("waiting mail is being copied to the bucket again")
		b.Changed()
	}
}

// noteEvicted publishes that the bucket no longer has all the older mail.
func (u *mailUploader) noteEvicted() {
	u.progress.evicted, u.progress.through = true, time.Time{}
	u.publish()
	u.bucket.Changed()
}

// flush uploads what is left after run has ended.
func (u *mailUploader) flush(ctx context.Context) error {
	err := u.uploadNewMail(ctx, 0)
	for err == nil && u.hasBaseLeft() && !u.covered {
		err = u.continueBase(ctx)
	}
	return err
}

// uploadNewMail uploads the mail after the cursor that has waited for minAge.
func (u *mailUploader) uploadNewMail(ctx context.Context, minAge time.Duration) error {
	b, now := u.bucket, u.bucket.now()
	found, err := store.View(ctx, b.Store, readMailFacts)
	if err != nil {
		return err
	}
	if u.cursor == nil {
		u.cursor = found.heads
	}
	ranges := u.cursor.rangesTo(found.heads)
	if err := u.retryPending(ctx, found, len(ranges) > 0); err != nil {
		return err
	}
	if err := u.chooseGeneration(ctx, found, len(ranges) > 0); err != nil {
		if u.progress.behind = len(found.heads) > 0; u.progress.behind {
			return err
		}
		return nil
	}
	if err := u.uploadRanges(ctx, ranges, minAge); err != nil {
		return err
	}
	u.generation.caughtUp = now.Add(-minAge)
	u.noteCaughtUp()
	return u.ensureEnd(ctx)
}

// ensureEnd follows a complete generation's first mail with an end segment, even if its base needed none. If the mail
// must later leave a bucket that accepts nothing, that small segment remains to show the loss.
func (u *mailUploader) ensureEnd(ctx context.Context) error {
	g := u.generation
	if !g.complete || g.bytes == 0 || g.endsMail {
		return nil
	}
	if err := g.addEnd(); err != nil {
		return err
	}
	return u.send(ctx)
}

// retryPending uploads the segment that an earlier round could not. If the bucket refuses it and most
// of its generation has gone, a new generation takes over, because that needs less space.
func (u *mailUploader) retryPending(ctx context.Context, found mailFacts, hasNewMail bool) error {
	err := u.send(ctx)
	if !offsite.MayBeFull(err) {
		return err
	}
	if u.generation.isMostlyGone(found) && !u.bucket.Bucket.Client().AppendOnly() {
		u.abandonGeneration()
		return err
	}
	if hasNewMail || u.generation.lacksNewMail {
		return u.markGap(ctx, err)
	}
	return err
}

// markGap lets a recovery see that new mail is missing, if refusal says that the bucket is full. It returns refusal.
func (u *mailUploader) markGap(ctx context.Context, refusal error) error {
	if !errors.Is(refusal, offsite.ErrFull) || u.reclaimer.checkRecordFirst() != nil {
		return refusal
	}
	err := u.recordSegment(ctx, u.generation.ReserveGap())
	if err == nil {
		err = u.generation.MarkGap(ctx)
	}
	if err != nil && !errors.Is(err, offsite.ErrFull) {
		return fmt.Errorf("%w; %w", refusal, err)
	}
	return refusal
}

// noteCaughtUp records that no new mail is due.
func (u *mailUploader) noteCaughtUp() {
	if u.generation.complete {
		u.covered, u.progress.evicted = true, false
	}
	if u.covered {
		u.progress.through = u.generation.caughtUp
	}
	u.progress.behind = !u.covered
}

func (u *mailUploader) uploadRanges(ctx context.Context, ranges []mailRange, minAge time.Duration) error {
	for len(ranges) > 0 {
		batch, err := u.addBatch(ctx, ranges, minAge, false)
		if err != nil {
			return err
		}
		maps.Copy(u.cursor, batch.passed)
		if len(batch.items) > 0 {
			u.progress.behind, u.generation.lacksNewMail = true, true
		}
		if err := u.send(ctx); err != nil {
			return u.markGap(ctx, err)
		}
		ranges = batch.rest
	}
	return nil
}

// addBatch reads the next batch and, unless that is empty, makes it the pending segment.
func (u *mailUploader) addBatch(ctx context.Context, ranges []mailRange, minAge time.Duration, isBase bool) (mailBatch, error) {
	b, g := u.bucket, u.generation
	batch, err := store.View(ctx, b.Store, func(r store.Reader) (mailBatch, error) { return readBatch(r, ranges, b.now(), minAge) })
	if err != nil || len(batch.items) == 0 {
		return batch, err
	}
	g.Through = u.progress.through
	if err := g.Add(batch.items, isBase); err != nil {
		return batch, err
	}
	g.bytes += batch.bytes
	return batch, nil
}

// continueBase uploads the next segment of the base, or ends it.
func (u *mailUploader) continueBase(ctx context.Context) error {
	g := u.generation
	if err := u.send(ctx); err != nil || g.complete {
		return err
	}
	if len(g.base) > 0 {
		batch, err := u.addBatch(ctx, g.base, 0, true)
		if err != nil {
			return err
		}
		if g.base = batch.rest; g.Pending() {
			return u.send(ctx)
		}
	}
	// A release or a rotation may have moved mail out of the base since new mail was last read.
	if err := u.uploadNewMail(ctx, mailMinAge); err != nil {
		return err
	}
	if err := g.addEnd(); err != nil {
		return err
	}
	g.ending = true
	return u.send(ctx)
}

// send uploads the pending segment, if there is one. The store records it first: a store that has
// the record has had the mail, so a snapshot never claims more than it has.
func (u *mailUploader) send(ctx context.Context) error {
	b, g := u.bucket, u.generation
	if g == nil || !g.Pending() {
		return nil
	}
	name, n := g.Last()
	if n == 1 {
		g.began = b.now()
	}
	if err := u.reclaimer.checkRecordFirst(); err != nil {
		return err
	}
	if err := u.recordSegment(ctx, n); err != nil {
		return err
	}
	u.progress.uploading = true
	u.publish()
	ctx, cancel := context.WithTimeout(ctx, backoff.Double(maxLag, 5*time.Minute, u.failures))
	defer cancel()
	if err := g.Flush(ctx); err != nil {
		return err
	}
	u.progress.uploaded, u.progress.uploadedAt = offsite.Segments{name: n}, b.now()
	g.lacksNewMail, u.reclaimer.fruitless = false, nil
	if g.ending {
		g.ending, g.complete, u.progress.replaced = false, true, g.replaces
		u.noteCaughtUp()
		defer b.keeper.requestReview()
	}
	u.publish()
	return nil
}

// recordSegment records that the store has had the current generation up to its segment n.
func (u *mailUploader) recordSegment(ctx context.Context, n int64) error {
	g := u.generation
	if g.recorded >= n {
		return nil
	}
	name, _ := g.Last()
	err := u.bucket.editSegments(ctx, func(has offsite.Segments) { has[name] = n })
	if err == nil {
		g.recorded = n
	}
	return err
}

// readSegments returns which of the waiting mail in the bucket the store has. It is never nil.
func readSegments(r store.Reader) (offsite.Segments, error) {
	has, err := store.StateJSON[offsite.Segments](r, state.OffsiteMail)
	if has == nil {
		has = offsite.Segments{}
	}
	return has, err
}

// editSegments changes what readSegments returns.
func (b *bucket) editSegments(ctx context.Context, edit func(offsite.Segments)) error {
	return b.Store.Update(ctx, func(tx store.Tx) error {
		has, err := readSegments(tx)
		if err != nil {
			return err
		}
		if edit(has); len(has) == 0 {
			return tx.SetState(state.OffsiteMail, nil)
		}
		return store.SetStateJSON(tx, state.OffsiteMail, has)
	})
}

// FlushMail uploads the waiting mail that is not in the bucket yet; see service.Local.FlushMail.
func (m *Manager) FlushMail(ctx context.Context) error {
	b := m.bucketWorker
	if b == nil || !b.copiesMail() || b.uploader.cursor == nil {
		return nil
	}
	if err := b.flushMail(ctx); err != nil {
		return err
	}
	if err := b.keeper.recordReplaced(ctx); err != nil {
		b.Log.Warn("cannot record which waiting mail in the bucket was replaced", "err", err)
	}
	return nil
}

// flushMail does as much of a review as a new generation needs. The relay may have only just
// started, and the stop may have cancelled its review.
func (b *bucket) flushMail(ctx context.Context) error {
	if b.uploader.reclaimer.checkRecordFirst() != nil { // the bucket may have gained space since that sync
		b.noteSync(ctx, b.syncRecord(ctx, true))
	}
	needsReview := func(err error) bool { return errors.Is(err, errMailNotReady) || errors.Is(err, errMailPilesUp) }
	if err := b.uploader.flush(ctx); !needsReview(err) {
		return err
	}
	if !b.hasSynced() {
		if err := b.syncRecord(ctx, true); err != nil {
			return err
		}
	}
	found, _, err := b.keeper.compare(ctx)
	if err != nil {
		return err
	}
	if err := b.uploader.flush(ctx); !needsReview(err) {
		return err
	}
	if err := b.keeper.removeObsolete(ctx, found); err != nil {
		return fmt.Errorf("%w: %w", errMailPilesUp, err)
	}
	b.keeper.publish()
	return b.uploader.flush(ctx)
}

// copiesMail is false with a shared store, which has no volume to lose.
func (e *env) copiesMail() bool { return e.CopyMail && e.Leader == nil }
