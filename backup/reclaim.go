package backup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A Reclaimer finds the disk space for one restore, one drill or one backup after a restore. It
// drops local copies of backups that the bucket has too, and so never removes a last copy. If that
// is not enough, the work fails by its own check, and [Reclaimer.Explain] adds what would help.
//
// It is not safe for concurrent use.
type Reclaimer struct {
	// Folder has the local copies. Without its Dir, none is dropped or named.
	Folder *Folder
	// InBucket returns a function for each verified backup in the bucket, by its SHA-256. That
	// function reads the whole object and compares it. InBucket is nil without a bucket.
	InBucket func(ctx context.Context) (map[string]func(context.Context) error, error)
	// Source is the file that is restored or drilled. It is never dropped, nor suggested for removal.
	Source string
	// InUse reports whether other work needs the backup with this file name. May be nil.
	InUse func(name string) bool
	// Exclusive calls change while nothing else changes the folder, and records its result. May be nil.
	Exclusive func(ctx context.Context, change func() ([]Decision, error)) error
	// DryRun only notes the copies that would be dropped.
	DryRun bool
	// Unwritten is the size of a download that a dry run does without, but the restore would not.
	Unwritten int64

	dropped   []Entry
	inBucket  map[string]func(context.Context) error // nil until it is listed
	bucketErr error                                  // why the bucket is not asked again
	onlyGood  []Entry                                // the local copies of backups that are damaged in the bucket
	short     shortage
}

// shortage is the largest lack of space that a Reclaimer could not make up.
type shortage struct {
	spaceDeficit
	dir string
}

// folderTimeout keeps a backup folder that hangs from blocking a restore.
const folderTimeout = 5 * time.Second

const reasonInBucket = "its space is needed, and the bucket has the same backup"

// Dropped returns the paths of the copies that were dropped or, in a dry run, would be.
func (r *Reclaimer) Dropped() []string { return pathsOf(r.dropped) }

func pathsOf(list []Entry) (paths []string) {
	for _, e := range list {
		paths = append(paths, e.Path)
	}
	return paths
}

// FreeFor drops local copies until dir has the space that need returns, given the size of its
// device. It reports whether the least of that is free.
func (r *Reclaimer) FreeFor(ctx context.Context, dir string, need func(disk int64) space.Need) bool {
	return r.free(ctx, dir, need).need <= 0
}

// FreeForWork drops local copies until dir has space to verify, drill or restore a backup of
// these sizes. It reports whether that fits.
func (r *Reclaimer) FreeForWork(ctx context.Context, dir string, s Sizes) bool {
	return r.FreeFor(ctx, dir, func(disk int64) space.Need { return workSpace(s.Plain, s.Sort, disk) })
}

// FreeForFile is FreeForWork for the backup at path, which becomes the Source.
func (r *Reclaimer) FreeForFile(ctx context.Context, dir, path string, ids []age.Identity) {
	r.Source = path
	if s := SizesOf(path, ids); s.Stored > 0 { // the drill reports a missing or empty file
		r.FreeForWork(ctx, dir, s)
	}
}

// FreeForBackup drops local copies until the backup after a restore fits. Its result is for
// [Folder.OlderInBucket].
func (r *Reclaimer) FreeForBackup(ctx context.Context, src Source) (olderInBucket bool, err error) {
	size, err := copySize(ctx, src)
	if err != nil {
		return false, err
	}
	d := r.free(ctx, r.Folder.existingDir(), func(disk int64) space.Need { return space.ForCopy(size, disk) })
	if d.need > 0 || d.goal <= 0 { // the backup fails or fits whatever the bucket has
		return false, nil
	}
	list, err := r.listOn(ctx, r.Folder.Dir)
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(countedBackups(list), func(e Entry) bool { return !r.readInBucket(ctx, e) }), nil
}

// free drops copies until the goal of need is free in dir, and returns what is still lacking. It
// drops none if even the least of need is out of reach. A failure is only logged, because the work
// may fit anyway.
func (r *Reclaimer) free(ctx context.Context, dir string, need func(disk int64) space.Need) spaceDeficit {
	d, err := r.measure(dir, need)
	if err == nil && d.goal > 0 && r.InBucket != nil {
		d, err = r.dropFor(ctx, dir, need, d)
	}
	if err != nil && ctx.Err() == nil {
		r.Folder.logger().Warn("cannot drop local copies of backups to free disk space", "err", err)
	}
	if d.goal > 0 {
		if r.short.dir == "" {
			r.short.spaceDeficit = d
		}
		r.short = shortage{spaceDeficit{max(r.short.need, d.need), max(r.short.goal, d.goal)}, dir}
	}
	return d
}

