package restore

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// workingCopy is the state of the copy of the backup that becomes the new store.
type workingCopy struct {
	written  bool
	migrated bool
	sum      uint32       // its CRC-32, which takes the place of further checks until the merge
	config   []byte       // the backup's configuration file, once migrated is set
	sync     func() error // waits until it is on disk; may be nil
}

func (c *workingCopy) awaitSync() error {
	if c.sync == nil {
		return nil
	}
	return c.sync()
}

// prepareCopy makes sure that the work folder has a migrated copy of the backup. It keeps an
// earlier copy that is unchanged.
func (j *job) prepareCopy(ctx context.Context) error {
	intact, err := j.isCopyIntact(ctx)
	if err == nil && !intact {
		err = j.replaceCopy(ctx)
	}
	if err != nil || j.copy.migrated {
		return err
	}
	schema := j.report.Info.Schema
	if j.copy.config, err = sqlite.TakeConfig(j.newPath, schema); err != nil {
		return err
	}
	if err := sqlite.MigrateVerified(ctx, j.newPath, schema); err != nil {
		return fmt.Errorf("prepare the restored store: %w", err)
	}
	j.copy.migrated = true
	j.copy.sum, err = checksumFile(ctx, j.newPath)
	return err
}

func (j *job) isCopyIntact(ctx context.Context) (bool, error) {
	if !j.copy.written {
		return false, nil
	}
	if sidecars, err := sqlite.Sidecars(j.newPath); len(sidecars) > 0 || err != nil {
		return false, err
	}
	sum, err := checksumFile(ctx, j.newPath)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return sum == j.copy.sum, err
}

// replaceCopy removes any earlier copy, and copies the backup.
func (j *job) replaceCopy(ctx context.Context) error {
	// A full disk can leave a journal behind, which SQLite would apply to the new copy.
	if err := errors.Join(j.copy.awaitSync(), os.RemoveAll(j.newPath), os.RemoveAll(j.newPath+"-journal")); err != nil {
		return err
	}
	if err := j.copySource(ctx, j.report, io.Discard); err != nil {
		return err
	}
	intact, err := j.isCopyIntact(ctx)
	if err == nil && !intact {
		return fmt.Errorf("the copy of the backup in %s differs from what was written: check the disk", j.StoreDir)
	}
	return err
}

func checksumFile(ctx context.Context, path string) (uint32, error) {
	f, _, err := fileio.OpenRegular(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	sum := crc32.NewIEEE()
	_, err = fileio.CopyStream(ctx, sum, f, nil)
	return sum.Sum32(), err
}

// createCopy creates the file that becomes the new store, and has fill write its content.
func (j *job) createCopy(fill func(io.Writer) error) error {
	return j.runStep("copy", func() error {
		out, err := safefile.OpenOwned(j.newPath, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		sum := crc32.NewIEEE()
		if err := fill(io.MultiWriter(copyWriter{out, j.onStep}, sum)); err != nil {
			return errors.Join(err, out.Close())
		}
		// Flush in the background: the checks that follow need the CPU, not the disk.
		flush := sync.OnceValue(func() error { return errors.Join(out.Sync(), out.Close()) })
		go flush()
		j.copy = workingCopy{written: true, sum: sum.Sum32(), sync: flush}
		return checkNoSidecars(j.newPath)
	})
}

// copyWriter lets tests fail or kill a restore in the middle of its copy.
type copyWriter struct {
	file   *os.File
	onStep func(name string, done bool) error
}

func (c copyWriter) Write(p []byte) (int, error) {
	n, err := c.file.Write(p)
	if err == nil && c.onStep != nil {
		err = c.onStep("copying", false)
	}
	return n, err
}

// checkNoSidecars returns an error if the database at path has SQLite side files.
func checkNoSidecars(path string) error {
	sidecars, err := sqlite.Sidecars(path)
	if err == nil && len(sidecars) > 0 {
		err = fmt.Errorf("unexpected file %s beside the new copy", sidecars[0])
	}
	return err
}
