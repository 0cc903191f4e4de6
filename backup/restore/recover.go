package restore

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Recover restores a lost store from the newest good backup of o.Key, which is in the bucket unless
// the backup folder has a newer one. It returns false and no error only if the bucket has nothing of that key.
//
// If the bucket has revocation records but no backup, Recover merges them into an empty store.
// It calls checkEmpty first, whose error refuses that.
func Recover(ctx context.Context, o Options, checkEmpty func() error) (receipt Receipt, restored bool, err error) {
	if o.Key.IsZero() {
		return receipt, false, nil
	}
	r := newRestorer(o)
	at, _ := r.Bucket()
	own := offsite.NewClient(r.S3).Folder(at, r.Key)
	list, err := own.List(ctx)
	if err != nil {
		return receipt, false, err
	}
	if len(list) > 0 {
		if receipt, restored, err = r.restoreNewerLocal(ctx, list); !restored {
			receipt, err = r.restoreNewest(ctx, own)
		}
		return receipt, true, err
	}
	records, _, err := own.Records(ctx, time.Time{}, r.Identities) // the restore reports warnings
	if err != nil {
		return receipt, false, err
	}
	if len(records) > 0 {
		receipt, err = r.restoreWithoutBackups(ctx, own, records[len(records)-1].Access.FormerKeys, checkEmpty)
		return receipt, true, err
	}
	foreign, err := own.ListAll(ctx)
	if err != nil {
		return receipt, false, err
	}
	if len(foreign) > 0 { // only another relay with this key has backups, which the restore reports
		receipt, err = r.restoreWithoutBackups(ctx, own, nil, checkEmpty)
		return receipt, true, err
	}
	return receipt, false, nil
}

// restoreNewerLocal restores a local backup that is newer than all in the bucket. If its
// upload failed, that of the revocations in it may have failed too.
func (r *restorer) restoreNewerLocal(ctx context.Context, remote []offsite.Backup) (receipt Receipt, restored bool, err error) {
	for _, e := range r.LocalCandidates(ctx, r.Key, r.Log) {
		if slices.ContainsFunc(remote, func(b offsite.Backup) bool { return !b.Receipt.At.Before(e.Receipt.At) }) {
			continue
		}
		if receipt, err = r.restoreFile(ctx, e.Path, e.Path); !r.skipIfDamaged(e.Path, err) {
			return receipt, true, err
		}
	}
	return receipt, false, nil
}

// restoreWithoutBackups handles a folder that has only revocation records. It starts from
// an empty store only if there is no backup under an earlier key or on disk either.
func (r *restorer) restoreWithoutBackups(ctx context.Context, own *offsite.Folder, formerKeys []string, checkEmpty func() error) (Receipt, error) {
	at, _ := r.Bucket()
	folders, err := own.Client().Folders(ctx, at)
	if err != nil {
		return Receipt{}, err
	}
	var newest *offsite.Folder
	var taken time.Time
	for _, f := range folders {
		if !slices.Contains(formerKeys, f.Fingerprint()) {
			continue
		}
		list, err := f.List(ctx)
		if err != nil {
			return Receipt{}, err
		}
		if len(list) == 0 {
			continue
		}
		if newest == nil || list[0].Receipt.At.After(taken) {
			newest, taken = f, list[0].Receipt.At
		}
	}
	if newest != nil {
		return r.restoreNewest(ctx, newest)
	}
	if err := checkEmpty(); err != nil {
		return Receipt{}, err
	}
	return r.restoreRecords(ctx, own)
}

// restoreRecords makes a store that has only the revocations and the waiting mail in the bucket, for a relay
// that lost its volume before its first backup.
func (r *restorer) restoreRecords(ctx context.Context, folder *offsite.Folder) (Receipt, error) {
	r.noBackup = true
	r.warnings.addLosses("the bucket has revocations but no backup: hosts enrol again, and senders must resend any mail that is not in the bucket")
	return r.restoreTemporary(ctx, folder.URL(), func(dir string) (string, error) {
		st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Key: r.Key})
		if err != nil {
			return "", err
		}
		path := filepath.Join(dir, "empty.db")
		return path, errors.Join(st.Copy(ctx, path, sqlite.CopyOptions{}), st.Close())
	})
}
