package restore

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
)

// ReadLineage returns the store's state.OffsiteWriter, which tells its own backups in the bucket from
// those of a copy. It returns nil if there is no store, or the value cannot be read.
func ReadLineage(ctx context.Context, o Options) (lineage []byte, err error) {
	r := newRestorer(o)
	if r.hadStore, err = r.HasStore(); err != nil {
		return nil, err
	}
	r.readLineage(ctx) // its warnings are for a restore, which reads it again
	return r.lineage, nil
}

// ReadNewest returns what read finds in the newest good backup of o.Key in the bucket, or zero if
// there is none or the bucket is read-only. It reads no backup of knownEpoch, nor any before one.
// lineage is the result of [ReadLineage].
func ReadNewest[T any](ctx context.Context, o Options, lineage []byte, knownEpoch string, read func(store.Reader) (T, error)) (none T, err error) {
	r := newRestorer(o)
	r.lineage = lineage
	if r.hadStore, err = r.HasStore(); err != nil {
		return none, err
	}
	return r.readNewest(ctx, knownEpoch, read)
}

func (r *restorer) readNewest[T any](ctx context.Context, knownEpoch string, read func(store.Reader) (T, error)) (none T, err error) {
	folder := r.Offsite(r.Key)
	if folder == nil || r.Key.IsZero() || r.S3.ReadOnly {
		return none, nil
	}
	if err := r.checkResponds(ctx, folder); err != nil {
		return none, err
	}
	folder.ReadAs(r.lineage)
	list, err := folder.List(ctx)
	if err != nil {
		return none, err
	}
	for _, b := range list {
		if knownEpoch != "" && b.Receipt.Epoch == knownEpoch {
			break
		}
		if found, err := r.readBackup(ctx, folder, b, read); !backup.Damaged(err) {
			return found, err
		}
	}
	return none, nil
}

func (r *restorer) readBackup[T any](ctx context.Context, folder *offsite.Folder, b offsite.Backup, read func(store.Reader) (T, error)) (found T, err error) {
	err = r.withDownloadFolder(func(dir string) error {
		path, err := folder.Fetch(ctx, b, dir, r.Progress)
		if err != nil {
			return err
		}
		var readErr error
		report, err := backup.Verify(ctx, path, backup.VerifyOptions{Name: b.Path, Identities: r.Identities, Scratch: dir,
			Inspect: func(v store.Reader) { found, readErr = read(v) }})
		if err != nil {
			return err
		}
		return errors.Join(report.Err(), readErr)
	})
	return found, err
}
