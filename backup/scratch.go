package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// CopyForDrill makes a temporary, unencrypted copy of the store for a drill that has no backup
// it can decrypt. Call done to remove the copy. After a crash, [Folder.SweepPartials]
// removes it.
func (f *Folder) CopyForDrill(ctx context.Context, src Source, progress func(stage string, done, total int64)) (path string, done func() error, err error) {
	size, err := copySize(ctx, src)
	if err != nil {
		return "", nil, err
	}
	// The copy must fit beside the drill's own.
	scratch := f.Scratch(2 * size)
	free, disk, err := f.freeSpace(scratch)
	if need := size + DrillSpace(size, disk); err == nil && free < need {
		return "", nil, fmt.Errorf("%w; free up space there, or set MBX_BACKUP_AGE_IDENTITY_FILE to drill a backup instead", noSpaceError(scratch, need, free, "to drill a fresh copy"))
	}
	dir, err := safefile.MkdirTemp(scratch, DrillPrefix(f.Key))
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

// Scratch returns the folder in which to decrypt or drill a backup of size bytes. It
// prefers the store's device to a separate backup folder: a restore would go there, and
// a share may hang or lack file locks. SweepPartials covers both.
func (f *Folder) Scratch(size int64) string {
	hasStore, _ := sqlite.Exists(f.StoreDir)
	hasStore = hasStore && isWritable(f.StoreDir)
	if hasStore && f.storeDeviceFits(size) && !f.insideStore() {
		return f.StoreDir
	}
	dir, _ := safefile.Within(5*time.Second, func() (string, error) {
		if f.Check() != nil || !isWritable(f.Dir) {
			return "", nil
		}
		if hasStore && f.storeDeviceFits(size) && !sameDevice(f.Dir, f.StoreDir) {
			return "", nil
		}
		return f.Dir, nil
	})
	switch {
	case dir != "":
		return dir
	case hasStore:
		return f.StoreDir
	}
	// A new volume has no store yet, and may not have its folder either.
	return tempDir(f.StoreDir, filepath.Dir(f.StoreDir))
}

// ScratchFor is [Folder.Scratch] for the backup at path.
func (f *Folder) ScratchFor(path string, ids []age.Identity) string {
	return f.Scratch(SizesOf(path, ids).Plain)
}

// tempDir returns the first writable one of the system's temporary folder, others and
// the remaining [safefile.TempDirs].
func tempDir(others ...string) string {
	for _, dir := range slices.Concat([]string{os.TempDir()}, others, safefile.TempDirs()) {
		if abs, err := filepath.Abs(dir); dir != "" && err == nil && isWritable(abs) {
			return abs
		}
	}
	return os.TempDir()
}

// InStore returns a copy of f that keeps its temporary files in the store's folder.
func (f *Folder) InStore() *Folder {
	in := *f
	in.Dir = f.StoreDir
	return &in
}
