package backup

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
)

// reservedSpace returns the bytes that a backup must leave free on a device of the given
// size, so that the store keeps accepting mail. A size of 0 means unknown, and gives the
// largest reserve.
func reservedSpace(size int64) int64 {
	if size <= 0 {
		size = math.MaxInt64
	}
	return store.LeastFree(size)
}

// freeSpace returns the free bytes in dir and the size of its device, which is 0 if unknown.
func (f *Folder) freeSpace(dir string) (free, size int64, err error) {
	if f.Free != nil {
		free, err = f.Free(dir)
		return free, 0, err
	}
	return safefile.Space(dir)
}

func noSpaceError(dir string, need, free int64, what string) error {
	return fmt.Errorf("%w in %s %s: %s needed, %s free", ErrNoRoom, dir, what, mebibytes(need), mebibytes(free))
}

// mebibytes formats n, rounding up so that freeing the stated amount is enough.
func mebibytes(n int64) string { return fmt.Sprintf("%d MiB", (n+1<<20-1)>>20) }

// freeForBackup checks, before anything is written, that a backup of src fits into the
// folder. It removes older backups if that is enough, but never the newest good one.
func (f *Folder) freeForBackup(ctx context.Context, src Source) (removed []string, err error) {
	missing, short := f.missingSpace(ctx, src, f.Dir, 1)
	if missing == 0 {
		return nil, short
	}
	done, err := f.evictBackups(ctx, spaceDeficit{missing, missing}, "its space is needed for the next backup")
	for _, d := range done {
		removed = append(removed, d.Path)
	}
	if err == nil && len(done) == 0 {
		err = fmt.Errorf("%w; free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", short)
		if replaced := filepath.Join(f.StoreDir, rollbackFolder); sameDevice(replaced, f.Dir) {
			err = fmt.Errorf("%w; the stores in %s can be removed once you no longer need to undo a restore", err, replaced)
		}
	}
	return removed, err
}

// freeForSorting removes older backups if neither the store's device nor the folder's has
// size bytes to spare for verifying a new one.
func (m *createJob) freeForSorting(ctx context.Context, size int64) error {
	m.manifest.SortBytes = size
	if size == 0 || m.manifest.N == 0 || m.storeDeviceFits(size) {
		return nil
	}
	free, disk, err := m.freeSpace(m.Dir)
	if err != nil {
		return fmt.Errorf("check the free space in %s: %w", m.Dir, err)
	}
	missing := size + reservedSpace(disk) - free
	done, err := m.evictBackups(ctx, spaceDeficit{missing, missing}, "its space is needed to verify the next backup")
	for _, d := range done {
		m.manifest.Removed = append(m.manifest.Removed, d.Path)
	}
	return err
}

// checkSpaceForFile checks that a backup to a named file in dir fits. Unlike freeForBackup,
// it removes nothing.
func (f *Folder) checkSpaceForFile(ctx context.Context, src Source, dir string) error {
	copies := int64(1)
	if len(f.Recipients) > 0 { // the unencrypted copy is written to the backup folder
		if sameDevice(dir, f.Dir) {
			copies = 2
		} else if _, err := f.missingSpace(ctx, src, f.Dir, 1); err != nil {
			return fmt.Errorf("%w; an unencrypted copy is written there first: free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", err)
		}
	}
	if _, err := f.missingSpace(ctx, src, dir, copies); err != nil {
		return fmt.Errorf("%w; choose a file on a larger disk", err)
	}
	return nil
}

// missingSpace returns the bytes that dir lacks for the given number of copies of src,
// together with an [ErrNoRoom]. It returns 0 and nil if they fit.
func (f *Folder) missingSpace(ctx context.Context, src Source, dir string, copies int64) (int64, error) {
	z, err := src.Size(ctx)
	if err != nil {
		return 0, err
	}
	free, size, err := f.freeSpace(dir)
	if err != nil {
		return 0, fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	need := copies*(z.Data+z.Log-z.Reusable) + reservedSpace(size) // every page in the WAL may be new
	if free >= need {
		return 0, nil
	}
	return need - free, noSpaceError(dir, need, free, "for a backup")
}

func sameDevice(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// explainDiskFull converts a disk-full error into an [ErrNoRoom] that names dir, so that it
// is not mistaken for the store's disk.
func explainDiskFull(err error, dir string) error {
	if isDiskFull(err) {
		return fmt.Errorf("%w in %s: the disk filled up during the backup, and the unfinished file was removed; free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", ErrNoRoom, dir)
	}
	return err
}
