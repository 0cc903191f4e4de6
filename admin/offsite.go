package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Offsite configures backups in a bucket.
type Offsite struct {
	Folder *offsite.Folder
	// Init is set if the operator asked for a new store, whatever the bucket holds.
	Init bool
	// WrongIdentity is set if the configured identity cannot decrypt new backups.
	WrongIdentity bool
}

// OffsiteStatus is the state of the bucket at the last contact.
type OffsiteStatus struct {
	URL       string        `json:"url"`
	CheckedAt time.Time     `json:"checked_at,omitzero"` // the last successful listing
	Backups   int           `json:"backups"`             // verified ones of this store
	Backup    *backup.Entry `json:"backup"`              // the newest of them, or nil
	// RevocationsAt is when the current revocation record was uploaded.
	RevocationsAt time.Time `json:"revocations_at,omitzero"`
	// Lag is the age, in seconds, of the oldest revocation, denial or key rotation
	// that is not in the bucket, or 0 if all are.
	Lag   float64 `json:"revocation_lag_seconds"`
	Error string  `json:"error,omitempty"`
}

const (
	alertOffsite = "offsite-failed"

	offsitePoll  = time.Second
	offsiteAudit = time.Hour
	maxLag       = 10 * time.Second
	checkInPause = 5 * time.Second // keeps two relays from responding to each other without end
)

// offsiteState is what this process knows about the bucket.
type offsiteState struct {
	writing chan struct{} // holds a token during an upload, a prune or a change of a manifest
	wake    chan struct{} // asks for an audit

	mu       sync.Mutex
	list     []offsite.Backup
	listedAt time.Time
	record   offsite.Stored
	err      error           // of the last sync
	failures int             // of syncs in a row
	unsent   *backup.Receipt // the local backup whose upload failed

	checkedIn    bool   // in this term; only for runOffsite
	conflict     string // as last logged
	rivalRunning bool
}

// requestAudit makes the relay compare the bucket with the store soon.
func (s *offsiteState) requestAudit() { signal(s.wake) }

// runOffsite keeps the revocation record current until ctx ends. It is not a job,
// because the scheduler is too slow to start one and to retry it.
func (l *Local) runOffsite(ctx context.Context) {
	tick := time.NewTicker(offsitePoll)
	defer tick.Stop()
	var auditAt, retryAt, watchAt, checkedAt time.Time // by the monotonic clock
	var epoch string
	for failures := 0; ctx.Err() == nil; {
		if current, err := l.sharedEpoch(ctx); err == nil && current != epoch { // the store may have lost revocations
			epoch, auditAt = current, time.Time{}
		}
		change, _ := l.accessChange(ctx) // status reports an unreadable store
		now := time.Now()
		if failures == 0 && now.Before(auditAt) {
			due := false
			if !now.Before(watchAt) {
				watchAt, due = now.Add(offsite.PollEvery), l.watchBucket(ctx)
			}
			if due || l.o.Offsite.Folder.Changed() && now.Sub(checkedAt) >= checkInPause {
				auditAt = now
			}
		}
		if audit := !now.Before(auditAt) || failures == 0 && l.changedByPeer(ctx); audit || change.Count > 0 && !now.Before(retryAt) {
			attempt, cancel := context.WithTimeout(ctx, backoff.Double(maxLag, 5*time.Minute, failures))
			audit = audit || failures > 0
			err := l.syncOffsite(attempt, audit)
			cancel()
			if ctx.Err() != nil || errors.Is(err, store.ErrNotLeader) {
				return
			}
			if errors.Is(err, store.ErrUnavailable) { // not the bucket's failure; the next tick retries
				auditAt = time.Time{}
			} else if failures = l.noteSync(ctx, err); failures > 0 {
				retryAt = time.Now().Add(backoff.Double(time.Second, 4*time.Second, failures-1))
				auditAt = time.Now().Add(backoff.Double(time.Second, 15*time.Second, failures-1))
			} else if audit {
				auditAt, watchAt, checkedAt = now.Add(offsiteAudit), now.Add(offsite.PollEvery), now
			}
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-l.offsite.wake:
			auditAt = time.Time{}
		}
	}
}

// FlushRevocations uploads the revocations, denials and rotations that are not in the
// bucket yet. It is for a command, or a relay that has stopped its jobs. If a shared store
// has a leader, the upload is left to it.
func (l *Local) FlushRevocations(ctx context.Context) error {
	if l.o.Offsite == nil {
		return nil
	}
	if change, err := l.accessChange(ctx); err != nil || change.Count == 0 {
		return err
	}
	flush := func(ctx context.Context) error { return l.syncOffsite(ctx, false) }
	if l.shared {
		return l.ifLeaderless(ctx, flush)
	}
	return flush(ctx)
}

// AccessStore is a Store that can export its revocations. A bucket requires one.
type AccessStore interface {
	Access(ctx context.Context) (offsite.Access, error)
}

func (l *Local) access(ctx context.Context) (offsite.Access, error) {
	s, ok := l.o.Store.(AccessStore)
	if !ok {
		return offsite.Access{}, errors.New("this store cannot export its revocations")
	}
	return s.Access(ctx)
}

