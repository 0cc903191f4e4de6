// Package storage locks, recovers, restores, rekeys, imports and opens a store, in a folder or in PostgreSQL.
package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Store is an open store of either backend.
type Store interface {
	store.Store
	admin.Store
	admin.AccessStore
}

// Open restores a backup if the settings ask for it, and opens or creates the store with
// the relay's key. It calls say with what the start is waiting for, and committed, unless
// it is nil, after each commit.
func Open(ctx context.Context, e cmdutil.Streams, s config.Settings, reportProgress func(string), committed func(sqlite.Commit), log *slog.Logger) (st Store, key wire.PrivateKey, source string, err error) {
	if s.DatabaseURL != "" {
		return openPostgres(ctx, e, s, reportProgress, committed, log)
	}
	return openSQLite(ctx, e, s, reportProgress, committed, log)
}

func migrationReporter(reportProgress func(string), log *slog.Logger) func(from, to int) {
	return func(from, to int) {
		reportProgress("the store is being migrated")
		log.Info("migrating the store", "from_schema", from, "to_schema", to)
	}
}

// OpenForCommand opens the existing store of either backend, whatever its key. Replicas
// may be serving a database meanwhile.
func OpenForCommand(ctx context.Context, s config.Settings) (Store, error) {
	if s.DatabaseURL != "" {
		st, err := postgres.Open(ctx, postgres.Options{URL: s.DatabaseURL, CurrentURLs: s.CurrentURLs})
		if errors.Is(err, sqlite.ErrNoStore) {
			err = fmt.Errorf("%w; %s", err, storeLostHint)
		}
		if err != nil {
			return nil, databaseError(err)
		}
		return st, nil
	}
	st, err := openExisting(ctx, s)
	if err != nil {
		return nil, err
	}
	return st, nil
}

const storeLostHint = "if it was lost, set the relay's variables, such as MBX_BACKUP_URL, and run agentmbx relay restore"

// upgradeOptions applies the backup settings to the copy taken before a schema migration.
func upgradeOptions(s config.Settings) (sqlite.UpgradeOptions, error) {
	recipients, err := backup.ParseRecipients(s.AgeRecipient)
	if err != nil {
		return sqlite.UpgradeOptions{}, errkind.Usage(fmt.Errorf("MBX_BACKUP_AGE_RECIPIENT: %w", err))
	}
	return sqlite.UpgradeOptions{Recipients: recipients, AllowUnencrypted: s.AllowUnencrypted, Verify: func(ctx context.Context, path string) error {
		report, err := backup.Verify(ctx, path, backup.VerifyOptions{Scratch: s.StoreDir})
		if err == nil && !report.Good {
			return errkind.Unhealthy(fmt.Errorf("%w: %s; restore a backup with agentmbx relay restore", sqlite.ErrDamaged, report.Fault()))
		}
		return err
	}}, nil
}

// InfoOf opens an existing store just to read its key, epoch and schema version.
func InfoOf(ctx context.Context, s config.Settings) (in store.Info, err error) {
	st, err := OpenForCommand(ctx, s)
	if err != nil {
		return in, err
	}
	in, err = storeio.View(ctx, st, store.Reader.Info)
	return in, errors.Join(err, st.Close())
}
