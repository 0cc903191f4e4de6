package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/backup/internal/space"
)

// Free disk space goes first to the newest good backup, then to mail, then to drilling
// or restoring that backup, and last to older backups.

// spaceDeficit is the number of bytes that the folder's device lacks, and is negative if
// space is left over. Old backups are removed to reach goal, but only if need can be
// reached.
type spaceDeficit struct{ need, goal int64 }

func deficitOf(n space.Need, free int64) spaceDeficit {
	return spaceDeficit{n.Least - free, n.Goal - free}
}

// drillDeficit returns the space that the folder's device lacks to drill a backup of size
// bytes. The sort bytes are only a goal, because a sort may find space on another device.
func (f *Folder) drillDeficit(size, sort int64) (spaceDeficit, error) {
	free, disk, err := f.freeSpace(f.Dir)
	need := DrillSpace(size, disk)
	switch {
	case err != nil:
		return spaceDeficit{}, err
	case sameDevice(f.Dir, f.StoreDir):
		return deficitOf(workSpace(size, sort, disk), free), nil
	case f.storeDeviceFits(size): // drills run there
		need = space.Reserved(disk)
	}
	if f.storeDeviceFits(size + sort) {
		sort = 0
	}
	return spaceDeficit{need - free, need + sort - free}, nil
}

// FreeForMail removes old backups from the store's device until MailSpace is free, if
// that lets mail be accepted. reusable is the free space inside the store. It first removes the
// scratch files of checks that were killed.
func (f *Folder) FreeForMail(ctx context.Context, reusable int64) ([]Decision, error) {
	if !sameDevice(f.Dir, f.StoreDir) {
		return nil, nil
	}
	if err := errors.Join(f.removeAbandonedScratch(f.Dir), f.removeAbandonedScratch(f.StoreDir)); err != nil {
		f.logger().Warn("cannot remove the scratch files of an interrupted check; they still use disk space", "err", err)
	}
	free, disk, err := f.freeSpace(f.Dir)
	if err != nil {
		return nil, err
	}
	return f.evictBackups(ctx, spaceDeficit{space.Reserved(disk) - free - reusable, MailSpace(disk) - free - reusable}, "its space is needed for mail")
}

const reasonDrillSpace = "its space is needed to drill or restore the newest backup"

// evictBackups removes the backups that pickForEviction selects, after it has checked the
// hash of the newest good one.
func (f *Folder) evictBackups(ctx context.Context, d spaceDeficit, why string) (done []Decision, err error) {
	list, err := f.List(ctx)
	if err != nil || len(f.pickForEviction(list, d)) == 0 {
		return nil, err
	}
	if list, err = f.checkNewest(ctx, list, true); err != nil {
		return nil, err
	}
	err = f.checkDays(ctx, list, true, func() []string { return pathsOf(f.pickForEviction(list, d)) })
	if err != nil {
		return nil, err
	}
	for _, e := range f.pickForEviction(list, d) {
		if err := f.removeBackup(e); err != nil {
			return done, fmt.Errorf("remove %s: %w", e.Path, err)
		}
		f.logger().Warn("backup removed early to free disk space", "file", e.Path, "bytes", e.size, "why", why)
		done = append(done, Decision{Path: e.Path, N: e.Receipt.N, Remove: true, Why: why})
	}
	return done, nil
}

// pickForEviction selects the backups to remove for d.
func (f *Folder) pickForEviction(list []Entry, d spaceDeficit) []Entry {
	return pickInOrder(f.evictionOrder(list), d)
}

// evictionOrder returns the backups that may be removed for space: failed ones, those for new
// hosts, those that followed a restore, unscheduled ones, scheduled ones, then those that KeepDaily
// keeps, each oldest first. It omits the newest good one, which is one for new hosts only if there is
// no other. It is empty if there is no good one.
func (f *Folder) evictionOrder(list []Entry) []Entry {
	good := countedBackups(list)
	if len(good) == 0 {
		return nil
	}
	rule := f.newRule()
	newest := max(slices.IndexFunc(good, func(e Entry) bool { return !e.Receipt.NewHosts }), 0)
	var daily, scheduled, unscheduled, afterRestore, newHosts []Entry
	for i, e := range good {
		switch {
		case i == newest:
		case e.Receipt.NewHosts:
			newHosts = append(newHosts, e)
		case rule.KeptDay(e.Receipt) != "":
			daily = append(daily, e)
		case e.Receipt.AfterRestore:
			afterRestore = append(afterRestore, e)
		case e.Receipt.Unscheduled:
			unscheduled = append(unscheduled, e)
		default:
			scheduled = append(scheduled, e)
		}
		rule.Count(e.Receipt)
	}
	order := slices.Concat(daily, scheduled, unscheduled, afterRestore, newHosts)
	for _, e := range list {
		if e.isFailed() {
			order = append(order, e)
		}
	}
	slices.Reverse(order)
	return order
}

