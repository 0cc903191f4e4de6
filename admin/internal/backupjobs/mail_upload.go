package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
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
// other segments have what the cursor has passed since. New mail goes first, so a large base does not delay it.
// Once the base is complete, the mailKeeper removes the earlier generations.
//
// Other goroutines use only published and renew.
type mailUploader struct {
	bucket    *bucket
	published atomic.Pointer[uploadProgress]
	renew     atomic.Bool // asks for a new generation

	cursor     mailCursor      // nil until the first read
	generation *mailGeneration // nil until the first one can begin
	progress   uploadProgress
	failures   int // in a row
}

// uploadProgress is what the mailUploader has done so far.
type uploadProgress struct {
	uploaded, replaced offsite.Segments // see offsite.MailState
	through            time.Time        // see MailStatus
	behind             bool             // some mail should be in the bucket by now, and is not
	err                error
}

func (u *mailUploader) publish() { u.published.Store(new(u.progress)) }

// lastProgress may be called by any goroutine.
func (u *mailUploader) lastProgress() uploadProgress {
	if p := u.published.Load(); p != nil {
		return *p
	}
	return uploadProgress{}
}

// run uploads until ctx ends.
func (u *mailUploader) run(ctx context.Context) {
	for ctx.Err() == nil {
		next := time.Now().Add(mailEvery)
		err := u.uploadNewMail(ctx, mailMinAge)
		for err == nil && u.hasBaseLeft() && time.Now().Before(next) {
			err = u.continueBase(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		if u.noteResult(err); u.generation == nil && u.failures == 0 { // the first review is about to finish
			next = time.Now().Add(time.Second)
		}
		_ = backoff.Sleep(ctx, time.Until(next)) // the loop checks ctx
	}
}

func (u *mailUploader) hasBaseLeft() bool { return u.generation != nil && !u.generation.complete }

// noteResult publishes the result of a round.
func (u *mailUploader) noteResult(err error) {
	b, failedBefore := u.bucket, u.failures > 0
	if errors.Is(err, errMailNotReady) {
		err = nil
	}
	u.progress.err, u.failures = err, u.failures+1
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

// flush uploads what is left after run has ended.
func (u *mailUploader) flush(ctx context.Context) error {
	err := u.uploadNewMail(ctx, 0)
	for err == nil && u.hasBaseLeft() && u.progress.through.IsZero() {
		err = u.continueBase(ctx)
	}
	return err
}

// uploadNewMail uploads the mail after the cursor that has waited for minAge.
func (u *mailUploader) uploadNewMail(ctx context.Context, minAge time.Duration) error {
	b, now := u.bucket, u.bucket.now()
	found, err := storeio.View(ctx, b.Store, readMailFacts)
	if err != nil {
		return err
	}
	if u.cursor == nil {
		u.cursor = found.heads
	}
	ranges := u.cursor.rangesTo(found.heads)
	if err := u.send(ctx); err != nil {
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
	return nil
}

// noteCaughtUp records that no new mail is due.
func (u *mailUploader) noteCaughtUp() {
	if g := u.generation; g.complete || !u.progress.through.IsZero() {
		u.progress.through = g.caughtUp
	}
	u.progress.behind = u.progress.through.IsZero()
}

func (u *mailUploader) uploadRanges(ctx context.Context, ranges []mailRange, minAge time.Duration) error {
	for len(ranges) > 0 {
		batch, err := u.addBatch(ctx, ranges, minAge, false)
		if err != nil {
			return err
		}
		maps.Copy(u.cursor, batch.passed)
		if len(batch.items) > 0 {
			u.progress.behind = true
			u.publish()
		}
		if err := u.send(ctx); err != nil {
			return err
		}
		ranges = batch.rest
	}
	return nil
}

// addBatch reads the next batch and, unless that is empty, makes it the pending segment.
func (u *mailUploader) addBatch(ctx context.Context, ranges []mailRange, minAge time.Duration, isBase bool) (mailBatch, error) {
	b, g := u.bucket, u.generation
	batch, err := storeio.View(ctx, b.Store, func(r store.Reader) (mailBatch, error) { return readBatch(r, ranges, b.now(), minAge) })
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
		g.base = batch.rest
		return u.send(ctx)
	}
	// A release or a rotation may have moved mail out of the base since new mail was last read.
	if err := u.uploadNewMail(ctx, mailMinAge); err != nil {
		return err
	}
	g.Through = g.caughtUp
	if err := g.EndBase(g.replaces); err != nil {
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
	if g.recorded < n {
		if err := b.editSegments(ctx, func(has offsite.Segments) { has[name] = n }); err != nil {
			return err
		}
		g.recorded = n
	}
	ctx, cancel := context.WithTimeout(ctx, backoff.Double(maxLag, 5*time.Minute, u.failures))
	defer cancel()
	if err := g.Flush(ctx); err != nil {
		return err
	}
	u.progress.uploaded = offsite.Segments{name: n}
	if g.ending {
		g.ending, g.complete, u.progress.replaced = false, true, g.replaces
		u.noteCaughtUp()
		defer b.keeper.requestReview()
	}
	u.publish()
	return nil
}

// readSegments returns which of the waiting mail in the bucket the store has. It is never nil.
func readSegments(r store.Reader) (offsite.Segments, error) {
	has, err := storeio.StateJSON[offsite.Segments](r, store.StateOffsiteMail)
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
			return tx.SetState(store.StateOffsiteMail, nil)
		}
		return storeio.SetStateJSON(tx, store.StateOffsiteMail, has)
	})
}

// FlushMail uploads the waiting mail that is not in the bucket yet; see admin.Local.FlushMail.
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
