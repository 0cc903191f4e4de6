package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ResolveBackupURL returns the folder that an s3:// URL refers to, and the backup's name if the
// URL has one. The key may be zero.
func ResolveBackupURL(ctx context.Context, s config.Settings, url string, key wire.PublicKey) (*offsite.Folder, string, error) {
	at, err := offsite.ParseURL(url)
	if err != nil {
		return nil, "", errkind.Usage(fmt.Errorf("invalid backup URL: %w", err))
	}
	client := offsite.NewClient(s.S3)
	if err := client.Err(); err != nil {
		return nil, "", errkind.Usage(err)
	}
	return client.Resolve(ctx, at, key)
}

// restoreIfEmpty restores the bucket's newest good backup. It returns false only if
// the bucket provably has nothing to restore.
func (r *restorer) restoreIfEmpty(ctx context.Context) (receipt restore.Receipt, restored bool, err error) {
	at, _ := r.s.Bucket()
	client := offsite.NewClient(r.s.S3)
	if !r.o.Key.IsZero() {
		own := client.Folder(at, r.o.Key)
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
		records, _, err := own.Records(ctx, time.Time{}, r.o.Identities) // the restore reports warnings
		if err != nil {
			return receipt, false, err
		}
		if len(records) > 0 {
			receipt, err = r.restoreWithoutBackups(ctx, own, records[len(records)-1].Access.FormerKeys)
			return receipt, true, err
		}
		foreign, err := own.ListAll(ctx)
		if err != nil {
			return receipt, false, err
		}
		if len(foreign) > 0 { // only another relay with this key has backups, which the restore reports
			receipt, err = r.restoreWithoutBackups(ctx, own, nil)
			return receipt, true, err
		}
	}
	others, err := client.Folders(ctx, at)
	if err != nil {
		return receipt, false, err
	}
	others = slices.DeleteFunc(others, func(f *offsite.Folder) bool { return f.Fingerprint() == r.o.Key.Fingerprint() })
	if len(others) > 0 && !r.s.Platform.Init {
		return receipt, false, refuseOtherKeys(r.s, at, r.o.Key, others)
	}
	switch {
	case !r.s.S3.ReadOnly:
		err = client.Probe(ctx, at)
	case !r.s.Platform.Init: // without a write, an empty listing proves nothing
		err = refuseEmpty(r.s, "the read-only bucket "+at.String()+" lists nothing to restore", "check MBX_BACKUP_URL and AWS_ENDPOINT_URL")
	}
	return receipt, false, err
}

