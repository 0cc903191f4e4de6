package backupjobs

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// Only a backup has enrolments, so a lost volume drops the hosts that are newer than the last one
// in the bucket. Mail for such a host is refused until it connects again.

const (
	// settleTime is how long a host must stay enrolled to cause a backup. A CI job has usually left by then.
	settleTime = 10 * time.Minute
	// newHostsInterval is the least time between two attempts at a backup for new hosts.
	newHostsInterval = time.Hour
	// newHostsRetry is the time until the next check, if something else has prevented a backup.
	newHostsRetry = time.Minute
	// whyNewHosts is the reason of the request for that backup. It is a stored value.
	whyNewHosts = "new hosts"
)

// hostWatcher requests a backup when the bucket has none of a settled host. It makes no request
// to the bucket, and writes to the store only to ask for the backup. One goroutine uses it.
type hostWatcher struct {
	*bucket
	backupFolder *folder

	// The last scan that found every host in the backup, in a store that counts its changes:
	coveredChanges uint64
	coveredBy      string // the backup's SHA-256
}

// run checks the hosts until ctx ends.
func (w *hostWatcher) run(ctx context.Context) {
	var last time.Time
	var wait time.Duration
	for backoff.Sleep(ctx, offsitePoll) == nil {
		now := w.now()
		if !w.hasSynced() || now.Sub(last).Abs() < wait {
			continue
		}
		var err error
		if wait, err = w.check(ctx, now); err != nil {
			wait = newHostsRetry
		}
		last = now
		explained := errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrNotLeader) || errors.Is(err, store.ErrFull)
		if ctx.Err() == nil && !explained {
			fault.Task(w.Log, "check whether new hosts need a backup", err)
		}
	}
}

// check requests the backup if it is due, and returns the time until the next check. A host
// that enrols after a check is not settled before the next, so rare checks delay no backup.
func (w *hostWatcher) check(ctx context.Context, now time.Time) (wait time.Duration, err error) {
	if w.Policy().Backup.Spec == "" {
		return newHostsRetry, nil
	}
	size, err := w.Source.Size(ctx)
	if err != nil || !isSmallStore(size) {
		return settleTime, err
	}
	v, err := w.readView(ctx)
	if err != nil {
		return 0, err
	}
	lacking, wait, err := w.scanHosts(ctx, v.Backup, now)
	if err != nil || !lacking {
		return wait, err
	}
	if wait, err = w.delay(ctx, v, now); err != nil || wait > 0 {
		return wait, err
	}
	if err := w.checkSpace(ctx); err != nil { // a run would fail, although regular backups can replace older ones
		w.Log.Warn("new hosts are in no off-site backup until the next scheduled one; to take one now, run: agentmbx relay backup", "err", err)
		return settleTime, nil
	}
	return newHostsRetry, w.Store.Update(ctx, func(tx store.Tx) error {
		if why, err := jobs.Wanted(tx, admin.JobBackup); err != nil || why != "" {
			return err
		}
		return jobs.MarkDue(tx, admin.JobBackup, whyNewHosts)
	})
}

// scanHosts reports whether newest, which may be nil, lacks a settled host. If not, wait is the time
// until it may. It does not read the hosts of an idle shared store again.
func (w *hostWatcher) scanHosts(ctx context.Context, newest *backup.Entry, now time.Time) (lacking bool, wait time.Duration, err error) {
	var manifest backup.Manifest
	if newest != nil {
		manifest = newest.Receipt
	}
	changes, counted := store.CountChanges(w.Store)
	if counted && newest != nil && changes == w.coveredChanges && manifest.SHA256 == w.coveredBy {
		return false, settleTime, nil
	}
	joined, err := store.View(ctx, w.Store, func(r store.Reader) ([]time.Time, error) { return readJoinTimes(r, manifest.At) })
	if err != nil {
		return false, 0, err
	}
	wait = settleTime
	var older int64
	for _, at := range joined {
		left, isNew := at.Add(settleTime).Sub(now), at.After(manifest.At)
		switch {
		case isNew && left <= 0:
			return true, 0, nil
		case isNew:
			wait = min(wait, left)
		case left <= 0:
			older++
		}
	}
	// The times mislead if an enrolment was committed while the backup began, or the clock was set back.
	if older > manifest.Enrolments {
		return true, 0, nil
	}
	if counted && older == int64(len(joined)) {
		w.coveredChanges, w.coveredBy = changes, manifest.SHA256
	}
	return false, wait, nil
}

