package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/fileio"
)

// checkSource refuses a source that is not a regular file or is the store itself. It reads
// no content.
func (j *job) checkSource() error {
	if j.stream != nil {
		return nil
	}
	st, err := os.Lstat(j.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("no backup at %s: %w; list the backups with agentmbx relay backups", j.source, fs.ErrNotExist)
	case err != nil:
		return err
	case st.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s: %w: it is a symbolic link: use the path of its target", j.source, backup.ErrBad)
	case st.IsDir():
		return fmt.Errorf("%s: %w: it is a folder: use the path of a backup file in it", j.source, backup.ErrBad)
	case !st.Mode().IsRegular():
		return fmt.Errorf("%s: %w: it is not a regular file", j.source, backup.ErrBad)
	}
	if live, err := os.Lstat(j.dbPath); err == nil && os.SameFile(live, st) {
		return fmt.Errorf("%w: %s is the store itself: choose a backup from agentmbx relay backups", backup.ErrRefused, j.source)
	}
	return nil
}

// verifySource verifies the backup. It copies or decrypts it into the file that becomes the
// new store, and checks that file.
func (j *job) verifySource(ctx context.Context) (err error) {
	if j.Verified != nil {
		j.report = *j.Verified
		j.report.File = j.source
		return nil
	}
	copying := backup.Copying{Stream: j.stream, Cache: j.Checked}
	copying.DecryptTo = func(r backup.Report, plain io.Writer) (string, error) {
		if err := j.requireFree(ctx, j.sizes.Plain); err != nil {
			return "", err
		}
		return j.newPath, j.copySource(ctx, r, plain)
	}
	copying.CopyTo = func(size int64, read func(io.Writer) error) (string, error) {
		need := size + journalEstimate
		if wal, err := os.Lstat(j.dbPath + "-wal"); err == nil { // not checkpointed yet
			need += wal.Size()
		}
		if j.requireFree(ctx, need) != nil { // report a bad backup before a full disk
			return "", read(io.Discard)
		}
		err := j.createCopy(read)
		j.beganWriting = err != nil
		return j.newPath, err
	}
	o := backup.VerifyOptions{Name: j.source, Identities: j.Identities, Scratch: j.workDir, Progress: j.Progress, Now: j.Now}
	j.report, err = backup.VerifyCopy(ctx, j.path, o, copying)
	j.report.File = j.source
	// Package sqlite puts the path of the file that it checked into its messages.
	showSource := strings.NewReplacer(j.newPath, j.source, j.path, j.source)
	for i, c := range j.report.Checks {
		j.report.Checks[i].Text = showSource.Replace(c.Text)
	}
	for i, c := range j.report.Inconclusive { // Report.Damage compares the two lists
		j.report.Inconclusive[i].Text = showSource.Replace(c.Text)
	}
	j.Checked.Remember(j.report)
	if !j.restorer.fileOnly {
		j.restorer.recordCheck(ctx, j.report, err)
	}
	return err
}

// copySource copies or decrypts the backup into the work folder, and to plain as
// well. The file must still have the hash in r.
func (j *job) copySource(ctx context.Context, r backup.Report, plain io.Writer) error {
	return j.createCopy(func(out io.Writer) error { return j.readSource(ctx, r, io.MultiWriter(out, plain)) })
}

func (j *job) readSource(ctx context.Context, r backup.Report, out io.Writer) error {
	in, err := j.openSource(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	read := fileio.NewDigest()
	tee := io.TeeReader(in, read)
	from := &fileio.ErrorReader{Reader: tee}
	if r.Encrypted {
		plain, err := fileio.Decrypt(tee, j.Identities, r.PlainBytesInManifest())
		if err != nil {
			return fmt.Errorf("%s: %w", j.source, err)
		}
		if plain.Size > j.sizes.Plain { // the space checks would not hold
			return fmt.Errorf("the size of %s changed during the restore: try again", j.source)
		}
		from.Reader = plain
	}
	if _, err := fileio.CopyStream(ctx, out, from, func(n int64) { j.Progress("copy", n, j.sizes.Plain) }); r.Encrypted && from.Err != nil {
		return fmt.Errorf("%s: %w", j.source, from.Err)
	} else if err != nil {
		return fmt.Errorf("copy %s: %w", j.source, err)
	}
	if _, err := fileio.CopyStream(ctx, io.Discard, tee, nil); err != nil { // hash any bytes after the end of the age payload
		return err
	}
	if read.Hex() != r.SHA256 {
		return fmt.Errorf("%s: %w: the file changed during the restore", j.source, backup.ErrBad)
	}
	return nil
}

// openSource opens the backup to restore.
func (j *job) openSource(ctx context.Context) (io.ReadCloser, error) {
	if j.stream != nil {
		return j.stream.Open(ctx), nil
	}
	file, _, err := fileio.OpenRegular(j.path)
	if err != nil {
		return nil, err
	}
	return file, nil
}
