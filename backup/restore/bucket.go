package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// restoreNewest falls back only past backups that are damaged. Any other failure, such
// as a broken connection or the wrong identity, says nothing about the backup.
func (r *restorer) restoreNewest(ctx context.Context, folder *offsite.Folder) (Receipt, error) {
	list, err := folder.List(ctx)
	if err != nil {
		return Receipt{}, err
	}
	if len(list) == 0 {
		return Receipt{}, fmt.Errorf("no backups in %s: %w; agentmbx relay backups shows those of other relay keys if the store is lost", folder.URL(), fs.ErrNotExist)
	}
	for _, b := range list {
		receipt, err := r.restoreObject(ctx, folder, b)
		if backup.Damaged(err) {
			known := append(r.LocalCandidates(ctx, r.Key, r.Log), offsite.Entries(list, time.Now())...)
			receipt, err = r.restoreOtherCopy(ctx, OtherCopies(known, b.Entry), err)
		}
		if !r.skipIfDamaged(b.Path, err) {
			return receipt, err
		}
	}
	return Receipt{}, fmt.Errorf("%s: %w: %s; nothing was restored: for details, check each with agentmbx relay verify URL", folder.URL(), backup.ErrBad,
		display.Agree(len(list), "its only backup is damaged", "all "+display.Plural(len(list), "backup")+" in it are damaged"))
}

func (r *restorer) restoreObject(ctx context.Context, folder *offsite.Folder, b offsite.Backup) (Receipt, error) {
	switch newest, err := sqlite.NewestSchema(); {
	case err != nil:
		return Receipt{}, err
	case b.Receipt.Schema > newest:
		return Receipt{}, fmt.Errorf("%s: %w: use agentmbx %s or later", b.Path, store.ErrNewerSchema, b.Receipt.Version)
	case b.Receipt.Encrypted && len(r.Identities) == 0:
		return Receipt{}, fmt.Errorf("%s: %w", b.Path, backup.ErrEncrypted)
	}
	sizes := b.Receipt.Sizes().WithDownload()
	// A reclaimer without a bucket only measures.
	fits := (&backup.Reclaimer{Folder: r.Reclaimer.Folder}).FreeForWork(ctx, r.StoreDir, sizes)
	if !fits {
		if receipt, ok, err := r.restoreLocalCopy(ctx, b); ok {
			return receipt, err
		}
	}
	r.attempted, r.object = b.Path, bucketObject{b, folder}
	willFit := r.Reclaimer.FreeForWork(ctx, r.StoreDir, sizes)
	if r.Reclaimer.DryRun && willFit && !fits {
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
	return receipt, r.Reclaimer.Explain(err)
}

// restoreLocalCopy restores b from the backup folder, which needs no space for a download. ok is
// false if that has no good copy.
func (r *restorer) restoreLocalCopy(ctx context.Context, b offsite.Backup) (receipt Receipt, ok bool, err error) {
	for _, e := range r.LocalCandidates(ctx, r.Key, r.Log) {
		if e.Receipt.SHA256 != b.Receipt.SHA256 {
			continue
		}
		warned := len(r.warnings)
		if receipt, err = r.restoreFile(ctx, e.Path, e.Path); !isFaultOfCopy(err) && !errors.Is(err, backup.ErrBad) {
			return receipt, true, err
		}
		r.warnings = r.warnings[:warned]
	}
	return Receipt{}, false, nil
}

// previewStream previews r.object without a download, for a dry run that may not make space for one.
func (r *restorer) previewStream(ctx context.Context) (Receipt, error) {
	object := r.object
	var downloadErr error
	stream := &backup.Stream{Manifest: object.Receipt, Copy: func(ctx context.Context, w io.Writer) error {
		downloadErr = object.folder.Download(ctx, object.Backup, w, nil)
		return downloadErr
	}}
	receipt, err := r.restoreChosen(ctx, chosenBackup{object.Name, object.Path, stream})
	r.markFailedDownload(ctx, downloadErr)
	return receipt, err
}

// restoreTemporary restores the file that write makes in a temporary folder.
func (r *restorer) restoreTemporary(ctx context.Context, source string, write func(dir string) (string, error)) (receipt Receipt, err error) {
	err = r.withDownloadFolder(func(dir string) error {
		path, err := write(dir)
		if err == nil {
			receipt, err = r.restoreFile(ctx, path, source)
		}
		return err
	})
	return receipt, err
}

// DownloadFolder, in the store's folder, holds a backup while it is restored. A crash leaves it behind.
const DownloadFolder = "download.partial"

// withDownloadFolder runs fn with an empty temporary folder.
func (r *restorer) withDownloadFolder(fn func(dir string) error) (err error) {
	dir := filepath.Join(cmp.Or(r.planFolder, r.currentDir()), DownloadFolder)
	if err := errors.Join(os.RemoveAll(dir), safefile.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	defer func() {
		if err != nil || r.planFolder == "" {
			_ = os.RemoveAll(dir) // the next start removes any leftovers
		}
	}()
	return fn(dir)
}
