package backup

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// freeSpace returns the free bytes in dir and the size of its device, which is 0 if unknown.
func (f *Folder) freeSpace(dir string) (free, size int64, err error) {
	if f.Free != nil {
		free, err = f.Free(dir)
		return free, 0, err
	}
	return safefile.Space(dir)
}

func noSpaceError(dir string, need, free int64, what string) error {
	return fmt.Errorf("%w in %s %s: %s", ErrNoSpace, dir, what, space.Shortfall(need, free))
}

// checkSpaceForFile checks that a backup to a named file in dir fits. Unlike freeForBackup,
// it removes nothing.
func (f *Folder) checkSpaceForFile(ctx context.Context, src Source, dir string) error {
	copies := int64(1)
	if len(f.Recipients) > 0 { // the unencrypted copy is written to the backup folder
		if sameDevice(dir, f.Dir) {
			copies = 2
		} else if _, err := f.missingSpace(ctx, src, f.Dir, 1, space.Reserved); err != nil {
			return fmt.Errorf("%w; an unencrypted copy is written there first: free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", err)
		}
	}
	if _, err := f.missingSpace(ctx, src, dir, copies, space.Reserved); err != nil {
		return fmt.Errorf("%w; choose a file on a larger disk", err)
	}
	return nil
}

// CheckSpace returns [ErrNoSpace] unless a numbered backup of src fits without the removal of another.
func (f *Folder) CheckSpace(ctx context.Context, src Source) error {
	_, err := f.measureWithoutScratch(ctx, func() (int64, error) { return f.missingSpace(ctx, src, f.existingDir(), 1, space.Reserved) })
	return err
}

// checkSpaceAfterRestore checks that the backup after a restore fits, and leaves so much space
// that no last copy in list has to make way for mail.
func (f *Folder) checkSpaceAfterRestore(ctx context.Context, src Source, list []Entry) error {
	reserve := space.Reserved
	if !f.OlderInBucket && len(countedBackups(list)) > 0 && f.storeBytes() > 0 && sameDevice(f.Dir, f.StoreDir) {
		reserve = MailSpace
	}
	missing, err := f.measureWithoutScratch(ctx, func() (int64, error) { return f.missingSpace(ctx, src, f.Dir, 1, reserve) })
	if missing > 0 {
		err = fmt.Errorf("%w; the backup after a restore costs no last copy of an older one", err)
		advisor := &Reclaimer{Folder: f, short: shortage{spaceDeficit{missing, missing}, f.Dir}}
		// An ordinary backup needs less. Any error of this measurement has also ended the first.
		if stillMissing, _ := f.missingSpace(ctx, src, f.Dir, 1, space.Reserved); stillMissing == 0 && len(advisor.pickToRemove(advisor.short)) == 0 {
			const note = "; to take it although older ones may then make way for mail, run agentmbx relay backup"
			return &spaceError{err: err, note: note + advisor.replacedNote(false), advised: true}
		}
		return fmt.Errorf("%w; to take the backup once there is space, run agentmbx relay backup", advisor.Explain(err))
	}
	return err
}

// missingSpace returns the bytes that dir lacks for the given number of copies of src and the
// reserve, together with an [ErrNoSpace]. It returns 0 and nil if they fit.
func (f *Folder) missingSpace(ctx context.Context, src Source, dir string, copies int64, reserve func(disk int64) int64) (int64, error) {
	size, err := copySize(ctx, src)
	if err != nil {
		return 0, err
	}
	free, disk, err := f.freeSpace(dir)
	if err != nil {
		return 0, fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	need := copies*size + reserve(disk)
	if free >= need {
		return 0, nil
	}
	return need - free, noSpaceError(dir, need, free, "for a backup")
}

// explainDiskFull converts a disk-full error into an [ErrNoSpace] that names dir, so that it
// is not mistaken for the store's disk.
func explainDiskFull(err error, dir string) error {
	if space.IsFull(err) {
		return fmt.Errorf("%w in %s: the disk filled up during the backup, and the unfinished file was removed; free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", ErrNoSpace, dir)
	}
	return err
}

// storeDeviceFits reports whether the store's device has space to drill a backup of size bytes.
func (f *Folder) storeDeviceFits(size int64) bool {
	free, disk, err := f.freeSpace(f.StoreDir)
	return err == nil && free >= workSpace(size, 0, disk).Goal
}
