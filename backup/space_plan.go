package backup

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup/internal/space"
)

// This file calculates the disk space that work on backups needs. Pruning, the forecast, the
// [Reclaimer] and the manual's size of a volume all follow from space.ForCopy and workSpace.

// workSpace returns the space for a drill or a restore that writes size bytes, and sorts in
// temporary files of sort bytes.
func workSpace(size, sort, disk int64) space.Need {
	need := space.ForCopy(restoreSpace(size), disk)
	need.Goal += sort
	return need
}

// DrillSpace is the free space required to drill a backup of size bytes without mail
// being refused meanwhile. disk is the size of the device, 0 if unknown.
func DrillSpace(size, disk int64) int64 { return workSpace(size, 0, disk).Least }

// MailSpace is the free space below which old backups on the store's device are
// removed: twice the level at which mail is refused.
func MailSpace(disk int64) int64 { return space.ForCopy(0, disk).Goal }

// journalAllowance is for the journal of a restore and the write-ahead log of a drill.
const journalAllowance = 4 << 20

// restoreSpace is the free space required to restore a backup of size bytes.
func restoreSpace(size int64) int64 { return size + journalAllowance }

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

// copySize returns the largest size that a copy of src can have. Every page in the WAL may be new.
func copySize(ctx context.Context, src Source) (int64, error) {
	usage, err := src.Size(ctx)
	return usage.Data + usage.Log - usage.Reusable, err
}

// Device describes the device of a backup folder, in bytes.
type Device struct {
	Free, Size int64 // Size is 0 if unknown
	Backups    int64 // used by the backups that the relay replaces with newer ones
	HasStore   bool  // the store's folder is on it too
}

// Device measures the device of the folder, which has the backups in list. The folder need not exist yet.
func (f *Folder) Device(list []Entry) (d Device, err error) {
	dir := f.existingDir()
	if d.Free, d.Size, err = f.freeSpace(dir); err != nil {
		return Device{}, fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	for _, e := range list {
		if e.isCounted() || e.isFailed() {
			d.Backups += e.size
		}
	}
	d.HasStore = sameDevice(dir, f.StoreDir)
	return d, nil
}

// leastCompressedShare is the least that a forecast assumes for a compressed backup, as a share of its store.
// A young store compresses far better than a grown one, because its pages are nearly empty.
const leastCompressedShare = 0.4

// ExpectedSizes returns the sizes of a future backup, given that of its SQLite file and its dedup
// rows. It assumes that the backup is compressed as well as newest, which is zero if there is none.
func (f *Folder) ExpectedSizes(plain, dedupRows int64, newest Manifest) Sizes {
	s := Sizes{Stored: plain, Plain: plain, Sort: sortSpace(map[string]int64{"dedup": dedupRows})}
	if !f.Compress || len(f.Recipients) == 0 {
		return s
	}
	share := leastCompressedShare
	if newest.Compressed() {
		share = max(share, float64(newest.Bytes)/float64(newest.PlainBytes))
	}
	s.Stored = int64(share * float64(plain))
	return s
}

// SpaceFor returns the space on d that keep backups of these sizes need, with that for taking and
// drilling them. With less than minimum, not even the newest can be replaced or drilled.
func (d Device) SpaceFor(keep int, size Sizes) (all, minimum int64) {
	if !d.HasStore { // drills run beside the store, and the oldest backup makes way for the next
		next := size.Plain + space.Reserved(d.Size)
		return int64(max(keep-1, 1))*size.Stored + next, size.Stored + next
	}
	work := workSpace(size.Plain, size.Sort, d.Size)
	return int64(keep)*size.Stored + work.Goal, size.Stored + work.Least
}

// SpaceForUndo returns the space on the store's device d for restoring any backup of these sizes,
// undoing that, and drilling any backup afterwards. It includes the backups if d.HasStore is set,
// but not the store.
func (d Device) SpaceForUndo(keep int, size Sizes, hasBucket bool) int64 {
	const restores = 2 // each leaves a replaced store, and is followed by a backup
	backups, work := int64(keep)+restores, size
	if hasBucket { // only the newest backup must stay, but any other is downloaded first
		backups, work = 1, size.WithDownload()
	}
	if !d.HasStore {
		backups = 0
	}
	return restores*size.Plain + backups*size.Stored + workSpace(work.Plain, work.Sort, d.Size).Goal
}