// restoreNewerLocal restores a local backup that is newer than all in the bucket. If its
// upload failed, that of the revocations in it may have failed too.
func (r *restorer) restoreNewerLocal(ctx context.Context, remote []offsite.Backup) (receipt restore.Receipt, restored bool, err error) {
	for _, e := range r.localBackups(ctx) {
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
func (r *restorer) restoreWithoutBackups(ctx context.Context, own *offsite.Folder, formerKeys []string) (restore.Receipt, error) {
	at, _ := r.s.Bucket()
	folders, err := own.Client().Folders(ctx, at)
	if err != nil {
		return restore.Receipt{}, err
	}
	var newest *offsite.Folder
	var taken time.Time
	for _, f := range folders {
		if !slices.Contains(formerKeys, f.Fingerprint()) {
			continue
		}
		list, err := f.List(ctx)
		if err != nil {
			return restore.Receipt{}, err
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
	if err := checkLostStore(ctx, r.s, r.o.Key); err != nil {
		return restore.Receipt{}, err
	}
	return r.restoreRecords(ctx, own)
}

// restoreNewest falls back only past backups that are damaged. Any other failure, such
// as a broken connection or the wrong identity, says nothing about the backup.
func (r *restorer) restoreNewest(ctx context.Context, folder *offsite.Folder) (restore.Receipt, error) {
	list, err := folder.List(ctx)
	if err != nil {
		return restore.Receipt{}, err
	}
	if len(list) == 0 {
		return restore.Receipt{}, fmt.Errorf("no backups in %s: %w; agentmbx relay backups shows those of other relay keys if the store is lost", folder.URL(), fs.ErrNotExist)
	}
	for _, b := range list {
		receipt, err := r.restoreObject(ctx, folder, b)
		if backup.Damaged(err) {
			known := append(r.localBackups(ctx), offsite.Entries(list, time.Now())...)
			receipt, err = r.restoreOtherCopy(ctx, restore.OtherCopies(known, b.Entry), err)
		}
		if !r.skipIfDamaged(b.Path, err) {
			return receipt, err
		}
	}
	return restore.Receipt{}, fmt.Errorf("%s: %w: %s; nothing was restored: for details, check each with agentmbx relay verify URL", folder.URL(), backup.ErrBad,
		display.Agree(len(list), "its only backup is damaged", "all "+display.Plural(len(list), "backup")+" in it are damaged"))
}

func (r *restorer) restoreObject(ctx context.Context, folder *offsite.Folder, b offsite.Backup) (restore.Receipt, error) {
	switch newest, err := sqlite.NewestSchema(); {
	case err != nil:
		return restore.Receipt{}, err
	case b.Receipt.Schema > newest:
		return restore.Receipt{}, fmt.Errorf("%s: %w: use agentmbx %s or later", b.Path, sqlite.ErrNewerSchema, b.Receipt.Version)
	case b.Receipt.Encrypted && len(r.o.Identities) == 0:
		return restore.Receipt{}, fmt.Errorf("%s: %w", b.Path, backup.ErrEncrypted)
	}
	// A reclaimer without a bucket only measures.
	fits := (&backup.Reclaimer{Folder: r.o.Reclaimer.Folder}).FreeForCopies(ctx, r.s.StoreDir, objectCopies, b.Receipt)
	if !fits {
		if receipt, ok, err := r.restoreLocalCopy(ctx, b); ok {
			return receipt, err
		}
	}
	r.attempted, r.object = b.Path, bucketObject{b, folder}
	willFit := r.o.Reclaimer.FreeForCopies(ctx, r.s.StoreDir, objectCopies, b.Receipt)
	if r.o.Reclaimer.DryRun && willFit && !fits {
		return r.previewStream(ctx)
	}
	warned := len(r.warnings)
	receipt, err := r.restoreTemporary(ctx, b.Path, func(dir string) (string, error) { return r.fetchObject(ctx, dir) })
	if fits && errors.Is(err, backup.ErrNoSpace) { // a migration needs more
		r.warnings = r.warnings[:warned]
		if receipt, ok, err := r.restoreLocalCopy(ctx, b); ok {
			return receipt, err
		}
	}
	return receipt, r.o.Reclaimer.Explain(err)
}

// objectCopies counts the copies that a restore from a bucket writes: the download, and the new store.
const objectCopies = 2

// restoreLocalCopy restores b from the backup folder, which needs no space for a download. ok is
// false if that has no good copy.
func (r *restorer) restoreLocalCopy(ctx context.Context, b offsite.Backup) (receipt restore.Receipt, ok bool, err error) {
	for _, e := range r.localBackups(ctx) {
		if e.Receipt.SHA256 != b.Receipt.SHA256 {
			continue
		}
		warned := len(r.warnings)
		if receipt, err = r.restoreFile(ctx, e.Path, e.Path); !isFaultOfCopy(err) && !errors.Is(err, backup.ErrBad) {
			return receipt, true, err
		}
		r.warnings = r.warnings[:warned]
	}
	return restore.Receipt{}, false, nil
}

// previewStream previews r.object without a download, for a dry run that may not make space for one.
func (r *restorer) previewStream(ctx context.Context) (restore.Receipt, error) {
	object := r.object
	var downloadErr error
	r.o.Stream = &backup.Stream{Manifest: object.Receipt, Copy: func(ctx context.Context, w io.Writer) error {
		downloadErr = object.folder.Download(ctx, object.Backup, w, nil)
		return downloadErr
	}}
	defer func() { r.o.Stream = nil }()
	receipt, err := r.restoreFile(ctx, object.Name, object.Path)
	r.markFailedDownload(ctx, downloadErr)
	return receipt, err
}

// restoreRecords makes a store that has only the revocations and the waiting mail in the bucket, for a relay
// that lost its volume before its first backup.
func (r *restorer) restoreRecords(ctx context.Context, folder *offsite.Folder) (restore.Receipt, error) {
	r.noBackup = true
	r.warnings.addLosses("the bucket has revocations but no backup: hosts enrol again, and senders must resend any mail that is not in the bucket")
	return r.restoreTemporary(ctx, folder.URL(), func(dir string) (string, error) {
		st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Key: r.o.Key})
		if err != nil {
			return "", err
		}
		path := filepath.Join(dir, "empty.db")
		return path, errors.Join(st.Copy(ctx, path, sqlite.CopyOptions{}), st.Close())
	})
}

// restoreTemporary restores the file that write makes in a temporary folder.
func (r *restorer) restoreTemporary(ctx context.Context, source string, write func(dir string) (string, error)) (receipt restore.Receipt, err error) {
	err = r.withDownloadFolder(func(dir string) error {
		path, err := write(dir)
		if err == nil {
			receipt, err = r.restoreFile(ctx, path, source)
		}
		return err
	})
	return receipt, err
}

// withDownloadFolder runs fn with an empty temporary folder.
func (r *restorer) withDownloadFolder(fn func(dir string) error) (err error) {
	dir := filepath.Join(r.target.workFolder(), downloadFolder)
	if err := errors.Join(os.RemoveAll(dir), safefile.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	defer func() {
		if err != nil || !r.keepDownload {
			_ = os.RemoveAll(dir) // the next start removes any leftovers
		}
	}()
	return fn(dir)
}
