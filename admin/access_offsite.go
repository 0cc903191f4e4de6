package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// bucketWait is how long AwaitBucket waits. It exceeds the longest pause between two attempts to upload.
const bucketWait = 5 * time.Second

// ErrBucketUnknown is returned by [AwaitBucket] if it cannot read the relay's status. The relay
// may have no bucket at all.
var ErrBucketUnknown = errors.New("cannot check that the change is in the bucket; if it is not, a lost volume would undo it")

// ErrNotInBucket is returned by [AwaitBucket] if the changes were not uploaded in time.
var ErrNotInBucket = errors.New("the latest changes to access are in effect, but not in the bucket yet, so a lost volume would undo them")

// Uploader is an [API] that has the store open. If it does not serve, it runs no job that
// would upload the changes to access, so [AwaitBucket] asks it to.
type Uploader interface {
	Serves() bool
	UploadChanges(ctx context.Context) error
}

// AwaitBucket waits up to five seconds until the bucket's revocation record has every change that
// was made before the call. Call it once after the actions that take access away. It returns nil
// if the relay has no bucket. An error is a warning for the operator: the changes stay in effect.
func AwaitBucket(ctx context.Context, svc API) error {
	ctx, cancel := context.WithTimeout(ctx, bucketWait)
	defer cancel()
	if u, ok := svc.(Uploader); ok && !u.Serves() {
		return u.UploadChanges(ctx)
	}
	status, err := svc.Status(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrBucketUnknown, err)
	}
	return FollowUploads(ctx, svc, status.Offsite)
}

// FollowUploads polls the status, which every release and every replica reports, until the
// changes that are pending in last have been uploaded.
func FollowUploads(ctx context.Context, svc API, last *OffsiteStatus) error {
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
			return fmt.Errorf("%w; the relay keeps trying, see agentmbx relay status: %s", ErrNotInBucket, last.Error)
		case ctx.Err() != nil:
			return fmt.Errorf("%w; the relay keeps trying, see agentmbx relay status", ErrNotInBucket)
		case err != nil:
			return fmt.Errorf("%w: %w", ErrNotInBucket, err)
		case status.Offsite == nil: // the replicas that have the bucket have stopped
			return ErrNotInBucket
		case status.Offsite.RevocationsAt.After(last.RevocationsAt):
			uploads++
		}
		last = status.Offsite
	}
	return nil
}
