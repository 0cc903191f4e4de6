package offsite

import (
	"context"
	"fmt"
	"io"
	"time"
)

// copiesTimeout limits how long a bucket that hangs delays the restore of a local backup.
const copiesTimeout = 10 * time.Second

// VerifiedCopies is for backup.Reclaimer.InBucket. It omits the backups of other relays with this key.
func (f *Folder) VerifiedCopies(ctx context.Context) (map[string]func(context.Context) error, error) {
	timeout := copiesTimeout
	if f.client.AppendOnly() { // it may have thousands of objects
		timeout *= 6
	}
	// A deadline would also shorten the time that each object may take.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("list %s: %w: timed out", f.URL(), ErrUnavailable)) })
	defer timer.Stop()
	list, err := f.List(ctx)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	} else if err != nil {
		return nil, err
	}
	copies := map[string]func(context.Context) error{}
	for _, b := range list {
		if b.Verified && b.Ours {
			copies[b.Receipt.SHA256] = func(ctx context.Context) error { return f.Download(ctx, b, io.Discard, nil) }
		}
	}
	return copies, nil
}
