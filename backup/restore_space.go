package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// checkSpace checks that what remains to be written fits. The size of the merge's journal
// is an estimate; if the disk fills after all, the store is unchanged.
func (job *restoreJob) checkSpace(ctx context.Context) error {
	need := min(job.report.Bytes, journalEstimate)
	if !job.copy.migrated {
		need += sqlite.RestoreSpace(job.report.Info.Schema, job.report.Rows)
	}
	if !job.copy.written {
		need += job.report.Bytes
	}
	if old := job.currentSize(); old > 0 && job.mustCopyCurrent() {
		need += old
	}
	return job.requireFree(ctx, need)
}

// currentSize returns the size of the current store with its WAL.
func (job *restoreJob) currentSize() (size int64) {
	for _, suffix := range []string{"", "-wal"} {
		if st, err := os.Lstat(job.dbPath + suffix); err == nil {
			size += st.Size()
		}
	}
	return size
}

// warnIfFull adds a warning if the copy of the backup has left too little space for new mail.
func (job *restoreJob) warnIfFull() error {
	if !job.current.exists || job.Remote != nil {
		return nil
	}
	free, reserved, err := job.measureSpace()
	if err == nil && free < reserved {
		missing := 2*reserved - free
		job.addWarning("the restore leaves the disk nearly full: free up %s, or new mail will be refused or displace older backups%s",
			space.Mebibytes(missing), job.Reclaimer.AdviceForMissing(job.StoreDir, missing))
	}
	return err
}

// measureSpace returns the free bytes on the store's disk, and the level below which mail is refused.
func (job *restoreJob) measureSpace() (free, reserved int64, err error) {
	if free, err = job.Free(job.StoreDir); err != nil {
		return 0, 0, fmt.Errorf("check the free space in %s: %w", job.StoreDir, err)
	}
	_, disk, _ := safefile.Space(job.StoreDir) // an unknown size gives the largest reserve
	return free, space.Reserved(disk), nil
}

// spaceForMail returns the bytes that the mail in the current store or the bucket may add to the new store.
// It leaves some space for new mail, which the relay would otherwise refuse or remove backups for.
func (job *restoreJob) spaceForMail() (int64, error) {
	free, reserved, err := job.measureSpace()
	if err != nil {
		return 0, err
	}
	if job.current.exists && !job.current.copied && !job.canLink() { // the rollback copy is written later
		free -= job.currentSize()
	}
	return max(free-mergeReserve(reserved), minSpaceForMail), nil
}

// mergeReserve returns the space that merged mail must leave free, given the level below which mail is refused.
func mergeReserve(reserved int64) int64 { return reserved*5/4 + journalEstimate }

// minSpaceForMail lets a few hundred messages be preserved on any disk that can hold them.
const minSpaceForMail = 1 << 20

// mustCopyCurrent reports whether the restore needs a copy of the current store, to read it
// or to keep it for a rollback.
func (job *restoreJob) mustCopyCurrent() bool {
	if job.dryRun && job.Serving == nil && !job.hasNoSidecars() {
		return true
	}
	return job.current.copied || !job.canLink()
}

// journalEstimate covers the pages that a typical merge changes.
const journalEstimate = 1 << 20

// requireFree returns [ErrNoSpace] unless size more bytes can be written, if necessary after
// local copies of backups have been dropped.
func (job *restoreJob) requireFree(ctx context.Context, size int64) error {
	var sort int64
	if !job.copy.written {
		sort = min(SortBytesOf(job.File), size)
	}
	job.Reclaimer.FreeFor(ctx, job.StoreDir, func(disk int64) space.Need {
		need := space.Need{Least: size, Goal: space.ForCopy(size+sort, disk).Goal}
		if job.Serving != nil {
			need.Least = space.ForCopy(size, disk).Least
		}
		return need
	})
	free, reserved, err := job.measureSpace()
	if err != nil {
		return err
	}
	if job.Serving != nil {
		size += reserved
	}
	if free < size {
		return fmt.Errorf("%w in %s for a restore: %s", ErrNoSpace, job.StoreDir, space.Shortfall(size, free))
	}
	return nil
}

// freeForMail drops local copies of backups until all the mail of the current store could be merged.
// Only the merge finds out how much of it the backup already has.
func (job *restoreJob) freeForMail(ctx context.Context) {
	mail := job.currentSize()
	if t := job.receipt.Before; t != nil && job.current.isIntact() {
		const rowBytes = 1 << 10 // for an item's indexes and its dedup row
		mail = min(mail, t.Bytes+t.Bytes/4+t.Items*rowBytes)
	}
	job.Reclaimer.FreeFor(ctx, job.StoreDir, func(disk int64) space.Need { return space.Need{Goal: mail + mergeReserve(space.Reserved(disk))} })
}

// canLink reports whether the file system supports hard links.
func (job *restoreJob) canLink() bool {
	probe := filepath.Join(job.workDir, "probe")
	return job.link(job.dbPath, probe) == nil && os.Remove(probe) == nil
}
