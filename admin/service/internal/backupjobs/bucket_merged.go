package backupjobs

import (
	"context"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// HasNewestRecord implements service.HasNewestRecord.
func HasNewestRecord(ctx context.Context, st store.Store, folder *offsite.Folder) (bool, error) {
	merged, err := store.View(ctx, st, func(r store.Reader) (mergedRecord, error) {
		return store.StateJSON[mergedRecord](r, state.OffsiteMerged)
	})
	if err != nil || merged.URL != folder.URL() {
		return false, err
	}
	newest, err := folder.NewestRecord(ctx)
	return err == nil && merged.Name == newest, err
}
