package backupjobs

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// bucketView is a BucketStatus and what may be wrong with it.
type bucketView struct {
	admin.OffsiteStatus
	late         bool   // this process has known of a change for over maxLag
	missing      int    // revocations that the bucket has and the store lacks
	suspicion    string // see relay.AwaitingMerge
	mergeLate    bool   // this process has known of the suspicion for over maxLag
	earlierStore bool   // the bucket has backups only of another store with this key
	damaged      bool   // this store's newest backup is not good
	unreadable   string // see bucketContents
	rival        offsite.Conflict
	conflict     string // describes rival, or is empty
}

// readView makes no request, so that a failing bucket cannot delay status.
func (b *bucket) readView(ctx context.Context) (v bucketView, err error) {
	var change relay.AccessChange
	var listing bucketListing
	var sync bucketSync
	var epoch string
	var saved []byte
	if err := b.Store.View(store.WithRecurring(ctx, "bucket"), func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		if change, err = relay.PendingAccessChange(r); err != nil {
			return err
		}
		if v.suspicion, err = relay.AwaitingMerge(r); err != nil {
			return err
		}
		if saved, err = store.State(r, state.OffsiteWriter); err != nil {
			return err
		}
		v.rival, epoch = offsite.ConflictIn(saved), in.Epoch
		listing, sync, err = b.readBucket(r, in.CreatedAt)
		return err
	}); err != nil {
		return v, err
	}
	now, contents := b.now(), listing.Contents
	v.OffsiteStatus, v.damaged, v.missing = newBucketStatus(b.Bucket.URL(), listing, sync, change, now), contents.Damaged, sync.Missing
	v.late = change.Count > 0 && min(now.Sub(change.Since), now.Sub(b.Started)) > maxLag
	v.mergeLate = v.suspicion != "" && b.timeWaited(epoch, now) > maxLag
	v.conflict = conflictText(saved, now)
	v.unreadable = contents.Unreadable
	v.earlierStore = contents.Others && v.Backup == nil && !b.NewStore
	return v, nil
}

// timeWaited returns how long this process has known that hosts wait for a merge in an epoch.
// No sync fails if none runs, as when the leader has no bucket, so only this time shows that.
func (b *bucket) timeWaited(epoch string, now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waitEpoch != epoch {
		b.waitEpoch, b.waitSince = epoch, now
	}
	return now.Sub(b.waitSince).Abs()
}

// listConditions returns the conditions of the bucket, some of which may be absent. Their
// alerts contain no addresses.
func (v bucketView) listConditions() []health.Condition {
	const seeStatus = "; see: agentmbx relay status"
	when := func(present bool, kind *health.Kind, text, private, alertOnly string) health.Condition {
		if !present {
			return kind.If(false)
		}
		c := kind.When(text + private)
		c.AlertText = text + alertOnly
		return c
	}
	ahead := fmt.Sprintf("the store lacks %s that the bucket has, so it was rolled back or replaced", display.PluralOf(v.missing, "revocation, denial or other admin change", "revocations, denials or other admin changes"))
	mergeStuck := v.Error != "" || v.mergeLate
	waiting := v.suspicion != "" && mergeStuck
	if waiting {
		ahead = "hosts are refused until the bucket's revocations are merged: the store may lack some, because " + v.suspicion +
			"; repair the bucket, or unset MBX_BACKUP_URL to serve without them"
	}
	return []health.Condition{
		when(v.Error != "", health.BucketFailing, health.BucketFailing.Summary, ": "+v.Error, seeStatus),
		when(v.late && v.Error == "", health.BucketLag, health.BucketLag.Summary, "", seeStatus),
		when(v.missing > 0 || waiting, health.BucketAhead, ahead, "", ""),
		when(v.conflict != "", health.BucketConflict, v.conflict, "", ""),
		health.BucketEarlierStore.If(v.earlierStore),
		health.BucketDamaged.If(v.damaged),
		when(v.unreadable != "", health.BucketUnreadable, health.BucketUnreadable.Summary, ": "+v.unreadable, seeStatus),
	}
}

// BucketCheck is the result of [Manager.CheckBucket].
type BucketCheck struct {
	Status    *admin.OffsiteStatus // nil without a bucket
	Found     []health.Condition
	Unsettled []*health.Kind // see health.Survey
}

// CheckBucket returns the state of the bucket and its active conditions. backupJob may be nil,
// and last describes its last success.
func (m *Manager) CheckBucket(ctx context.Context, backupJob *jobs.State, last LastBackup) (BucketCheck, error) {
	if m.bucketWorker == nil {
		return BucketCheck{}, nil
	}
	synced := m.bucketWorker.hasSynced() // first, so that the view has the result
	v, err := m.bucketWorker.readView(ctx)
	if err != nil {
		return BucketCheck{}, fmt.Errorf("read the state of the bucket: %w", err)
	}
	c := BucketCheck{Status: &v.OffsiteStatus, Found: health.OnlyActive(v.listConditions())}
	if !synced {
		c.Unsettled = health.BucketKinds()
	} else if v.unreadable != "" {
		c.Unsettled = []*health.Kind{health.BucketDamaged, health.BucketEarlierStore}
	}
	idle := backupJob != nil && backupJob.LastOK != nil && backupJob.Running == nil && backupJob.Wanted == ""
	switch {
	case !idle || len(c.Found) > 0 || v.CheckedAt.Before(backupJob.LastOK.FinishedAt):
		c.Unsettled = append(c.Unsettled, health.BucketBackupMissing)
	case v.Backup == nil:
		c.Found = append(c.Found, health.BucketBackupMissing.When("the bucket has no backup: take one with agentmbx relay backup"))
	case !last.CoveredBy(v.Backup):
		c.Found = append(c.Found, health.BucketBackupMissing.If(true))
	}
	if err := m.bucketWorker.checkMail(ctx, &c); err != nil {
		return BucketCheck{}, fmt.Errorf("read the state of the waiting mail: %w", err)
	}
	return c, nil
}

func (b *bucket) hasSynced() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.synced
}
