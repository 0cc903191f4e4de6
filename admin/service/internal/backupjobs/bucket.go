package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	offsitePoll  = time.Second
	offsiteAudit = time.Hour
	// idleListEvery is how often the bucket is listed while no other relay uses it. Providers
	// bill each listing. It must be less than the time for which a silent rival is reported.
	idleListEvery = time.Minute
	maxLag        = 10 * time.Second
	checkInPause  = 5 * time.Second // keeps two relays from triggering each other's check-ins endlessly
)

// bucket keeps the off-site backups and the revocation record current.
type bucket struct {
	*env
	writing *semaphore.Weighted // held during an upload, a prune or a change of a manifest
	wake    chan struct{}       // asks for an audit
	pollNow chan struct{}       // ends the wait for the next poll

	uploader *mailUploader
	keeper   *mailKeeper
	syncs    atomic.Int64 // how many have begun

	mu       sync.Mutex
	list     []offsite.Backup
	listedAt time.Time // when that listing began
	listed   int64     // its number
	listings int64     // how many have begun
	record   offsite.Stored
	err      error            // the last sync's error
	errSync  int64            // that sync's number
	failures int              // consecutive failed syncs
	synced   bool             // a sync has succeeded in this process
	unsent   *backup.Manifest // the local backup whose upload failed

	formerKeys []string // as of the last full record

	waitEpoch string    // the epoch in which hosts last had to wait for a merge
	waitSince time.Time // when this process first saw that

	uploaded     uploadedChanges // used only by keepInSync, and by a flush after it has ended
	checkedIn    bool            // checked in during this term; used only by keepInSync
	conflict     string          // the conflict that was last logged
	rivalRunning bool
}

func newBucket(e *env) *bucket {
	b := &bucket{env: e, writing: semaphore.NewWeighted(1), wake: make(chan struct{}, 1), pollNow: make(chan struct{}, 1)}
	b.uploader = &mailUploader{bucket: b, wake: make(chan struct{}, 1), reclaimer: mailReclaimer{bucket: b}}
	b.keeper = &mailKeeper{bucket: b, wake: make(chan struct{}, 1)}
	return b
}

// requestAudit makes the relay compare the bucket with the store soon.
func (b *bucket) requestAudit() { notify(b.wake) }

// notify wakes the goroutine that waits on c, unless a wake-up is already pending.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// UploadSoon makes the relay upload pending changes before its next poll. It does not shorten the
// pause after a failure.
func (m *Manager) UploadSoon() {
	if m.bucketWorker != nil {
		notify(m.bucketWorker.pollNow)
	}
}

// BeginTerm forgets the bucket's failures, because other leaders may have fixed them.
func (m *Manager) BeginTerm() {
	if b := m.bucketWorker; b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.err, b.failures, b.unsent, b.record, b.checkedIn, b.uploaded = nil, 0, nil, offsite.Stored{}, false, uploadedChanges{}
		b.keeper.requestReview()
	}
}

// keepInSync keeps the revocation record current until ctx ends. It is not a job,
// because the scheduler is too slow to start one and to retry it.
func (b *bucket) keepInSync(ctx context.Context) {
	tick := time.NewTicker(offsitePoll)
	defer tick.Stop()
	var auditAt, retryAt, watchAt, checkedAt time.Time // by the monotonic clock
	var epoch string
	var watch store.Watch
	for failures := 0; ctx.Err() == nil; {
		var found bucketWork
		if watch.Due(b.Store, time.Now()) {
			var err error // status reports an unreadable store
			found, err = store.View(store.WithRecurring(ctx, "bucket work"), b.Store, b.readWork)
			if err == nil && found.epoch != epoch { // the store may have lost revocations
				epoch, auditAt = found.epoch, time.Time{}
			}
			if err != nil || found.pending {
				watch = store.Watch{}
			}
		}
		now := time.Now()
		if failures == 0 && now.Before(auditAt) {
			due := false
			if !now.Before(watchAt) {
				due = b.pollForRivals(ctx)
				watchAt = now.Add(b.listInterval())
			}
			if due || b.needsCheckIn(now.Sub(checkedAt)) {
				auditAt = now
			}
		}
		followPeer := failures == 0 && found.changedByPeer
		audit := followPeer || !now.Before(auditAt)
		uploadDue := found.pending && !now.Before(retryAt)
		if audit || uploadDue {
			attempt, cancel := context.WithTimeout(ctx, backoff.Double(b.scaleTimeout(maxLag), 5*time.Minute, failures))
			audit = audit || failures > 0
			err := b.syncRecord(attempt, audit)
			cancel()
			if ctx.Err() != nil || errors.Is(err, store.ErrNotLeader) {
				return
			}
			if errors.Is(err, store.ErrUnavailable) { // not the bucket's failure; the next tick retries
				auditAt = time.Time{}
			} else if failures = b.noteSync(ctx, err); failures > 0 {
				retryAt = time.Now().Add(backoff.Double(time.Second, 4*time.Second, failures-1))
				auditAt = time.Now().Add(backoff.Double(time.Second, 15*time.Second, failures-1))
			} else if audit {
				auditAt, watchAt, checkedAt = now.Add(offsiteAudit), now.Add(b.listInterval()), now
			}
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-b.pollNow:
		case <-b.wake:
			auditAt = time.Time{}
		}
	}
}

// needsCheckIn reports whether the bucket has changed, and the last check-in is old enough
// for another.
func (b *bucket) needsCheckIn(sinceLast time.Duration) bool {
	return b.Bucket.Changed() && sinceLast >= checkInPause
}

