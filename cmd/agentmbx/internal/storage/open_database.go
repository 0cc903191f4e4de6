package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// openPostgres is Open for a replica. It takes no lock and never generates a key.
func openPostgres(ctx context.Context, e cmdutil.Streams, s config.Settings, reportProgress func(string), committed func(sqlite.Commit), log *slog.Logger) (_ Store, key wire.PrivateKey, source string, err error) {
	if key, source, err = ReadKey(s, KeyExisting); err != nil {
		return nil, key, "", errkind.FromStore(err)
	}
	create, err := prepareDatabase(ctx, e, s, key, reportProgress, log)
	if errors.Is(err, postgres.ErrRejected) {
		return nil, key, "", databaseError(err)
	} else if err != nil {
		return nil, key, "", errkind.FromStore(err)
	}
	if err := s.CheckEncryption(); err != nil {
		return nil, key, "", err
	}
	st, err := postgres.Open(ctx, postgres.Options{URL: s.DatabaseURL, CurrentURLs: s.CurrentURLs, DirectURL: s.DatabaseDirectURL, Key: key.Public(), Create: create,
		Migrating: migrationReporter(reportProgress, log), UpgradeLog: cmdutil.NewLog(s.LogFormat, e.Out, e.Err), Committed: committed, Log: log})
	if err != nil {
		return nil, key, "", databaseError(err)
	}
	if create {
		log.Warn("no store found in the database; created an empty one")
	}
	return st, key, source, nil
}

// databaseError names the setting, because the store's errors never show the URL.
func databaseError(err error) error {
	return errkind.FromStore(fmt.Errorf("%s: %w", config.EnvDatabaseURL, err))
}

// prepareDatabase does the restore that the settings ask for, or refuses to replace a
// lost store with an empty one. Of several concurrent starts, only one restores. It
// reports whether the caller may create a store.
func prepareDatabase(ctx context.Context, e cmdutil.Streams, s config.Settings, key wire.PrivateKey, reportProgress func(string), log *slog.Logger) (create bool, err error) {
	// The lock below blocks all writes, so a start that has nothing to do must not take it.
	if ready, err := isPrepared(ctx, s, log); ready || err != nil {
		return false, err
	}
	if err := sqlite.MakeFolder(s.StoreDir); err != nil {
		return false, err
	}
	err = inDatabase(ctx, s, func(db *lockedDatabase) (err error) {
		if !db.Exists() {
			if err := checkEmptyDatabase(ctx, s, db); err != nil {
				return err
			}
		}
		_, err = startup{e: e, s: s, key: key, db: db, reportProgress: reportProgress, log: log}.prepareStore(ctx, db.Exists())
		if create = !db.Exists(); create && err == nil {
			return db.CheckFinished(ctx)
		}
		return err
	})
	if !errors.Is(err, postgres.ErrLive) {
		return create, err
	}
	// Another replica may have created or restored the store meanwhile.
	if ready, err := isPrepared(ctx, s, log); ready || err != nil {
		return false, err
	}
	return false, fmt.Errorf("MBX_RELAY_RESTORE_FROM: %w", err)
}

// isPrepared reports whether the database has a store, and no restore is pending.
func isPrepared(ctx context.Context, s config.Settings, log *slog.Logger) (bool, error) {
	if exists, err := postgres.Exists(ctx, s.DatabaseURL); !exists || s.RestoreFrom == "" {
		return exists, err
	}
	var done map[string]time.Time
	err := viewDatabase(ctx, s, func(st *postgres.Store) (err error) { done, err = st.RestoredPaths(ctx); return err })
	return err == nil && restoredBefore(done, s.RestoreFrom, log), err
}

// viewDatabase runs fn on the store in PostgreSQL, whatever its key.
func viewDatabase(ctx context.Context, s config.Settings, fn func(*postgres.Store) error) error {
	st, err := postgres.Open(ctx, postgres.Options{URL: s.DatabaseURL, CurrentURLs: s.CurrentURLs})
	if err != nil {
		return err
	}
	return errors.Join(fn(st), st.Close())
}
