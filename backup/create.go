package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Create takes a backup of src, verifies it and returns its manifest. If file is empty,
// the backup is the next numbered one in the folder. Otherwise file is an absolute
// path; if it ends in a slash, the backup is named after its time inside that
// directory.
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
	m := &createJob{Folder: f, src: src, progress: progress, writeDir: f.Dir}
	m.manifest = Manifest{V: 1, Type: manifestType, At: began.UTC().Truncate(time.Millisecond), RelayKey: f.Key.String(),
		Fingerprint: f.Key.Fingerprint(), Version: f.Version, Encrypted: len(f.Recipients) > 0, Redacted: f.Redact}
	defer func() {
		if err != nil {
			err = explainDiskFull(errors.Join(f.explainNotWritable(err, m.writeDir), m.removeCreated()), m.writeDir)
		}
	}()
	if file == "" {
		err = m.prepareNumbered(ctx)
	} else {
		err = m.prepareNamed(ctx, file)
	}
	if err != nil {
		return Manifest{}, err
	}
	if err := m.writeVerified(ctx); err != nil {
		return Manifest{}, err
	}
	m.manifest.Took = max(f.now().Sub(began), 0)
	m.manifest.Verified = true
	if err := m.publishFiles(); err != nil {
		return Manifest{}, err
	}
	f.logger().Info("backup taken", "file", m.path, "bytes", m.manifest.Bytes, "items", m.manifest.Items, "encrypted", m.manifest.Encrypted, "took", m.manifest.Took.String())
	return m.manifest, nil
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
}

// prepareNumbered chooses the number and path of the folder's next backup, and frees space for it.
func (m *createJob) prepareNumbered(ctx context.Context) error {
	if err := m.prepareDir(); err != nil {
		return err
	}
	list, err := m.List(ctx)
	if err != nil {
		return err
	}
	if m.manifest.N, err = m.nextNumber(list); err != nil {
		return err
	}
	if m.manifest.Removed, err = m.freeForBackup(ctx, m.src); err != nil {
		return err
	}
	// Another relay in the same folder may have used this number in this second.
	for ; ; m.manifest.N++ {
		m.path = filepath.Join(m.Dir, m.Folder.backupName(m.manifest.At, m.manifest.N))
		if !slices.ContainsFunc(list, func(e Entry) bool { return e.Path == m.path && !e.Receipt.key.IsZero() && e.Receipt.key != m.Key }) {
			break
		}
	}
	m.plainPath = strings.TrimSuffix(m.path, ".age") + m.partialSuffix()
	if err := m.sweepBackup(m.path); err != nil { // a run may have been killed in this same second
		return err
	}
	return m.checkAbsent()
}

// prepareNamed checks the destination that the operator chose, and marks the backup as pending.
func (m *createJob) prepareNamed(ctx context.Context, file string) error {
	if !filepath.IsAbs(file) {
		return fmt.Errorf("%w: %s is not an absolute path", ErrRefused, file)
	}
	if strings.HasSuffix(file, "/") {
		file += "relay-" + m.manifest.At.Format("20060102T150405.000Z") + ".db"
		if m.manifest.Encrypted {
			file += ".age"
		}
	}
	m.path = filepath.Clean(file)
	dir := filepath.Dir(m.path)
	m.writeDir = dir
	st, err := os.Stat(dir)
	switch {
	case err != nil:
		return fmt.Errorf("check the destination folder: %w", err)
	case !st.IsDir():
		return fmt.Errorf("%w: %s is not a folder", ErrRefused, dir)
	}
	if err := m.checkName(dir, filepath.Base(m.path)); err != nil {
		return err
	}
	// Clean up after a crashed backup to the same file.
	if err := m.sweepBackup(m.path); err != nil {
		return err
	}
	if err := m.checkAbsent(); err != nil {
		return err
	}
	m.plainPath = m.path + m.partialSuffix()
	if m.manifest.Encrypted {
		m.writeDir = m.Dir
		if err := m.prepareDir(); err != nil {
			return err
		}
		m.plainPath = m.plainCopyPath()
		if err := m.removeOwnFile(m.plainPath); err != nil { // left by a run that was killed
			return err
		}
	}
	if err := m.checkSpaceForFile(ctx, m.src, dir); err != nil {
		return err
	}
	m.writeMarker()
	return nil
}

