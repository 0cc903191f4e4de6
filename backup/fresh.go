package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Fresh makes a temporary, unencrypted copy of the store for a drill that has no backup
// it can decrypt. Call done to remove the copy. After a crash, [Folder.SweepPartials]
// removes it.
func (f *Folder) Fresh(ctx context.Context, src Source, progress func(stage string, done, total int64)) (path string, done func() error, err error) {
	z, err := src.Size(ctx)
	if err != nil {
		return "", nil, err
	}
	// The copy must fit beside the drill's own.
	size := z.Data + z.Log - z.Reusable
	scratch := f.Scratch(2 * size)
	free, disk, err := f.freeSpace(scratch)
	if need := size + DrillSpace(size, disk); err == nil && free < need {
		return "", nil, fmt.Errorf("%w; free up space there, or set MBX_BACKUP_AGE_IDENTITY_FILE to drill a backup instead", noSpaceError(scratch, need, free, "to drill a fresh copy"))
	}
	dir, err := owner.MkdirTemp(scratch, DrillPrefix(f.Key))
	if err != nil {
		return "", nil, fmt.Errorf("copy the store for the drill: %w", err)
	}
	done = func() error { return os.RemoveAll(dir) }
	path = filepath.Join(dir, "copy.db")
	if err := src.Copy(ctx, path, sqlite.CopyOptions{Progress: func(n, total int64) { progress("copy", n, total) }}); err != nil {
		_ = done()
		return "", nil, err
	}
	return path, done, nil
}