func (l *Local) accessChange(ctx context.Context) (change relay.AccessChange, err error) {
	err = l.o.Store.View(ctx, func(r store.Reader) (err error) { change, err = relay.PendingAccessChange(r); return err })
	return change, err
}

// checkUpload refuses an upload that cannot be signed or would not be encrypted.
func (l *Local) checkUpload(encrypted bool) error {
	switch {
	case l.o.Key.IsZero():
		return fmt.Errorf("%w: uploads require the relay's key: put relay.key back or set MBX_RELAY_KEY", ErrRefused)
	case !encrypted && !l.o.AllowUnencrypted:
		return fmt.Errorf("%w: %s requires encryption: set MBX_BACKUP_AGE_RECIPIENT, or name a FILE for an unencrypted backup", ErrRefused, l.o.Offsite.Folder.URL())
	}
	return l.o.Offsite.Folder.Client().Err()
}

// syncOffsite uploads the revocation record if it changed. An audit also checks
// for other relays and lists the backups.
func (l *Local) syncOffsite(ctx context.Context, audit bool) error {
	folder := l.backupFolder()
	if err := l.checkUpload(len(folder.Recipients) > 0); err != nil {
		return err
	}
	now := l.now()
	change, err := l.accessChange(ctx) // before the record, which then includes it
	if err != nil {
		return err
	}
	access, err := l.access(ctx)
	if err != nil {
		return err
	}
	if err := l.checkTerm(ctx); err != nil {
		return err
	}
	stored, err := l.o.Offsite.Folder.PutRecord(ctx, offsite.Record{Access: access, Config: folder.Config},
		offsite.PutOptions{Key: l.o.Key, Recipients: folder.Recipients, Now: now, NewStore: l.o.Offsite.Init})
	if err != nil {
		return err
	}
	l.offsite.mu.Lock()
	l.offsite.record = stored
	l.offsite.mu.Unlock()
	if change.Count > 0 {
		if err := l.o.Relay.AccessCopied(ctx, change, now); err != nil {
			return err
		}
	}
	if !audit {
		return nil
	}
	if err := l.o.Offsite.Folder.CheckIn(ctx, l.now(), !l.offsite.checkedIn); err != nil {
		return err
	}
	l.offsite.checkedIn = true
	if _, err := l.listOffsite(ctx, 0); err != nil {
		return err
	}
	return l.wantFirstBackup(ctx)
}

// wantFirstBackup asks for a backup when a store that is in use has none in the bucket.
func (l *Local) wantFirstBackup(ctx context.Context) error {
	status, err := l.o.Relay.Status(ctx)
	if err != nil || status.Totals.Enrolments == 0 || l.policy.Load().backup.spec == "" {
		return err
	}
	v, err := l.viewOffsite(ctx)
	if err != nil || v.Backup != nil || v.earlierStore {
		return err
	}
	if j, err := l.backupJob(ctx); err != nil || j.Running != nil || j.Wanted != "" {
		return err
	}
	return l.wantBackup(ctx, "the bucket has no backup")
}

func (l *Local) wantBackup(ctx context.Context, why string) error {
	return l.o.Store.Update(ctx, func(tx store.Tx) error { return jobs.Want(tx, JobBackup, why) })
}

// noteSync records the result of a sync, raises or clears the alert, and returns the
// number of failures in a row.
func (l *Local) noteSync(ctx context.Context, err error) (failures int) {
	s, log := &l.offsite, l.o.Backups.Log
	s.mu.Lock()
	recovered := err == nil && s.failures > 0
	retryUpload := recovered && s.unsent != nil
	s.err, s.failures = err, s.failures+1
	if err == nil {
		s.failures = 0
	}
	failures = s.failures
	s.mu.Unlock()
	switch {
	case failures == 1:
		log.Error("cannot update the bucket; retrying", "err", err)
	case recovered:
		log.Info("the bucket is up to date again")
	}
	noteErr := l.publishSync(ctx)
	v, viewErr := l.viewOffsite(ctx)
	if viewErr == nil {
		l.logConflict(v)
	}
	noteErr = errors.Join(noteErr, viewErr)
	if retryUpload {
		noteErr = errors.Join(noteErr, l.wantBackup(ctx, "the bucket is available again"))
	}
	if noteErr == nil && failures != 1 { // one failure is not worth an alert
		noteErr = l.alertOn(ctx, v.alerts())
	}
	if noteErr != nil && ctx.Err() == nil {
		log.Error("cannot record the state of the bucket; status and alerts may be out of date", "err", noteErr)
	}
	return failures
}

// listOffsite lists the bucket, unless the last listing is younger than maxAge.
func (l *Local) listOffsite(ctx context.Context, maxAge time.Duration) ([]offsite.Backup, error) {
	s := &l.offsite
	s.mu.Lock()
	list, age, failing := s.list, l.now().Sub(s.listedAt), s.err != nil
	s.mu.Unlock()
	if 0 <= age && age < maxAge && !failing {
		return list, nil
	}
	list, err := l.o.Offsite.Folder.ListAll(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.list, s.listedAt = list, l.now()
	s.mu.Unlock()
	if err := l.publishListing(ctx, list); err != nil && l.leads(ctx) { // the leader's audit repeats a follower's listing
		return nil, err
	}
	return list, nil
}
