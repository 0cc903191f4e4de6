package backupjobs

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// failedBackups reports the backups that have failed a verification or a drill since
// the newest good one was taken.
func failedBackups(list []backup.Entry) (found []health.Condition) {
	good := NewestVerified(list)
	for _, e := range list {
		superseded := good != nil && good.Receipt.At.After(e.FailedAt)
		if !e.FailedAt.IsZero() && !superseded {
			name := filepath.Base(e.Path)
			c := health.BackupBad.When(fmt.Sprintf("the backup %s failed a verification or drill; check it again with agentmbx relay verify FILE, or run: agentmbx relay backup", name))
			c.Subject = name
			found = append(found, c)
		}
	}
	return found
}

// legacyFailure is one entry of state.BadBackups, in its released format.
type legacyFailure struct {
	SHA256 string    `json:"sha256"`
	At     time.Time `json:"at"`
	Fault  string    `json:"fault"`
}

// migrateFailures moves the failures of the backups in list from that row to the folder.
func (f *folder) migrateFailures(ctx context.Context, list []backup.Entry) error {
	failures, err := store.View(ctx, f.Store, func(r store.Reader) (map[string]legacyFailure, error) {
		return store.StateJSON[map[string]legacyFailure](r, state.BadBackups)
	})
	if err != nil {
		return err
	}
	moved := false
	for _, e := range list {
		if old, ok := failures[filepath.Base(e.Path)]; ok && old.SHA256 == e.Receipt.SHA256 {
			if err := f.Folder.RecordFailure(e.Path, backup.Failure(old)); err != nil {
				return err
			}
			moved = true
		}
	}
	if !moved { // this may be a command with another folder
		return nil
	}
	return f.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(state.BadBackups, nil) })
}