// writeVerified copies, verifies and encrypts the store under a temporary name, and fills
// in the manifest.
func (m *createJob) writeVerified(ctx context.Context) error {
	m.reachStep("copy")
	if err := m.copyStore(ctx, m.plainPath); err != nil {
		return err
	}
	m.reachStep("verify")
	v := &verification{path: m.plainPath, oneCore: true, VerifyOptions: VerifyOptions{Key: m.Key, Scratch: m.StoreDir, Now: m.now, Progress: func(stage string, done, total int64) {
		m.reachStep("verify " + stage)
		m.progress("verify: "+stage, done, total)
	}}}
	v.beforeSorting = func(size int64) error { return m.freeForSorting(ctx, size) }
	report, err := v.runAndReport(ctx)
	if err != nil {
		return err
	}
	if !report.Good {
		return fmt.Errorf("the new copy failed verification, so the store itself may be damaged: %w: %s", ErrBad, report.Fault())
	}
	m.manifest.Epoch, m.manifest.Schema, m.manifest.Contents = report.Info.Epoch, report.Info.Schema, report.Contents
	m.manifest.Items, m.manifest.ItemBytes, m.manifest.Enrolments = report.Totals.Items, report.Totals.Bytes, report.Totals.Enrolments
	m.manifest.Bytes, m.manifest.SHA256 = report.Bytes, report.SHA256
	m.manifest.File = m.path
	m.manifest.Restore = RestoreCommand(m.path, m.StoreDir, m.manifest.Encrypted)
	if m.manifest.Encrypted {
		return m.encryptCopy(ctx, m.plainPath)
	}
	return nil
}

func (m *createJob) copyStore(ctx context.Context, plain string) error {
	// A failed Copy removes its own file. Record the file only on success, so that cleanup
	// never removes one that existed before.
	if err := m.src.Copy(ctx, plain, sqlite.CopyOptions{Redact: m.Redact, Config: m.configToInclude(), Progress: func(done, total int64) {
		m.reachStep("copying")
		m.progress("copy", done, total)
	}}); err != nil {
		return err
	}
	m.createdFiles = append(m.createdFiles, plain)
	return safefile.Sync(filepath.Dir(plain))
}

func (m *createJob) encryptCopy(ctx context.Context, plain string) error {
	m.reachStep("encrypt")
	m.manifest.PlainBytes, m.manifest.PlainSHA256 = m.manifest.Bytes, m.manifest.SHA256
	m.writeDir = filepath.Dir(m.path)
	to := m.path + m.partialSuffix()
	inPlace := m.manifest.N > 0
	if inPlace {
		to = plain
	}
	out, err := encryptFile(ctx, to, plain, m.manifest.SHA256, m.Recipients, func(done, total int64) {
		m.reachStep("encrypting")
		m.progress("encrypt", done, total)
	})
	if err != nil {
		return err
	}
	m.manifest.Bytes, m.manifest.SHA256 = out.n, out.hex()
	m.reachStep("remove plain copy")
	if inPlace {
		return m.renameCreated(plain, m.path+m.partialSuffix())
	}
	m.createdFiles = append(m.createdFiles, to)
	return m.removeFile(plain)
}

// publishFiles writes the manifest and gives both files their final names, in the order
// that [Folder.Create] describes.
func (m *createJob) publishFiles() error {
	b, err := m.manifest.encode()
	if err != nil {
		return err
	}
	if err := m.manifest.checkEncoded(b, m.path); err != nil {
		return err
	}
	receipt, suffix := m.path+manifestSuffix, m.partialSuffix()
	m.reachStep("write receipt")
	if err := writeNew(receipt+suffix, b); err != nil {
		return err
	}
	m.createdFiles = append(m.createdFiles, receipt+suffix)
	dir := filepath.Dir(m.path)
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	m.reachStep("name file")
	if err := m.renameCreated(m.path+suffix, m.path); err != nil {
		return err
	}
	m.reachStep("sync file")
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	m.reachStep("name receipt")
	if err := m.renameCreated(receipt+suffix, receipt); err != nil {
		return err
	}
	m.reachStep("sync receipt")
	if err := safefile.Sync(dir); err != nil {
		return err
	}
	m.reachStep("remove note")
	m.removeMarker()
	return nil
}

// renameCreated renames a file that this job created. It records the new name for cleanup
// even if the old name could not be removed.
func (m *createJob) renameCreated(from, to string) error {
	named, err := renameNoReplace(from, to, m.removeFile)
	if named {
		m.createdFiles = append(m.createdFiles, to)
	}
	return err
}

// removeCreated removes the job's files in reverse order, so that a manifest goes before
// its backup. The next sweep handles any that cannot be removed.
func (m *createJob) removeCreated() (err error) {
	for i := len(m.createdFiles) - 1; i >= 0; i-- {
		if e := m.removeFile(m.createdFiles[i]); e != nil && !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	if err == nil {
		m.removeMarker()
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
