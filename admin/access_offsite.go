package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// bucketWait is how long AwaitBucket waits. It exceeds the longest pause between two attempts to upload.
const bucketWait = 5 * time.Second

// ErrBucketUnknown is returned by [AwaitBucket] if it cannot read the relay's status. The relay
// may have no bucket at all.
var ErrBucketUnknown = errors.New("cannot check that the change is in the bucket; if it is not, a lost volume would undo it")

var errNotInBucket = errors.New("the latest changes to access are in effect, but not in the bucket yet, so a lost volume would undo them")

// AwaitBucket waits up to five seconds until the bucket's revocation record has every change that
// was made before the call. Call it once after the actions that take access away. It returns nil
// if the relay has no bucket. An error is a warning for the operator: the changes stay in effect.
func AwaitBucket(ctx context.Context, svc API) error {
	ctx, cancel := context.WithTimeout(ctx, bucketWait)
	defer cancel()
	if l, ok := svc.(*Local); ok && !l.serving.Load() {
		err := l.uploadForCommand(ctx)
		l.commandUpload.failed.Store(errors.Is(err, errNotInBucket))
		return err
	}
	status, err := svc.Status(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrBucketUnknown, err)
	}
	return followUploads(ctx, svc, status.Offsite)
}

// followUploads polls the status, which every release and every replica reports, until the
// changes that are pending in last have been uploaded.
func followUploads(ctx context.Context, svc API, last *OffsiteStatus) error {
	if last == nil {
		return nil
	}
	// A busy relay may always have a newer change pending. The first upload to end may have begun
	// too early, but the second has not. Counting them requires no clocks to agree.
	for polls, uploads := 0, 0; last.Lag > 0 && uploads < 2; polls++ {
		select {
		case <-ctx.Done():
		case <-time.After(backoff.Double(20*time.Millisecond, 250*time.Millisecond, polls)):
		}
		status, err := svc.Status(ctx)
		switch {
		case ctx.Err() != nil && last.Error != "":
			return fmt.Errorf("%w; the relay keeps trying, see agentmbx relay status: %s", errNotInBucket, last.Error)
		case ctx.Err() != nil:
			return fmt.Errorf("%w; the relay keeps trying, see agentmbx relay status", errNotInBucket)
		case err != nil:
			return fmt.Errorf("%w: %w", errNotInBucket, err)
		case status.Offsite == nil: // the replicas that have the bucket have stopped
			return errNotInBucket
		case status.Offsite.RevocationsAt.After(last.RevocationsAt):
			uploads++
		}
		last = status.Offsite
	}
	return nil
}

// commandUpload is the state of AwaitBucket in a process that runs no jobs.
type commandUpload struct {
	mu     sync.Mutex // the TUI's actions may overlap
	failed atomic.Bool
}

// MissedBucket reports whether the last [AwaitBucket] found that this process, which does not
// serve, leaves changes that are not in the bucket. A command then need not try and warn again.
func (l *Local) MissedBucket() bool { return l.commandUpload.failed.Load() }

// uploadForCommand uploads the pending changes or, if replicas are running, waits for their leader.
func (l *Local) uploadForCommand(ctx context.Context) error {
	l.commandUpload.mu.Lock()
	err := l.FlushRevocations(ctx)
	l.commandUpload.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w; the relay tries again at its next start: %w", errNotInBucket, err)
	}
	if l.store.IsShared() {
		if err := l.awaitBucketReports(ctx); err != nil {
			return fmt.Errorf("%w: %w", ErrBucketUnknown, err)
		}
		status, err := l.Status(ctx)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrBucketUnknown, err)
		}
		if status.Offsite != nil || status.Replicas > 0 {
			return followUploads(ctx, l, status.Offsite)
		}
	}
	if l.hasBucket() {
		return nil
	}
	return l.checkBucketUnused(ctx)
}

// awaitBucketReports waits until this process knows whether the replicas have a bucket. One
// that has just started reports that only after its first health check.
func (l *Local) awaitBucketReports(ctx context.Context) error {
	for l.o.Offsite == nil {
		if known, err := store.View(ctx, l.store, l.knowsPeerBuckets); known || err != nil {
			return err
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return errors.New("a replica has not reported its settings yet")
		}
	}
	return nil
}

// knowsPeerBuckets reports whether a live replica has reported a bucket, or all have reported none.
func (l *Local) knowsPeerBuckets(r store.Reader) (bool, error) {
	reported, err := l.replicas.readPeers(r)
	if err != nil {
		return false, err
	}
	all, err := l.replicas.readReplicas(r)
	live := slices.DeleteFunc(all, func(p Replica) bool { return !p.Live })
	return l.peerWithBucket(reported) != nil || len(reported) == len(live), err
}

// checkBucketUnused finds changes for a bucket whose settings only the stopped relay has.
func (l *Local) checkBucketUnused(ctx context.Context) error {
	var use string
	var pending relay.AccessChange
	err := l.store.View(ctx, func(r store.Reader) (err error) {
		if use, err = l.readBucketUse(r); err != nil {
			return err
		}
		pending, err = relay.PendingAccessChange(r)
		return err
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrBucketUnknown, err)
	}
	if use != "" && pending.Count > 0 {
		return fmt.Errorf("%w; this command has no MBX_BACKUP_URL, so start the relay to upload them", errNotInBucket)
	}
	return nil
}
