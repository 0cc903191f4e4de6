package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/display"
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
	return fmt.Errorf("%w in %s %s: %s needed, %d MiB free", ErrNoSpace, dir, what, mebibytes(need), max(free, 0)>>20)
}

// mebibytes formats n, rounding up so that freeing the stated amount is enough.
func mebibytes(n int64) string { return fmt.Sprintf("%d MiB", (n+1<<20-1)>>20) }

// checkSpaceForFile checks that a backup to a named file in dir fits. Unlike freeForBackup,
// it removes nothing.
func (f *Folder) checkSpaceForFile(ctx context.Context, src Source, dir string) error {
	copies := int64(1)
	if len(f.Recipients) > 0 { // the unencrypted copy is written to the backup folder
		if sameDevice(dir, f.Dir) {
			copies = 2
		} else if _, err := f.missingSpace(ctx, src, f.Dir, 1, reservedSpace); err != nil {
			return fmt.Errorf("%w; an unencrypted copy is written there first: free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", err)
		}
	}
	if _, err := f.missingSpace(ctx, src, dir, copies, reservedSpace); err != nil {
		return fmt.Errorf("%w; choose a file on a larger disk", err)
	}
	return nil
}

// checkSpaceAfterRestore checks that the backup after a restore fits, and leaves so much space
// that none of the backups in list has to make way for mail.
func (f *Folder) checkSpaceAfterRestore(ctx context.Context, src Source, list []Entry) error {
	reserve := reservedSpace
	if len(countedBackups(list)) > 0 && f.storeBytes() > 0 && sameDevice(f.Dir, f.StoreDir) {
		reserve = MailSpace
	}
	missing, err := f.measureWithoutScratch(ctx, func() (int64, error) { return f.missingSpace(ctx, src, f.Dir, 1, reserve) })
	if missing > 0 {
		return fmt.Errorf("%w; the backup after a restore removes no older one: free up space there, or run agentmbx relay backup, which does", err)
	}
	return err
}

// missingSpace returns the bytes that dir lacks for the given number of copies of src and the
// reserve, together with an [ErrNoSpace]. It returns 0 and nil if they fit.
func (f *Folder) missingSpace(ctx context.Context, src Source, dir string, copies int64, reserve func(disk int64) int64) (int64, error) {
	usage, err := src.Size(ctx)
	if err != nil {
		return 0, err
	}
	free, size, err := f.freeSpace(dir)
	if err != nil {
		return 0, fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	need := copies*(usage.Data+usage.Log-usage.Reusable) + reserve(size) // every page in the WAL may be new
	if free >= need {
		return 0, nil
	}
	return need - free, noSpaceError(dir, need, free, "for a backup")
}

// explainDiskFull converts a disk-full error into an [ErrNoSpace] that names dir, so that it
// is not mistaken for the store's disk.
func explainDiskFull(err error, dir string) error {
	if isDiskFull(err) {
		return fmt.Errorf("%w in %s: the disk filled up during the backup, and the unfinished file was removed; free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", ErrNoSpace, dir)
	}
	return err
}

// ReplacedNote returns a clause about the stores that [ListReplaced] lists, to append to a message
// about disk space. It is "" if there are none, and has no paths.
func ReplacedNote(storeDir string) string {
	list, err := ListReplaced(storeDir)
	if err != nil {
		return "; the rollback folder cannot be read, and may hold replaced stores"
	}
	if len(list) == 0 {
		return ""
	}
	var size int64
	for _, s := range list {
		size += s.Bytes
	}
	return "; replaced stores from before restores or upgrades use " + display.Size(size) + ": remove them with agentmbx relay backups prune --replaced"
}

// ExplainSpace appends the [ReplacedNote] to an error about disk space that lacks it. It returns
// any other error unchanged.
func ExplainSpace(err error, storeDir string) error {
	aboutSpace := errors.Is(err, ErrNoSpace) || isDiskFull(err)
	if !aboutSpace || errors.As(err, new(*spaceError)) {
		return err
	}
	if note := ReplacedNote(storeDir); note != "" {
		return &spaceError{err, note}
	}
	return err
}

type spaceError struct {
	err  error
	note string
}

func (e *spaceError) Error() string { return e.err.Error() + e.note }
func (e *spaceError) Unwrap() error { return e.err }

// journalAllowance is for the journal of a restore and the write-ahead log of a drill.
const journalAllowance = 4 << 20

// sortSpace estimates the temporary files that checking a store with these rows needs.
// Smaller sorts than SQLite's cache stay in memory.
func sortSpace(rows map[string]int64) int64 {
	const dedupBytes, itemBytes, cache = 170, 100, 4 << 20
	n := rows["dedup"]*dedupBytes + (rows["items"]+rows["quarantine"])*itemBytes
	if n < cache {
		return 0
	}
	return n
}

// restoreSpace is the free space required to restore a backup of size bytes.
func restoreSpace(size int64) int64 { return size + journalAllowance }

// DrillSpace is the free space required to drill a backup of size bytes without mail
// being refused meanwhile. disk is the size of the device, 0 if unknown.
func DrillSpace(size, disk int64) int64 { return restoreSpace(size) + reservedSpace(disk) }

// MailSpace is the free space below which old backups on the store's device are
// removed: twice the level at which mail is refused.
func MailSpace(disk int64) int64 { return 2 * reservedSpace(disk) }

// storeDeviceFits reports whether the store's device has space to drill a backup of size bytes.
func (f *Folder) storeDeviceFits(size int64) bool {
	free, disk, err := f.freeSpace(f.StoreDir)
	return err == nil && free >= restoreSpace(size)+MailSpace(disk)
}

func isDiskFull(err error) bool {
	return errors.Is(err, store.ErrFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
