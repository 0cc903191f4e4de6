package backup

import "fmt"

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

// SpaceFor returns the space on d that keep backups of size bytes need, with that for taking and
// drilling them. With less than minimum, not even the newest can be replaced or drilled.
func (d Device) SpaceFor(keep int, size, dedupRows int64) (all, minimum int64) {
	if !d.HasStore { // drills run beside the store, and the oldest backup makes way for the next
		return int64(max(keep, 2))*size + reservedSpace(d.Size), 2*size + reservedSpace(d.Size)
	}
	work := restoreSpace(size) + sortSpace(map[string]int64{"dedup": dedupRows}) + MailSpace(d.Size)
	return int64(keep)*size + work, size + DrillSpace(size, d.Size)
}
