package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// drillMail reads the waiting mail in the bucket back, and adds that time to the RTO of r. It sets the RPO by comparing
// that mail with the store's. Only damage that would cost mail fails the drill, because other failures have their own notices.
func (b *bucket) drillMail(ctx context.Context, r *drill.Receipt, of offsite.Backup, o drill.Options) error {
	began := b.now()
	status, failure := b.describeMail(b.uploader.lastProgress(), b.keeper.lastReview())
	if r.Source == drill.FromOffsiteHash { // there is no identity to read it with
		if !status.Through.IsZero() {
			r.CoverMail(max(began.Sub(status.Through), maxLag))
		}
		return nil
	}
	inBucket := map[[32]byte]bool{}
	reading := time.Now()
	check, problem := drill.CheckOffsiteMail(ctx, b.Bucket, of, o, func(it store.Item) { inBucket[it.Hash] = true })
	r.AddRestoreTime(time.Since(reading))
	lacked, err := store.View(ctx, b.Store, func(v store.Reader) (lackedMail, error) {
		return findLacked(v, inBucket, r.TakenAt, began.Add(-maxLag))
	})
	if err != nil {
		return err
	}
	if errors.Is(problem, offsite.ErrMailDamaged) {
		b.uploader.renew.Store(true)
	}
	if lacked.items > 0 {
		b.keeper.requestReview() // only the relay can tell that its last segments are missing
		check.Text += fmt.Sprintf("; a recovery would lose %s", display.Plural(lacked.items, "waiting message"))
		r.CoverMail(began.Sub(lacked.oldest))
	} else if failure == nil && problem == nil {
		r.CoverMail(maxLag)
	}
	check.OK = check.OK || lacked.items == 0
	r.Checks, r.Passed = append(r.Checks, check), check.OK
	return nil
}

// lackedMail is waiting mail that neither a backup nor the bucket's copy has.
type lackedMail struct {
	items  int64
	oldest time.Time
}

// findLacked checks the messages that were accepted between two times. Receipts are uploaded later.
func findLacked(r store.Reader, inBucket map[[32]byte]bool, from, to time.Time) (l lackedMail, err error) {
	err = eachWaitingItem(r, func(it store.Item) {
		expired := !it.ExpiresAt.IsZero() && it.ExpiresAt.Before(to.Add(maxLag))
		if inBucket[it.Hash] || it.Kind != store.KindEnvelope || expired || it.AcceptedAt.Before(from) || it.AcceptedAt.After(to) {
			return
		}
		if l.items++; l.oldest.IsZero() || it.AcceptedAt.Before(l.oldest) {
			l.oldest = it.AcceptedAt
		}
	})
	return l, err
}
