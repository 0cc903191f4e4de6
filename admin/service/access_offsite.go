package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// commandUpload is the state of AwaitBucket in a process that runs no jobs.
type commandUpload struct {
	mu     sync.Mutex // the TUI's actions may overlap
	failed atomic.Bool
}

var _ admin.Uploader = (*Local)(nil)

// Serves implements [admin.Uploader].
func (l *Local) Serves() bool { return l.serving.Load() }

// UploadChanges implements [admin.Uploader].
func (l *Local) UploadChanges(ctx context.Context) error {
	err := l.uploadForCommand(ctx)
	l.commandUpload.failed.Store(errors.Is(err, admin.ErrNotInBucket))
	return err
}

// MissedBucket reports whether the last [admin.AwaitBucket] found that this process, which does not
// serve, leaves changes that are not in the bucket. A command then need not try and warn again.
func (l *Local) MissedBucket() bool { return l.commandUpload.failed.Load() }

// uploadForCommand uploads the pending changes or, if replicas are running, waits for their leader.
func (l *Local) uploadForCommand(ctx context.Context) error {
	l.commandUpload.mu.Lock()
	err := l.FlushRevocations(ctx)
	l.commandUpload.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w; the relay tries again at its next start: %w", admin.ErrNotInBucket, err)
	}
	if l.o.Store.IsShared() {
		if err := l.awaitBucketReports(ctx); err != nil {
			return fmt.Errorf("%w: %w", admin.ErrBucketUnknown, err)
		}
		status, err := l.Status(ctx)
		if err != nil {
			return fmt.Errorf("%w: %w", admin.ErrBucketUnknown, err)
		}
		if status.Offsite != nil || status.Replicas > 0 {
			return admin.FollowUploads(ctx, l, status.Offsite)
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
		if known, err := store.View(ctx, l.o.Store, l.knowsPeerBuckets); known || err != nil {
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
	live := slices.DeleteFunc(all, func(p admin.Replica) bool { return !p.Live })
	return l.peerWithBucket(reported) != nil || len(reported) == len(live), err
}

// checkBucketUnused finds changes for a bucket whose settings only the stopped relay has.
func (l *Local) checkBucketUnused(ctx context.Context) error {
	var use string
	var pending relay.AccessChange
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) {
		if use, err = l.readBucketUse(r); err != nil {
			return err
		}
		pending, err = relay.PendingAccessChange(r)
		return err
	})
	if err != nil {
		return fmt.Errorf("%w: %w", admin.ErrBucketUnknown, err)
	}
	if use != "" && pending.Count > 0 {
		return fmt.Errorf("%w; this command has no MBX_BACKUP_URL, so start the relay to upload them", admin.ErrNotInBucket)
	}
	return nil
}
