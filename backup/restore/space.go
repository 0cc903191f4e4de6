package restore

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// checkSpace checks that what remains to be written fits. The size of the merge's journal
// is an estimate; if the disk fills after all, the store is unchanged.
func (j *job) checkSpace(ctx context.Context) error {
	need := min(j.sizes.Plain, journalEstimate)
	if !j.copy.migrated {
		need += sqlite.RestoreSpace(j.report.Info.Schema, j.report.Rows)
	}
	if !j.copy.written {
		need += j.sizes.Plain
	}
	if old := j.currentSize(); old > 0 && j.mustCopyCurrent() {
		need += old
	}
	return j.requireFree(ctx, need)
}

// measureSource returns the sizes of the backup to restore.
func (j *job) measureSource() backup.Sizes {
	if j.stream != nil {
		return j.stream.Manifest.Sizes()
	}
	return backup.SizesOf(j.path, j.Identities)
}

// currentSize returns the size of the current store with its WAL.
func (j *job) currentSize() (size int64) {
	for _, suffix := range []string{"", "-wal"} {
		if st, err := os.Lstat(j.dbPath + suffix); err == nil {
			size += st.Size()
		}
	}
	return size
}

// warnIfFull adds a warning if the copy of the backup has left too little space for new mail.
func (j *job) warnIfFull() error {
	if !j.current.exists || j.Database != nil {
		return nil
	}
	free, reserved, err := j.measureSpace()
	if err == nil && free < reserved {
		missing := 2*reserved - free
		j.addWarning("the restore leaves the disk nearly full: free up %s, or new mail will be refused or displace older backups%s",
			space.Mebibytes(missing), j.Reclaimer.AdviceForMissing(j.StoreDir, missing))
	}
	return err
}

// measureSpace returns the free bytes on the store's disk, and the level below which mail is refused.
func (j *job) measureSpace() (free, reserved int64, err error) {
	if free, err = j.Free(j.StoreDir); err != nil {
		return 0, 0, fmt.Errorf("check the free space in %s: %w", j.StoreDir, err)
	}
	_, disk, _ := safefile.Space(j.StoreDir) // an unknown size gives the largest reserve
	return free, space.Reserved(disk), nil
}

// spaceForMail returns the bytes that the mail in the current store or the bucket may add to the new store.
// It leaves some space for new mail, which the relay would otherwise refuse or remove backups for.
func (j *job) spaceForMail() (int64, error) {
	free, reserved, err := j.measureSpace()
	if err != nil {
		return 0, err
	}
	if j.current.exists && !j.current.copied && !j.canLink() { // the rollback copy is written later
		free -= j.currentSize()
	}
	if !j.current.exists && j.Database == nil { // the first start creates the reserve file, which takes up to this much
		free -= reserved / 2
	}
	return max(free-mergeReserve(reserved), minSpaceForMail), nil
}

// mergeReserve returns the space that merged mail must leave free, given the level below which mail is refused.
func mergeReserve(reserved int64) int64 { return reserved*5/4 + journalEstimate }

// minSpaceForMail lets a few hundred messages be preserved on any disk that can hold them.
const minSpaceForMail = 1 << 20

// mustCopyCurrent reports whether the restore needs a copy of the current store, to read it
// or to keep it for a rollback.
func (j *job) mustCopyCurrent() bool {
	if j.DryRun && j.Serving == nil && !j.hasNoSidecars() {
		return true
	}
	return j.current.copied || !j.canLink()
}

// journalEstimate covers the pages that a typical merge changes.
const journalEstimate = 1 << 20

// requireFree returns [backup.ErrNoSpace] unless size more bytes can be written, if necessary after
// local copies of backups have been dropped.
func (j *job) requireFree(ctx context.Context, size int64) error {
	var sort int64
	if !j.copy.written {
		sort = min(j.sizes.Sort, size)
	}
	j.Reclaimer.FreeFor(ctx, j.StoreDir, func(disk int64) space.Need {
		need := space.Need{Least: size, Goal: space.ForCopy(size+sort, disk).Goal}
		if j.Serving != nil {
			need.Least = space.ForCopy(size, disk).Least
		}
		return need
	})
	free, reserved, err := j.measureSpace()
	if err != nil {
		return err
	}
	if j.Serving != nil {
		size += reserved
	}
	if free < size {
		return fmt.Errorf("%w in %s for a restore: %s", backup.ErrNoSpace, j.StoreDir, space.Shortfall(size, free))
	}
	return nil
}

// freeForMail drops local copies of backups until all the mail of the current store could be merged.
// Only the merge finds out how much of it the backup already has.
func (j *job) freeForMail(ctx context.Context) {
	mail := j.currentSize()
	if t := j.receipt.Before; t != nil && j.current.isIntact() {
		const rowBytes = 1 << 10 // for an item's indexes and its dedup row
		mail = min(mail, t.Bytes+t.Bytes/4+t.Items*rowBytes)
	}
	j.Reclaimer.FreeFor(ctx, j.StoreDir, func(disk int64) space.Need { return space.Need{Goal: mail + mergeReserve(space.Reserved(disk))} })
}

// canLink reports whether the file system supports hard links.
func (j *job) canLink() bool {
	probe := filepath.Join(j.workDir, "probe")
	return j.link(j.dbPath, probe) == nil && os.Remove(probe) == nil
}
