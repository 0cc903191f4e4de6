package backupjobs

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/service/internal/leader"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// maxChanges is how many changes follow a full record before the next full one. Each upload
// repeats all of them, so that a restore needs only two objects.
const maxChanges = 1000

// uploadedChanges describes what this process has uploaded since its last full record.
type uploadedChanges struct {
	epoch      string // of the store at the full record; "" if there is none
	lastDenial int64  // the highest ID in the full record
	count      int64
	subjects   []string
}

// upload is one attempt to upload the revocation record.
type upload struct {
	offsite.PutOptions
	offsite.Record
	epoch   string
	pending relay.AccessChange
}

// beginUpload reads the pending changes, and calls read, unless it is nil, in the same snapshot.
func (b *bucket) beginUpload(ctx context.Context, read func(store.Reader, *upload) error) (u upload, err error) {
	folder := b.currentFolder()
	u.PutOptions, u.Config = offsite.PutOptions{Key: b.Key, Recipients: folder.Recipients, Now: b.now(), NewStore: b.NewStore}, folder.Config
	if err := b.checkUpload(len(folder.Recipients) > 0); err != nil {
		return u, err
	}
	err = b.Store.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		u.epoch = in.Epoch
		if u.Merged, err = b.readMerged(r); err != nil {
			return err
		}
		if u.pending, err = relay.PendingAccessChange(r); err != nil || read == nil {
			return err
		}
		return read(r, &u)
	})
	return u, err
}

// uploadChanges uploads what has changed since the last full record, at a cost that does not
// depend on that record's size. It returns offsite.ErrNeedsFullRecord if it cannot.
func (b *bucket) uploadChanges(ctx context.Context) error {
	next := b.uploaded
	u, err := b.beginUpload(ctx, func(r store.Reader, u *upload) error {
		subjects, complete, err := relay.PendingAccessSubjects(r)
		if err != nil {
			return err
		}
		next.count += u.pending.Count
		// In a new epoch, the store may have lost changes that the last upload has.
		if !complete || u.epoch != next.epoch || next.count > maxChanges {
			return offsite.ErrNeedsFullRecord
		}
		next.subjects = slices.Compact(slices.Sorted(slices.Values(slices.Concat(next.subjects, subjects))))
		u.Access, err = revocation.ReadChanges(r, next.subjects, next.lastDenial)
		return err
	})
	if err == nil {
		err = leader.CheckTerm(ctx, b.Store)
	}
	if err != nil {
		return err
	}
	stored, err := b.Bucket.PutChanges(ctx, u.Record, b.lastRecord(), u.PutOptions)
	if err != nil {
		return err
	}
	b.uploaded = next
	return b.finishUpload(ctx, u, stored)
}

// reconcileRecord makes the store and the bucket's record agree, whichever is behind.
func (b *bucket) reconcileRecord(ctx context.Context) error {
	// Merge first if hosts are waiting, or if the upload would leave earlier records behind.
	mergeFirst, err := store.View(ctx, b.Store, func(r store.Reader) (bool, error) {
		reason, markErr := relay.AwaitingMerge(r)
		merged, err := store.State(r, state.OffsiteMerged)
		firstUpload := b.NewStore && merged == nil
		return reason != "" || firstUpload, cmp.Or(markErr, err)
	})
	if err == nil && mergeFirst && !b.Key.IsZero() {
		err = b.mergeRecord(ctx)
	}
	if err == nil {
		err = b.uploadFullRecord(ctx)
	}
	if err != nil || b.lastRecord().Missing == 0 {
		return err
	}
	if err := b.mergeRecord(ctx); err != nil {
		return err
	}
	return b.uploadFullRecord(ctx)
}

func (b *bucket) uploadFullRecord(ctx context.Context) error {
	b.uploaded = uploadedChanges{}
	u, err := b.beginUpload(ctx, nil) // first, so that the record includes the pending changes
	if err != nil {
		return err
	}
	if u.Access, err = b.Source.RevocationRecord(ctx); err != nil {
		return err
	}
	if err := leader.CheckTerm(ctx, b.Store); err != nil {
		return err
	}
	stored, err := b.Bucket.PutRecord(ctx, u.Record, u.PutOptions)
	if err != nil {
		return err
	}
	if stored.Omitted > 0 && b.lastRecord().Omitted == 0 {
		b.Log.Warn("hosts have rotated their keys so often that the revocation record omits the longest histories; revocations are complete", "rotations", stored.Omitted)
	}
	if stored.OmittedItems > 0 && b.lastRecord().OmittedItems == 0 {
		b.Log.Warn("so much mail was held or discarded that the revocation record omits the oldest of it; take a backup, so that a recovery cannot deliver that mail", "items", stored.OmittedItems)
	}
	for warning := range strings.SplitSeq(stored.Skipped, "\n") {
		if !strings.Contains(b.lastRecord().Skipped, warning) {
			b.Log.Warn(warning)
		}
	}
	b.mu.Lock()
	b.formerKeys = u.Access.FormerKeys
	b.mu.Unlock()
	b.uploaded.epoch = u.epoch
	if n := len(u.Access.Denials); n > 0 { // LastDenial may count one that was not committed yet
		b.uploaded.lastDenial = u.Access.Denials[n-1].ID
	}
	if err := b.finishUpload(ctx, u, stored); err != nil {
		return err
	}
	return stored.Unmerged // the sync retries until the record is readable
}

// finishUpload records that the changes in u are off-site.
func (b *bucket) finishUpload(ctx context.Context, u upload, stored offsite.Stored) error {
	b.mu.Lock()
	b.record = stored
	b.mu.Unlock()
	if stored.Missing == 0 && stored.Unmerged == nil {
		if err := b.saveMerged(ctx, stored.Name, u.epoch); err != nil {
			return err
		}
	}
	if u.pending.Count == 0 {
		return nil
	}
	return b.Relay.AccessCopied(ctx, u.pending, u.Now)
}

func (b *bucket) lastRecord() offsite.Stored {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.record
}

func (b *bucket) listFormerKeys() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.formerKeys
}
