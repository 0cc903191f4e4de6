package offsite

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
)

// Retention selects the backups to keep.
type Retention struct {
	Keep         int
	StoreCreated time.Time // only backups of this store are removed
	// Checked is the name of a backup that was just read back. Any other is downloaded
	// before older ones are removed in its favour.
	Checked string
	DryRun  bool
}

// Prune keeps the newest good backups of a store and removes its older ones. It also
// removes unfinished backups and multipart uploads, so no upload may be running. It
// returns the decisions that it has applied.
func (f *Folder) Prune(ctx context.Context, r Retention) ([]backup.Decision, error) {
	list, unfinished, err := f.scan(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := f.plan(ctx, list, r)
	if err != nil || r.DryRun {
		return plan, err
	}
	for i, d := range plan {
		if !d.Remove {
			continue
		}
		// The manifest goes first: what a crash leaves is an unfinished backup.
		for _, name := range []string{list[i].Name + manifestSuffix, list[i].Name} {
			if err := f.client.remove(ctx, f.at.join(name)); err != nil {
				return plan[:i], err
			}
		}
	}
	for _, name := range unfinished {
		if err := f.client.remove(ctx, f.at.join(name)); err != nil {
			return plan, err
		}
	}
	return plan, f.abortUploads(ctx)
}

// plan returns one decision for each backup in list.
func (f *Folder) plan(ctx context.Context, list []Backup, r Retention) (plan []backup.Decision, err error) {
	keep, good, newest := max(r.Keep, 1), 0, Backup{}
	for _, b := range list {
		d := backup.Decision{Path: b.Path, N: b.Receipt.N}
		switch {
		case !b.Ours:
			d.Why = b.Problem + ": never pruned"
		case !b.StoreCreated.Equal(r.StoreCreated):
			d.Why = "belongs to another store with this key: never pruned"
		case good >= keep:
			d.Remove, d.Why = true, fmt.Sprintf("older than the last %d verified", keep)
		case !b.Verified:
			d.Why = b.Problem
		default:
			if good++; good == 1 {
				newest = b
			}
			d.Why = fmt.Sprintf("one of the last %d", keep)
		}
		if d.Remove && newest.Name != r.Checked && !r.DryRun {
			if err := f.Download(ctx, newest, io.Discard, nil); err != nil {
				return nil, fmt.Errorf("nothing was pruned: %w", err)
			}
			r.Checked = newest.Name
		}
		plan = append(plan, d)
	}
	return plan, nil
}

// abortUploads aborts the folder's multipart uploads, whose parts are billed but are not
// in any listing of objects.
func (f *Folder) abortUploads(ctx context.Context) error {
	// MinIO matches a prefix only if it is a whole key or empty. The credentials may not
	// allow the empty one.
	_ = f.abortBelow(ctx, "")
	return explain(ctx, "abort the unfinished uploads in", f.at, f.abortBelow(ctx, f.at.Key+"/"))
}

func (f *Folder) abortBelow(ctx context.Context, prefix string) (err error) {
	for u := range f.client.s3.ListIncompleteUploads(ctx, f.at.Bucket, prefix, true) { // drained, to end its goroutine
		if dir, name := (Location{f.at.Bucket, u.Key}).split(); u.Err == nil && dir == f.at && backupName.MatchString(name) {
			u.Err = f.client.s3.AbortMultipartUpload(ctx, f.at.Bucket, u.Key, u.UploadID)
		}
		if code := minio.ToErrorResponse(u.Err).Code; code != minio.NoSuchUpload && code != minio.NotImplemented {
			err = cmp.Or(err, u.Err)
		}
	}
	return err
}