// FlushRevocations uploads pending revocations; see service.Local.FlushRevocations.
func (m *Manager) FlushRevocations(ctx context.Context) error {
	if m.bucketWorker == nil {
		return nil
	}
	if change, err := store.View(ctx, m.Store, relay.PendingAccessChange); err != nil || change.Count == 0 {
		return err
	}
	flush := func(ctx context.Context) error {
		if err := m.bucketWorker.uploadChanges(ctx); !errors.Is(err, offsite.ErrNeedsFullRecord) {
			return err
		}
		return m.bucketWorker.reconcileRecord(ctx)
	}
	if m.Leader != nil {
		return m.Leader.IfLeaderless(ctx, flush)
	}
	return flush(ctx)
}

// checkUpload refuses an upload that cannot be signed or would not be encrypted.
func (b *bucket) checkUpload(encrypted bool) error {
	switch {
	case b.Key.IsZero():
		return fmt.Errorf("%w: uploads require the relay's key: put relay.key back or set MBX_RELAY_KEY", errkind.ErrRefused)
	case !encrypted && !b.AllowUnencrypted:
		if err := b.checkEncryptionSettings(); err != nil {
			return err
		}
		fix := "set MBX_BACKUP_AGE_RECIPIENT"
		if len(b.Folder.Recipients) > 0 {
			fix = "omit --plain"
		}
		// A remote command downloads a regular backup, which is uploaded too.
		return fmt.Errorf("%w: %s requires encryption: %s; for an unencrypted copy, run agentmbx relay backup FILE --plain on the relay's machine",
			errkind.ErrRefused, b.Bucket.URL(), fix)
	}
	return b.Bucket.Client().Err()
}

// syncRecord uploads the revocation record if it changed. An audit compares the whole record
// with the store, checks for other relays and lists the backups.
func (b *bucket) syncRecord(ctx context.Context, audit bool) error {
	b.syncs.Add(1)
	if !audit {
		if err := b.uploadChanges(ctx); !errors.Is(err, offsite.ErrNeedsFullRecord) {
			return err
		}
	}
	if err := b.reconcileRecord(ctx); err != nil {
		return err
	}
	if err := b.Bucket.CheckIn(ctx, b.now(), !b.checkedIn); err != nil {
		return err
	}
	b.checkedIn = true
	if _, err := b.listBackups(ctx, 0); err != nil {
		return err
	}
	return b.requestFirstBackup(ctx)
}

// requestFirstBackup asks for a backup when a store that is in use has none in the bucket.
func (b *bucket) requestFirstBackup(ctx context.Context) error {
	status, err := b.Relay.Status(ctx)
	if err != nil || status.Totals.Enrolments == 0 || b.Policy().Backup.Spec == "" {
		return err
	}
	v, err := b.readView(ctx)
	if err != nil || v.Backup != nil || v.earlierStore {
		return err
	}
	if j, err := b.BackupState(ctx); err != nil || j.Running != nil || j.Wanted != "" {
		return err
	}
	return b.requestBackup(ctx, "the bucket has no backup")
}

func (b *bucket) requestBackup(ctx context.Context, why string) error {
	if b.awaitsBackupAfterRestore(ctx) { // a retry must remove no backup either
		why = whyRestored
	}
	return b.Store.Update(ctx, func(tx store.Tx) error { return jobs.MarkDue(tx, admin.JobBackup, why) })
}

// noteSync records the result of a sync, and returns the number of failures in a row.
func (b *bucket) noteSync(ctx context.Context, err error) (failures int) {
	b.mu.Lock()
	recovered := err == nil && b.failures > 0
	reviewMail := err == nil && !b.synced || recovered
	retryUpload := recovered && b.unsent != nil
	b.err, b.errSync, b.failures = err, b.syncs.Load(), b.failures+1
	if err == nil {
		b.failures, b.synced = 0, true
	}
	failures = b.failures
	b.mu.Unlock()
	if reviewMail {
		b.keeper.requestReview()
	}
	if recovered || offsite.MayBeFull(err) {
		b.uploader.requestRound()
	}
	switch {
	case failures == 1:
		b.Log.Error("cannot update the bucket; retrying", "err", err)
	case recovered:
		b.Log.Info("the bucket is up to date again")
	}
	noteErr := b.publishSync(ctx)
	v, viewErr := b.readView(ctx)
	if viewErr == nil {
		b.logConflict(v)
	}
	noteErr = errors.Join(noteErr, viewErr)
	if retryUpload {
		noteErr = errors.Join(noteErr, b.requestBackup(ctx, "the bucket is available again"))
	}
	b.Changed()
	if ctx.Err() == nil {
		fault.Task(b.Log, "record the state of the bucket", noteErr)
	}
	return failures
}

// lastSyncError returns the number and the error of the last sync that has ended.
func (b *bucket) lastSyncError() (number int64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.errSync, b.err
}

// listBackups lists the bucket, unless the last listing is younger than maxAge.
func (b *bucket) listBackups(ctx context.Context, maxAge time.Duration) ([]offsite.Backup, error) {
	b.mu.Lock()
	b.listings++
	number, began := b.listings, b.now()
	list, age, failing := b.list, began.Sub(b.listedAt), b.err != nil
	b.mu.Unlock()
	if 0 <= age && age < maxAge && !failing {
		return list, nil
	}
	list, err := b.Bucket.ListAll(ctx)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	outdated := number < b.listed // a listing that began later has finished first
	if !outdated {
		b.list, b.listedAt, b.listed = list, began, number
	}
	b.mu.Unlock()
	if outdated {
		return list, nil
	}
	if err := b.publishListing(ctx, list, began); err != nil && b.isLeader(ctx) { // the leader's audit repeats a follower's listing
		return nil, err
	}
	return list, nil
}
