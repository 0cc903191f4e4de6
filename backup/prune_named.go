package backup

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// RemoveNamed removes the relay's numbered backups that have the given file names, and returns its
// decisions up to the first failure. It removes nothing if a name is not listed, which is an
// [fs.ErrNotExist], or belongs to the newest good backup, which is [ErrRefused].
func (f *Folder) RemoveNamed(ctx context.Context, names []string, dryRun bool) (done []Decision, err error) {
	list, err := f.List(ctx)
	if err != nil {
		return nil, err
	}
	if list, err = f.checkNewest(ctx, list, !dryRun); err != nil {
		return nil, err
	}
	removable := f.evictionOrder(list)
	for _, name := range names {
		hasName := func(e Entry) bool { return filepath.Base(e.Path) == name }
		switch {
		case !slices.ContainsFunc(list, hasName):
			return nil, fmt.Errorf("no backup %.100q in %s: %w; list the backups with agentmbx relay backups", name, f.Dir, fs.ErrNotExist)
		case !slices.ContainsFunc(removable, hasName):
			return nil, fmt.Errorf("%w: %s was kept, and nothing was removed: only this relay's numbered backups can be removed, and never the newest good one or one from before a rekey", ErrRefused, name)
		}
	}
	for _, e := range removable {
		if !slices.Contains(names, filepath.Base(e.Path)) {
			continue
		}
		if !dryRun {
			if err := f.removeBackup(e); err != nil {
				return done, fmt.Errorf("remove %s: %w", e.Path, err)
			}
			f.logger().Info("backup removed", "file", e.Path, "why", "the operator named it")
		}
		done = append(done, Decision{Path: e.Path, N: e.Receipt.N, Remove: true, Why: "taken " + display.Time(e.Receipt.At) + ", " + display.Size(e.size)})
	}
	return done, nil
}
