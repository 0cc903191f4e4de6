package restore

import (
	"context"
	"errors"
	"fmt"
)

// Remote is a store in a database server that a restore replaces. The replaced store is
// still kept as a file in the rollback folder.
type Remote struct {
	// Dir is a temporary folder inside StoreDir. If there is a store, the folder has a
	// full copy of it, named as in a store's folder. The caller removes the folder.
	Dir string
	// Load loads the restored store from a file. The caller must make the change
	// permanent only if [Restore] succeeds.
	Load func(ctx context.Context, path string) error
}

// currentDir returns the folder that has the store to replace.
func (o Options) currentDir() string {
	if o.Remote != nil {
		return o.Remote.Dir
	}
	return o.StoreDir
}

// replaceRemote loads the new store and moves the copy of the old one to its place.
func (j *job) replaceRemote(ctx context.Context) error {
	if err := j.Remote.Load(ctx, j.newPath); err != nil {
		return err
	}
	if err := errors.Join(finishRestore(j.workDir, j.StoreDir), j.pruneRollbacks()); err != nil {
		return fmt.Errorf("save the current store for rollback: %w", err)
	}
	return nil
}
