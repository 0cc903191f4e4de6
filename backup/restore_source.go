package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
)

// checkSource refuses a source that is not a regular file or is the store itself. It reads
// no content.
func (job *restoreJob) checkSource() error {
	if job.Stream != nil {
		return nil
	}
	st, err := os.Lstat(job.File)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("no backup at %s: %w; list the backups with agentmbx relay backups", job.Source, fs.ErrNotExist)
	case err != nil:
		return err
	case st.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s: %w: it is a symbolic link: use the path of its target", job.Source, ErrBad)
	case st.IsDir():
		return fmt.Errorf("%s: %w: it is a folder: use the path of a backup file in it", job.Source, ErrBad)
	case !st.Mode().IsRegular():
		return fmt.Errorf("%s: %w: it is not a regular file", job.Source, ErrBad)
	}
	if live, err := os.Lstat(job.dbPath); err == nil && os.SameFile(live, st) {
		return fmt.Errorf("%w: %s is the store itself: choose a backup from agentmbx relay backups", ErrRefused, job.Source)
	}
	return nil
}

// verifySource verifies the backup. It copies or decrypts it into the file that becomes the
// new store, and checks that file.
func (job *restoreJob) verifySource(ctx context.Context) (err error) {
	if job.Verified != nil {
		job.report = *job.Verified
		job.report.File = job.Source
		return nil
	}
	copying := Copying{Stream: job.Stream, Cache: job.checked}
	copying.DecryptTo = func(r Report, plain io.Writer) (string, error) {
		if err := job.requireFree(ctx, r.Bytes); err != nil {
			return "", err
		}
		return job.newPath, job.copySource(ctx, r, plain)
	}
	copying.CopyTo = func(size int64, read func(io.Writer) error) (string, error) {
		need := size + journalEstimate
		if wal, err := os.Lstat(job.dbPath + "-wal"); err == nil { // not checkpointed yet
			need += wal.Size()
		}
		if job.requireFree(ctx, need) != nil { // report a bad backup before a full disk
			return "", read(io.Discard)
		}
		err := job.createCopy(read)
		job.beganWriting = err != nil
		return job.newPath, err
	}
	o := VerifyOptions{Name: job.Source, Identities: job.Identities, Scratch: job.workDir, Progress: job.Progress, Now: job.Now}
	job.report, err = VerifyCopy(ctx, job.File, o, copying)
	job.report.File = job.Source
	// Package sqlite puts the path of the file that it checked into its messages.
	showSource := strings.NewReplacer(job.newPath, job.Source, job.File, job.Source)
	for i, c := range job.report.Checks {
		job.report.Checks[i].Text = showSource.Replace(c.Text)
	}
	for i, c := range job.report.Inconclusive { // Report.Damage compares the two lists
		job.report.Inconclusive[i].Text = showSource.Replace(c.Text)
	}
	job.checked.Remember(job.report)
	if job.Record != nil {
		job.Record(job.report, err)
	}
	return err
}

// copySource copies or decrypts the backup into the work folder, and to plain as
// well. The file must still have the hash in r.
func (job *restoreJob) copySource(ctx context.Context, r Report, plain io.Writer) error {
	return job.createCopy(func(out io.Writer) error { return job.readSource(ctx, r, io.MultiWriter(out, plain)) })
}

func (job *restoreJob) readSource(ctx context.Context, r Report, out io.Writer) error {
	in, size, err := job.openSource(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	read := fileio.NewDigest()
	tee := &fileio.ErrorReader{Reader: io.TeeReader(in, read)}
	from := &fileio.ErrorReader{Reader: tee}
	if r.Encrypted {
		if from.Reader, err = age.Decrypt(tee, job.Identities...); err != nil {
			return fmt.Errorf("%s: %w", job.Source, tee.ClassifyError(err))
		}
	}
	if _, err := fileio.CopyStream(ctx, out, from, func(n int64) { job.Progress("copy", n, size) }); r.Encrypted && from.Err != nil {
		return fmt.Errorf("%s: %w", job.Source, tee.ClassifyError(from.Err))
	} else if err != nil {
		return fmt.Errorf("copy %s: %w", job.Source, err)
	}
	if _, err := fileio.CopyStream(ctx, io.Discard, tee, nil); err != nil { // hash any bytes after the end of the age payload
		return err
	}
	if read.Hex() != r.SHA256 {
		return fmt.Errorf("%s: %w: the file changed during the restore", job.Source, ErrBad)
	}
	return nil
}

// openSource opens the backup to restore, and returns its size.
func (job *restoreJob) openSource(ctx context.Context) (io.ReadCloser, int64, error) {
	if job.Stream != nil {
		return job.Stream.Open(ctx), job.Stream.Manifest.Bytes, nil
	}
	file, info, err := fileio.OpenRegular(job.File)
	if err != nil {
		return nil, 0, err
	}
	return file, info.Size(), nil
}
