package storage

import (
	"context"
	"errors"
	"log/slog"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// NewReclaimer returns a reclaimer for a relay that is not running. log may be nil.
func NewReclaimer(s config.Settings, key wire.PublicKey, log *slog.Logger) *backup.Reclaimer {
	r := &backup.Reclaimer{Folder: &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: key, Keep: s.BackupKeep, KeepDaily: s.BackupKeepDaily, Log: log}}
	if bucket := s.Catalog().Offsite(key); bucket != nil && !key.IsZero() {
		r.InBucket = bucket.VerifiedCopies
	}
	return r
}

// RemoveBackups is backup.Folder.RemoveNamed for a stopped relay whose store cannot be opened.
// That is when a restore may need their space.
func RemoveBackups(ctx context.Context, s config.Settings, names []string, dryRun bool) (_ []backup.Decision, err error) {
	key, err := OptionalKey(s)
	if err != nil {
		return nil, err
	}
	lock, err := lockStoppedStore(ctx, s.StoreDir)
	if err != nil {
		return nil, err
	}
	done, err := (&backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: key.Public()}).RemoveNamed(ctx, names, dryRun)
	return done, errors.Join(err, releaseLock(lock, err))
}
