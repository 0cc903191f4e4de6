package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Create takes a backup of src, verifies it and returns its manifest. If file is empty,
// the backup is the next numbered one in the folder. Otherwise file is an absolute
// path; if it ends in a slash, the backup is named after its time inside that
// directory. If another relay takes such a name first, the backup gets the next one.
//
// Create returns [ErrExists], [ErrNoSpace] or [ErrRefused] if it cannot write the
// backup, and [ErrBad] if the copy fails verification, which suggests that the store is
// damaged.
//
// Only a verified backup gets its final name. The backup and its manifest are written
// and synced under .partial names. The backup is renamed first, then the manifest.
// After a crash, [Folder.SweepPartials] renames a manifest whose backup has its final
// name, and removes all other partial files. A marker in the folder records the path of a
// backup that is being written elsewhere. An encrypted backup's temporary unencrypted
// copy is written only in the folder.
func (f *Folder) Create(ctx context.Context, src Source, file string, progress func(stage string, done, total int64)) (r Manifest, err error) {
	if progress == nil {
		progress = func(string, int64, int64) {}
	}
	began := f.now()
	job := &createJob{Folder: f, src: src, progress: progress, writeDir: f.Dir}
	job.manifest = Manifest{V: 1, Type: manifestType, At: began.UTC().Truncate(time.Millisecond), RelayKey: f.Key.String(),
		Fingerprint: f.Key.Fingerprint(), Version: f.Version, Encrypted: len(f.Recipients) > 0, Redacted: f.Redact, Unscheduled: f.Unscheduled, AfterRestore: f.AfterRestore,
		NewHosts: f.NewHosts, StoreRestored: f.StoreRestored, RecipientIDs: recipientIDs(f.Recipients)}
	defer func() {
		if err != nil {
			err = explainDiskFull(errors.Join(f.explainNotWritable(err, job.writeDir), job.removeCreated()), job.writeDir)
			if sameDevice(job.writeDir, f.StoreDir) {
				err = f.explainSpace(err)
			}
			err = fmt.Errorf("%w%s", err, RemovalNote(job.manifest.Removed))
		}
	}()
	if file == "" {
		err = job.prepareNumbered(ctx)
	} else {
		err = job.prepareNamed(ctx, file)
	}
	if err != nil {
		return Manifest{}, err
	}
	if err := job.writeVerified(ctx); err != nil {
		return Manifest{}, err
	}
	job.manifest.Took = max(f.now().Sub(began), 0)
	job.manifest.Verified = true
	if err := job.publishFiles(); err != nil {
		return Manifest{}, err
	}
	f.logger().Info("backup taken", "file", job.path, "bytes", job.manifest.Bytes, "items", job.manifest.Items, "encrypted", job.manifest.Encrypted, "took", job.manifest.Took.String())
	return job.manifest, nil
}

// createJob holds the state of one call of [Folder.Create].
type createJob struct {
	*Folder
	src          Source
	progress     func(stage string, done, total int64)
	path         string   // the backup's final path
	plainPath    string   // the temporary, unencrypted copy
	writeDir     string   // the folder currently being written to, for errors
	createdFiles []string // files to remove if the backup fails
	hasMarker    bool     // this job wrote the pending marker
	manifest     Manifest

	timeInName time.Time // zero unless the backup is named after its time
}

// prepareNumbered chooses the number and path of the folder's next backup, and frees space for it.
func (job *createJob) prepareNumbered(ctx context.Context) error {
	if err := job.prepareDir(); err != nil {
		return err
	}
	list, err := job.List(ctx)
	if err != nil {
		return err
	}
	if job.manifest.N, err = job.nextNumber(list); err != nil {
		return err
	}
	switch {
	case job.AfterRestore:
		err = job.checkSpaceAfterRestore(ctx, job.src, list)
	case job.NewHosts:
		err = job.CheckSpace(ctx, job.src)
	default:
		job.manifest.Removed, err = job.freeForBackup(ctx, job.src)
	}
	if err != nil {
		return err
	}
	job.path = filepath.Join(job.Dir, job.backupName(job.manifest.At, job.manifest.N))
	err = job.findFreeName()
	job.plainPath = strings.TrimSuffix(job.path, ".age") + job.partialSuffix()
	return err
}

// prepareNamed checks the destination that the operator chose, and marks the backup as pending.
func (job *createJob) prepareNamed(ctx context.Context, file string) error {
	if !filepath.IsAbs(file) {
		return fmt.Errorf("%w: %s is not an absolute path", ErrRefused, file)
	}
	if strings.HasSuffix(file, "/") {
		job.timeInName = job.manifest.At
		file += job.timedBackupName()
	}
	job.path = filepath.Clean(file)
	dir := filepath.Dir(job.path)
	job.writeDir = dir
	if err := job.checkPath(); err != nil {
		return err
	}
	if err := job.findFreeName(); err != nil {
		return err
	}
	job.plainPath = job.path + job.partialSuffix()
	if job.manifest.Encrypted {
		job.writeDir = job.Dir
		if err := job.prepareDir(); err != nil {
			return err
		}
		job.plainPath = job.plainCopyPath()
		if err := job.removeOwnFile(job.plainPath); err != nil { // left by a run that was killed
			return err
		}
	}
	if err := job.checkSpaceForFile(ctx, job.src, dir); err != nil {
		return err
	}
	job.writeMarker()
	return nil
}