// readJoinTimes returns when each live host enrolled, except jobs. It follows a host's rotations back only
// as far as backedUp, because a recovery gives a host in that backup its current key.
func readJoinTimes(r store.Reader, backedUp time.Time) (times []time.Time, _ error) {
	var hosts []store.Enrolment
	err := r.SearchEnrolments(store.EnrolmentQuery{Live: true}, nil, func(e store.Enrolment) bool {
		if !e.IsJob() {
			hosts = append(hosts, e)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	for _, e := range hosts {
		for e.EnrolledAt.After(backedUp) {
			former, err := readFormerEnrolment(r, e)
			if errors.Is(err, store.ErrNotFound) {
				break
			}
			if err != nil {
				return nil, err
			}
			e = former
		}
		times = append(times, e.EnrolledAt)
	}
	return times, nil
}

// readFormerEnrolment returns the older enrolment that a rotation has replaced with e, or store.ErrNotFound.
func readFormerEnrolment(r store.Reader, e store.Enrolment) (store.Enrolment, error) {
	keys, err := r.RotatedFrom(e.Key, 1)
	if err != nil {
		return e, err
	}
	if len(keys) == 0 {
		return e, store.ErrNotFound
	}
	former, err := r.Enrolment(keys[0])
	if err != nil {
		return e, err
	}
	returnedLater := former.RevokedAt.Before(e.EnrolledAt) // it left, or a restore dropped it
	if returnedLater || !former.EnrolledAt.Before(e.EnrolledAt) {
		return e, store.ErrNotFound
	}
	return former, nil
}

// delay returns how long the backup must wait, or 0. Apart from the hourly limit, whatever
// prevents it has its own condition, or causes a regular backup.
func (w *hostWatcher) delay(ctx context.Context, v bucketView, now time.Time) (time.Duration, error) {
	var attempted time.Time
	var last store.Run
	err := w.Store.View(ctx, func(r store.Reader) (err error) {
		if attempted, err = store.StateJSON[time.Time](r, state.BackupForHosts); err != nil {
			return err
		}
		last, err = readLastSuccess(r)
		return err
	})
	if err != nil {
		return 0, err
	}
	if since := now.Sub(attempted).Abs(); since < newHostsInterval {
		return min(newHostsInterval-since, settleTime), nil
	}
	j, err := w.BackupState(ctx)
	if err != nil {
		return 0, err
	}
	// A run would then count as the scheduled backup, and bypass the backoff of its retries.
	scheduledDue := !period{spec: w.Policy().Backup.Spec, started: now}.contains(last.StartedAt)
	jobBusy := j.Running != nil || j.Wanted != "" || scheduledDue
	v.damaged = false // a new backup repairs that
	bucketUnfit := len(health.OnlyActive(v.listConditions())) > 0 || v.suspicion != "" || v.rival.Copy
	refused := w.checkUpload(len(w.Folder.Recipients) > 0) != nil
	if jobBusy || bucketUnfit || refused || w.backupFolder.checkReady(ctx) != nil {
		return newHostsRetry, nil
	}
	return 0, nil
}

func (w *hostWatcher) checkSpace(ctx context.Context) error {
	_, err := w.backupFolder.runInFolder(ctx, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, w.Folder.CheckSpace(ctx, w.Source)
	})
	return err
}

// beginForNewHosts reports whether the scheduler has started t only for new hosts. It then withdraws the
// request and records the attempt, so that neither a failure nor a crash repeats it within the hour.
func (m *Manager) beginForNewHosts(ctx context.Context, t *jobs.Task, p period) (bool, error) {
	if t.AskedBy != jobs.BySchedule || p.due || p.afterRestore {
		return false, nil
	}
	readWhy := func(r store.Reader) (string, error) { return jobs.Wanted(r, admin.JobBackup) }
	if why, err := store.View(ctx, m.Store, readWhy); err != nil || why != whyNewHosts {
		return false, err
	}
	return true, m.Store.Update(ctx, func(tx store.Tx) error {
		why, err := readWhy(tx)
		if why == whyNewHosts {
			err = jobs.Withdraw(tx, admin.JobBackup)
		}
		return errors.Join(err, store.SetStateJSON(tx, state.BackupForHosts, t.Started))
	})
}
