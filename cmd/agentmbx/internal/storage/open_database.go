package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Open locks the database only to create or restore the store, and never generates a key.
func (l databaseLocation) Open(ctx context.Context, o OpenOptions) (_ service.Store, key wire.PrivateKey, source string, err error) {
	if key, source, err = ReadKey(l.s, KeyExisting); err != nil {
		return nil, key, "", classify.Store(err)
	}
	create, err := l.prepare(ctx, o, key)
	if errors.Is(err, postgres.ErrRejected) {
		return nil, key, "", databaseError(err)
	} else if err != nil {
		return nil, key, "", classify.Store(err)
	}
	if err := l.s.CheckEncryption(); err != nil {
		return nil, key, "", err
	}
	options := l.options()
	options.DirectURL, options.Key, options.Create = l.s.DatabaseDirectURL, key.Public(), create
	options.Migrating, options.UpgradeLog = o.reportMigration, o.upgradeLog(l.s)
	options.Committed, options.Log = o.Committed, o.Log
	st, err := postgres.Open(ctx, options)
	if err != nil {
		return nil, key, "", databaseError(err)
	}
	if err := recordUsedValue(ctx, l.s, st); err != nil {
		return nil, key, "", errors.Join(databaseError(err), st.Close())
	}
	if create {
		o.Log.Warn("no store found in the database; created an empty one")
	}
	return st, key, source, nil
}

// OpenExisting works while replicas serve the store.
func (l databaseLocation) OpenExisting(ctx context.Context) (service.Store, error) {
	st, err := postgres.Open(ctx, l.options())
	if errors.Is(err, store.ErrNoStore) {
		err = fmt.Errorf("%w; %s", err, storeLostHint)
	}
	if err != nil {
		return nil, databaseError(err)
	}
	return st, nil
}

// options returns the options that open an existing store, whatever its key.
func (l databaseLocation) options() postgres.Options {
	return postgres.Options{URL: l.s.DatabaseURL, CurrentURLs: l.s.CurrentURLs}
}

// prepare does the restore that the settings ask for, or refuses to replace a
// lost store with an empty one. Of several concurrent starts, only one restores. It
// reports whether the caller may create a store.
func (l databaseLocation) prepare(ctx context.Context, o OpenOptions, key wire.PrivateKey) (create bool, err error) {
	// The lock below blocks all writes, so a start that has nothing to do must not take it.
	if ready, err := l.isPrepared(ctx, o.Log); ready || err != nil {
		return false, err
	}
	if err := sqlite.MakeFolder(l.s.StoreDir); err != nil {
		return false, err
	}
	err = l.withLock(ctx, forChange, func(db *lockedDatabase) (err error) {
		if !db.Exists() {
			if err := db.checkEmpty(ctx); err != nil {
				return err
			}
		}
		_, err = startup{OpenOptions: o, settings: l.s, key: key, locked: db}.prepareStore(ctx, db.Exists())
		create = !db.Exists()
		if create && err == nil {
			return db.CheckFinished(ctx)
		}
		return err
	})
	if !errors.Is(err, postgres.ErrLive) {
		return create, err
	}
	// Another replica may have created or restored the store meanwhile.
	if ready, err := l.isPrepared(ctx, o.Log); ready || err != nil {
		return false, err
	}
	return false, fmt.Errorf("MBX_RELAY_RESTORE_FROM: %w", err)
}

// isPrepared reports whether the database has a store, and no restore is pending.
func (l databaseLocation) isPrepared(ctx context.Context, log *slog.Logger) (bool, error) {
	if exists, err := postgres.Exists(ctx, l.s.DatabaseURL); !exists || l.s.RestoreFrom == "" {
		return exists, err
	}
	var done usedValues
	err := l.withStore(ctx, func(st *postgres.Store) (err error) {
		done, err = st.RestoredPaths(ctx)
		return err
	})
	if err != nil || !done.has(l.s.RestoreFrom) {
		return false, err
	}
	restoreHistory{Used: done}.logSkipped(l.s, log)
	return true, nil
}

// withStore runs fn on the store in PostgreSQL, whatever its key.
func (l databaseLocation) withStore(ctx context.Context, fn func(*postgres.Store) error) error {
	st, err := postgres.Open(ctx, l.options())
	if err != nil {
		return err
	}
	return errors.Join(fn(st), st.Close())
}

// databaseError names the setting, because the store's errors never show the URL.
func databaseError(err error) error {
	return classify.Store(fmt.Errorf("%s: %w", config.EnvDatabaseURL, err))
}