func (r *Reclaimer) measure(dir string, need func(disk int64) space.Need) (spaceDeficit, error) {
	free, disk, err := r.Folder.freeSpace(dir)
	if err != nil {
		return spaceDeficit{}, fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	if r.DryRun {
		free += totalSize(r.dropped) - r.Unwritten
	}
	return deficitOf(need(disk), free), nil
}

// dropFor is free, once it has found the deficit d.
func (r *Reclaimer) dropFor(ctx context.Context, dir string, need func(disk int64) space.Need, d spaceDeficit) (spaceDeficit, error) {
	list, err := r.listOn(ctx, dir)
	if err != nil || len(list) == 0 {
		return d, err
	}
	// A backup that is being written takes space, and will turn the newest one into an older one.
	if err := r.exclusively(ctx, func() ([]Decision, error) { return nil, nil }); err != nil {
		return d, err
	}
	list, listErr := r.listOn(ctx, dir)
	if d, err = r.measure(dir, need); err != nil || listErr != nil {
		return d, errors.Join(err, listErr)
	}
	candidates := r.removable(list)
	for d.goal > 0 {
		candidates = slices.DeleteFunc(candidates, func(e Entry) bool { return !r.isListedInBucket(ctx, e) })
		if len(candidates) == 0 || totalSize(candidates) < d.need {
			break
		}
		e := candidates[0]
		if candidates = candidates[1:]; !r.readInBucket(ctx, e) {
			continue
		}
		if err := r.drop(ctx, e); err != nil {
			return d, err
		}
		if d, err = r.measure(dir, need); err != nil {
			return d, err
		}
	}
	return d, nil
}

// listOn lists the backups if they are on the device of dir. It omits those that a dry run has dropped.
func (r *Reclaimer) listOn(ctx context.Context, dir string) ([]Entry, error) {
	f := r.Folder
	list, err := safefile.Within(folderTimeout, func() ([]Entry, error) {
		if !sameDevice(f.Dir, dir) {
			return nil, nil
		}
		return f.List(ctx)
	})
	return slices.DeleteFunc(list, func(e Entry) bool { return slices.Contains(r.Dropped(), e.Path) }), err
}

// removable returns the backups in list that may make way, the least valuable first.
func (r *Reclaimer) removable(list []Entry) []Entry {
	return slices.DeleteFunc(r.Folder.evictionOrder(list), r.isNeeded)
}

func (r *Reclaimer) isNeeded(e Entry) bool {
	name := filepath.Base(e.Path)
	if r.InUse != nil && r.InUse(name) {
		return true
	}
	return name == filepath.Base(r.Source)
}

// isListedInBucket lists the bucket at its first call.
func (r *Reclaimer) isListedInBucket(ctx context.Context, e Entry) bool {
	if r.InBucket != nil && r.inBucket == nil && r.bucketErr == nil {
		r.inBucket, r.bucketErr = r.InBucket(ctx)
	}
	return r.bucketErr == nil && r.inBucket[e.Receipt.SHA256] != nil
}

// readInBucket reports whether the bucket has just returned all of e's backup.
func (r *Reclaimer) readInBucket(ctx context.Context, e Entry) bool {
	if !r.isListedInBucket(ctx, e) {
		return false
	}
	err := r.inBucket[e.Receipt.SHA256](ctx)
	if err == nil {
		return true
	}
	r.Folder.logger().Warn("keeping a local backup, because its copy in the bucket cannot be read", "file", e.Path, "err", err)
	delete(r.inBucket, e.Receipt.SHA256)
	if Damaged(err) {
		r.onlyGood = append(r.onlyGood, e)
	} else { // each further attempt could take minutes
		r.bucketErr = err
	}
	return false
}

func (r *Reclaimer) drop(ctx context.Context, e Entry) error {
	if r.DryRun {
		r.noteDropped(e)
		return nil
	}
	return r.exclusively(ctx, func() ([]Decision, error) {
		if r.isNeeded(e) { // since it was listed
			return nil, nil
		}
		switch err := r.Folder.removeBackup(e); {
		case fileio.IsNotExist(err): // pruned since it was listed
			return nil, nil
		case err != nil:
			return nil, fmt.Errorf("remove %s: %w", e.Path, err)
		}
		r.noteDropped(e)
		r.Folder.logger().Info("local copy of a backup dropped", "file", e.Path, "bytes", e.size, "why", reasonInBucket)
		return []Decision{{Path: e.Path, N: e.Receipt.N, Remove: true, Why: reasonInBucket}}, nil
	})
}

func (r *Reclaimer) noteDropped(e Entry) {
	r.dropped = append(r.dropped, e)
	r.short.need -= e.size
	r.short.goal -= e.size
}

func (r *Reclaimer) exclusively(ctx context.Context, change func() ([]Decision, error)) error {
	if r.Exclusive != nil {
		return r.Exclusive(ctx, change)
	}
	_, err := change()
	return err
}

func totalSize(list []Entry) (size int64) {
	for _, e := range list {
		size += e.size
	}
	return size
}
