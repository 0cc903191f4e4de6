package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// slowMailLag is how far the copy may lag before that counts as a failure.
const slowMailLag = time.Minute

// checkMail adds the state of the waiting mail to c. It makes no request.
func (b *bucket) checkMail(ctx context.Context, c *BucketCheck) error {
	if !b.Serving.Load() { // a command cannot know
		return nil
	}
	progress, review := b.uploader.lastProgress(), b.keeper.lastReview()
	status, failure := b.describeMail(progress, review)
	if b.Leader == nil {
		c.Status.Mail = &status
	}
	if !review.settled {
		c.Unsettled = append(c.Unsettled, health.BucketMailFailing, health.BucketMailUndeleted, health.BucketMailKept)
	} else if progress.through.IsZero() && status.On {
		c.Unsettled = append(c.Unsettled, health.BucketMailFailing)
	}
	kept, err := b.findKeptMail(ctx, review)
	notices := []health.Condition{withPrivateCause(health.BucketMailFailing, failure), withPrivateCause(health.BucketMailUndeleted, review.removeErr), kept}
	c.Found = append(c.Found, health.OnlyActive(notices)...)
	return err
}

func (b *bucket) describeMail(progress uploadProgress, review reviewResult) (s admin.OffsiteMailStatus, failure error) {
	if s.On = b.copiesMail(); !s.On {
		return s, nil
	}
	failure = cmp.Or(progress.err, review.listErr, review.incomplete)
	if review.listErr == nil && review.incomplete == nil { // otherwise a recovery may not find what was uploaded
		s.Through = progress.through
	}
	if progress.evicted && failure != nil {
		failure = fmt.Errorf("%w; %w", errMailEvicted, failure)
	} else if progress.evicted {
		failure = errMailEvicted
	}
	// New mail is not read during an upload, so a slow one may be keeping some waiting.
	isSlow := progress.uploading && b.now().Sub(progress.through) > maxLag
	if progress.behind || isSlow || failure != nil {
		s.Lag = max(b.now().Sub(cmp.Or(s.Through, b.Started)), time.Millisecond).Seconds()
	}
	if failure == nil && s.Lag > slowMailLag.Seconds() {
		failure = errors.New("mail arrives faster than the bucket accepts it")
		if s.Through.IsZero() {
			failure = errors.New("the first copy since the relay's start is still unfinished")
		}
	}
	if failure != nil {
		s.Error = failure.Error()
	}
	return s, failure
}

// withPrivateCause returns a condition whose alert omits err, which may have addresses.
func withPrivateCause(kind *health.Kind, err error) health.Condition {
	if err == nil {
		return kind.If(false)
	}
	c := kind.Because("", err.Error())
	c.AlertText = kind.Summary + "; see: agentmbx relay status"
	return c
}

func (b *bucket) findKeptMail(ctx context.Context, review reviewResult) (health.Condition, error) {
	if len(review.kept) == 0 {
		return health.BucketMailKept.If(false), nil
	}
	return store.View(ctx, b.Store, review.describeKept)
}

// describeKept returns the notice about the kept mail that the operator has not acknowledged.
func (review reviewResult) describeKept(r store.Reader) (health.Condition, error) {
	kind := health.BucketMailKept
	dismissed, err := store.StateJSON[[]string](r, state.OffsiteMailDismissed)
	kept := slices.DeleteFunc(slices.Clone(review.kept), func(k keptMail) bool { return slices.Contains(dismissed, k.Generation) })
	if err != nil || len(kept) == 0 {
		return kind.If(false), err
	}
	until := "it does not expire"
	if !slices.ContainsFunc(kept, func(k keptMail) bool { return k.Expires.IsZero() }) {
		last := slices.MaxFunc(kept, func(a, b keptMail) int { return a.Expires.Compare(b.Expires) })
		until = "the last of it expires at " + wire.FormatTime(last.Expires)
	}
	why := kept[len(kept)-1].why
	c := kind.When(fmt.Sprintf("%s (%s): %v; to go on without it, run agentmbx relay admin conditions acknowledge %s", kind.Summary, until, why, kind.ID))
	if errors.Is(why, offsite.ErrUnavailable) || errors.Is(why, offsite.ErrRejected) {
		c.AlertText = kind.Summary + "; see: agentmbx relay status"
	}
	return c, nil
}

// DismissKeptMail ends the notice about the mail that is now kept in the bucket, and returns it.
func (m *Manager) DismissKeptMail(tx store.Tx) (c health.Condition, err error) {
	var review reviewResult
	if m.bucketWorker != nil {
		review = m.bucketWorker.keeper.lastReview()
	}
	if c, err = review.describeKept(tx); err != nil {
		return c, err
	}
	if !c.Active() {
		return c, fmt.Errorf("%w: this relay process has found no waiting mail that only the bucket has", errkind.ErrNotFound)
	}
	var names []string
	for _, k := range review.kept {
		names = append(names, k.Generation)
	}
	return c, store.SetStateJSON(tx, state.OffsiteMailDismissed, names)
}
