package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// openPostgres is Open for a replica. It takes no lock and never generates a key.
func openPostgres(ctx context.Context, e cmdutil.Streams, s config.Settings, reportProgress func(string), committed func(sqlite.Commit), log *slog.Logger) (_ Store, key wire.PrivateKey, source string, err error) {
	if key, source, err = relay.LoadKey(s.StoreDir, s.Key, true); err != nil {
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

// ReplicaOn returns the replica that c reaches. It is zero if c is nil or gives no prompt result.
func ReplicaOn(ctx context.Context, c *api.Client) (self admin.Replica) {
	if c == nil {
		return self
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	list, _ := c.Replicas(ctx) // after an error, the command uses the database and reports its own
	if i := slices.IndexFunc(list, func(r admin.Replica) bool { return r.Self }); i >= 0 {
		return list[i]
	}
	return self
}

// UsesDatabase reports whether a replica has the database URL of s, apart from the password.
func UsesDatabase(r admin.Replica, s config.Settings) bool {
	return r.Database != "" && r.Database == postgres.URLDigest(s.DatabaseURL)
}

// databaseError names the setting, because the store's errors never show the URL.
func databaseError(err error) error {
	return errkind.FromStore(fmt.Errorf("%s: %w", config.EnvDatabaseURL, err))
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

// CheckDatabase reports why Open would refuse the key or the database.
func CheckDatabase(ctx context.Context, s config.Settings) error {
	var key wire.PublicKey
	if s.Key != "" { // Settings.CheckDatabase reports a missing key
		var err error
		if key, err = peekKey(s, true); err != nil {
			return err
		}
	}
	in, err := InfoOf(ctx, s)
	switch {
	case errors.Is(err, sqlite.ErrNoStore):
		return nil
	case err == nil && !key.IsZero() && in.RelayKey != key:
		return fmt.Errorf("the database belongs to the relay key %s, not %s: check MBX_RELAY_KEY and %s", in.RelayKey.Fingerprint(), key.Fingerprint(), config.EnvDatabaseURL)
	}
	return err
}