// pickInOrder returns the first backups of order that make up for d, or none if all are too small.
func pickInOrder(order []Entry, d spaceDeficit) (picked []Entry) {
	var freed int64
	for _, e := range order {
		if freed >= d.goal {
			break
		}
		picked = append(picked, e)
		freed += e.size
	}
	if freed < d.need {
		return nil
	}
	return picked
}

// Shortfall says how far disk space falls short of the retention setting. It is zero
// if space is sufficient.
type Shortfall struct {
	Fit, Keep int // only Fit of Keep backups fit
	// Missing is the number of bytes lacking to drill or restore the newest good
	// backup, even with all older ones removed.
	Missing int64
}

// Shortfall compares the backups in list with the free space. A folder that is still
// filling up and has lost no backup has no shortfall yet.
func (f *Folder) Shortfall(list []Entry) (s Shortfall) {
	good := countedBackups(list)
	if len(good) == 0 {
		return s
	}
	newest := good[0]
	sizes := newest.Receipt.Sizes()
	d, err := f.drillDeficit(sizes.Plain, sizes.Sort)
	free, disk, spaceErr := f.freeSpace(f.Dir)
	if err != nil || spaceErr != nil {
		return s
	}
	// The next backup has its full size until it is compressed, even if drills run on another device.
	d.goal = max(d.goal, space.Reserved(disk)+sizes.Plain-sizes.Stored-free)
	s.Missing = d.need
	for _, e := range list {
		switch {
		case e.isFailed():
			d.goal -= e.size
			s.Missing -= e.size
		case e.isCounted() && e.Path != newest.Path:
			s.Missing -= e.size
		}
	}
	if free, _, err := f.freeSpace(f.StoreDir); err == nil && !sameDevice(f.Dir, f.StoreDir) {
		s.Missing = max(s.Missing, restoreSpace(sizes.Plain)-free)
	}
	s.Missing = max(s.Missing, 0)

	// Old backups will be replaced by ones of the newest one's size.
	usable := -d.goal
	for _, e := range good {
		usable += e.size
	}
	fit, have := max(usable/newest.size, 1), int64(len(good))
	stillFilling := have < fit && newest.Receipt.N <= have
	if fit < int64(f.Keep) && !stillFilling {
		s.Fit, s.Keep = int(fit), f.Keep
	}
	return s
}

// freeForBackup checks, before anything is written, that a backup of src fits into the
// folder. It removes older backups if that is enough, but never the newest good one.
func (f *Folder) freeForBackup(ctx context.Context, src Source) (removed []string, err error) {
	missing, short := f.measureWithoutScratch(ctx, func() (int64, error) { return f.missingSpace(ctx, src, f.Dir, 1, space.Reserved) })
	if missing == 0 {
		return nil, short
	}
	done, err := f.evictBackups(ctx, spaceDeficit{missing, missing}, "its space is needed for the next backup")
	if err == nil && len(done) == 0 {
		err = fmt.Errorf("%w; free up space there, or set MBX_BACKUP_DIR to a folder on a larger disk", short)
	}
	return RemovedPaths(done), err
}

// freeForSorting removes older backups if neither the store's device nor the folder's has
// size bytes to spare for verifying a new one.
func (job *createJob) freeForSorting(ctx context.Context, size int64) error {
	job.manifest.SortBytes = size
	if size == 0 || job.manifest.N == 0 || job.AfterRestore || job.NewHosts || job.storeDeviceFits(size) {
		return nil
	}
	missing, err := job.measureWithoutScratch(ctx, func() (int64, error) {
		free, disk, err := job.freeSpace(job.Dir)
		if err != nil {
			return 0, fmt.Errorf("check the free space in %s: %w", job.Dir, err)
		}
		return size + space.Reserved(disk) - free, nil
	})
	if err != nil {
		return err
	}
	done, err := job.evictBackups(ctx, spaceDeficit{missing, missing}, "its space is needed to verify the next backup")
	job.manifest.Removed = append(job.manifest.Removed, RemovedPaths(done)...)
	return err
}