// writeVerified copies, verifies and encrypts the store under a temporary name, and fills
// in the manifest.
func (job *createJob) writeVerified(ctx context.Context) error {
	job.reachStep("copy")
	if err := job.copyStore(ctx, job.plainPath); err != nil {
		return err
	}
	job.reachStep("verify")
	v := &verification{path: job.plainPath, oneCore: true, VerifyOptions: VerifyOptions{Key: job.Key, Scratch: job.StoreDir, Now: job.now, Progress: func(stage string, done, total int64) {
		job.reachStep("verify " + stage)
		job.progress("verify: "+stage, done, total)
	}}}
	v.beforeSorting = func(size int64) error { return job.freeForSorting(ctx, size) }
	report, err := v.runAndReport(ctx)
	if err != nil {
		return err
	}
	if !report.Good {
		return fmt.Errorf("the new copy failed verification, so the store itself may be damaged: %w: %s", ErrBad, report.Fault())
	}
	job.manifest.Epoch, job.manifest.Schema, job.manifest.Contents = report.Info.Epoch, report.Info.Schema, report.Contents
	job.manifest.Items, job.manifest.ItemBytes, job.manifest.Enrolments = report.Totals.Items, report.Totals.Bytes, report.Totals.Enrolments
	job.manifest.Bytes, job.manifest.SHA256 = report.Bytes, report.SHA256
	job.manifest.StoreCreated = report.Info.CreatedAt.UTC()
	job.manifest.File = job.path
	job.manifest.Restore = RestoreCommand(job.path, job.StoreDir, job.manifest.Encrypted)
	if job.manifest.Encrypted {
		return job.encryptCopy(ctx, job.plainPath)
	}
	return nil
}

func (job *createJob) copyStore(ctx context.Context, plain string) error {
	// A failed Copy removes its own file. Record the file only on success, so that cleanup
	// never removes one that existed before.
	if err := job.src.Copy(ctx, plain, sqlite.CopyOptions{Redact: job.Redact, Config: job.configToInclude(), Progress: func(done, total int64) {
		job.reachStep("copying")
		job.progress("copy", done, total)
	}}); err != nil {
		return err
	}
	job.createdFiles = append(job.createdFiles, plain)
	return safefile.Sync(filepath.Dir(plain))
}

func (job *createJob) encryptCopy(ctx context.Context, plain string) error {
	job.reachStep("encrypt")
	job.manifest.PlainBytes, job.manifest.PlainSHA256 = job.manifest.Bytes, job.manifest.SHA256
	job.writeDir = filepath.Dir(job.path)
	to := job.path + job.partialSuffix()
	inPlace := job.manifest.N > 0
	if inPlace {
		to = plain
	}
	e := encryption{recipients: job.Recipients, compress: job.Compress, sum: job.manifest.SHA256, progress: func(done, total int64) {
		job.reachStep("encrypting")
		job.progress("encrypt", done, total)
	}}
	out, err := e.encryptFile(ctx, to, plain)
	if err != nil {
		return err
	}
	job.manifest.Bytes, job.manifest.SHA256 = out.Size, out.Hex()
	job.reachStep("remove plain copy")
	if inPlace {
		return job.renameCreated(plain, job.path+job.partialSuffix())
	}
	job.createdFiles = append(job.createdFiles, to)
	return job.removeFile(plain)
}

// publishFiles writes the manifest and gives both files their final names, in the order
// that [Folder.Create] describes.
func (job *createJob) publishFiles() error {
	b, err := job.manifest.encode()
	if err != nil {
		return err
	}
	if err := job.manifest.checkEncoded(b, job.path); err != nil {
		return err
	}
	manifestPath, suffix := job.path+manifestSuffix, job.partialSuffix()
	job.reachStep("write receipt")
	if err := fileio.WriteNew(manifestPath+suffix, b); err != nil {
		return err
	}
	job.createdFiles = append(job.createdFiles, manifestPath+suffix)
	dir := filepath.Dir(job.path)
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	job.reachStep("name file")
	if err := job.renameCreated(job.path+suffix, job.path); errors.Is(err, ErrExists) {
		return job.publishUnderNextName(err)
	} else if err != nil {
		return err
	}
	job.reachStep("sync file")
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	job.reachStep("name receipt")
	if err := job.renameCreated(manifestPath+suffix, manifestPath); err != nil {
		return err
	}
	job.reachStep("sync receipt")
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	job.reachStep("remove note")
	job.removeMarker()
	return nil
}

// renameCreated renames a file that this job created. It records the new name for cleanup
// even if the old name could not be removed.
func (job *createJob) renameCreated(from, to string) error {
	named, err := renameNoReplace(from, to, job.removeFile)
	if named {
		job.createdFiles = append(job.createdFiles, to)
	}
	return err
}

// removeCreated removes the job's files in reverse order, so that a manifest goes before
// its backup. The next sweep handles any that cannot be removed.
func (job *createJob) removeCreated() (err error) {
	for i := len(job.createdFiles) - 1; i >= 0; i-- {
		if e := job.removeFile(job.createdFiles[i]); e != nil && !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	if err == nil {
		job.removeMarker()
	}
	return err
}

// ConfigFile is the name of the configuration file in a store's folder.
const ConfigFile = "agentmbx.yaml"

// configToInclude returns the configuration file for a backup. It may contain secrets, so it is
// left out of one that is unencrypted or meant to be shared.
func (f *Folder) configToInclude() []byte {
	if len(f.Recipients) == 0 || f.Redact {
		return nil
	}
	return f.Config
}
