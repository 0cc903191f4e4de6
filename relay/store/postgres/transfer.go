package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// A Transfer is a transaction that moves a whole store between the database and SQLite
// files. The progress functions that its methods take may be nil.
type Transfer struct {
	c       *pgx.Conn
	exists  bool
	changed bool
}

var errRollBack = errors.New("nothing to commit")

// Exclusive runs fn in one transaction, during which no replica can create or change the
// store. The database need not have a store yet. Exclusive returns [ErrLive] if a replica
// is running, and commits unless fn fails or calls [Transfer.Discard]. If the process freezes,
// another that waits for the store rolls the transaction back.
func Exclusive(ctx context.Context, url string, fn func(*Transfer) error) error {
	return exclusive(ctx, url, idleGuard, fn)
}

// exclusive is Exclusive with the time of silence after which the process counts as frozen.
func exclusive(ctx context.Context, url string, idle time.Duration, fn func(*Transfer) error) error {
	ctx, endGuard := context.WithCancel(ctx)
	defer endGuard()
	log := migration.Log(nil)
	var result error
	var lost bool // the connection, while fn ran
	attempt := func(c *pgx.Conn, waited bool) error {
		t := &Transfer{c: c}
		return withLocks(ctx, c, log, func() error { return t.lockAndUpgrade(ctx, waited) }, func() error {
			if err := guardTransaction(ctx, c, idle, log); err != nil {
				return err
			}
			result = fn(t)
			lost = result != nil && c.IsClosed() && ctx.Err() == nil
			fromDatabase := c.IsClosed() || serverError(result) != nil
			switch {
			case result != nil && fromDatabase:
				return result
			case result != nil || !t.changed: // withConn would take a bucket's error for the database's
				return errRollBack
			}
			return nil
		})
	}
	err := withConn(ctx, url, func(c *pgx.Conn) error {
		if err := attempt(c, false); !errors.Is(err, errSilentReplica) {
			return err
		}
		select {
		case <-time.After(renewalWait): // without the lock; another outage would close c
			return attempt(c, true)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if errors.Is(err, errRollBack) {
		return result
	} else if lost {
		return fmt.Errorf("the change was rolled back, because this process froze or lost its connection: run the command again (%w)", err)
	}
	return err
}

// lockAndUpgrade excludes other writers, and upgrades an older schema within the transaction.
// waited means that silent replicas have had time to renew their entries.
func (t *Transfer) lockAndUpgrade(ctx context.Context, waited bool) error {
	if err := checkServer(ctx, t.c, Options{}); err != nil {
		return err
	}
	if err := lockMigration(ctx, t.c); err != nil {
		return err
	}
	version, err := checkStore(ctx, t.c, Options{})
	if t.exists = err == nil; errors.Is(err, store.ErrNoStore) {
		return nil
	} else if err != nil {
		return err
	}
	if err := excludeReplicas(ctx, t.c); err != nil && !(waited && errors.Is(err, errSilentReplica)) {
		return err
	}
	return upgradeStore(ctx, t.c, version, nil)
}

// Rewound reports whether the database may have lost commits since a replica last ran,
// so that the epoch must change.
func (t *Transfer) Rewound(ctx context.Context) (bool, error) { return serverChanged(ctx, t.c) }

// Exists reports whether there is a store, including one that this transaction loaded.
func (t *Transfer) Exists() bool { return t.exists }

// Discard makes the transaction roll back what it has changed.
func (t *Transfer) Discard() { t.changed = false }

// Info returns the store's key, epoch and heartbeat.
func (t *Transfer) Info(ctx context.Context) (store.Info, error) {
	return sqlite.InfoOf(ctx, tableSource(t.c))
}

// RestoredPaths is like [Store.RestoredPaths].
func (t *Transfer) RestoredPaths(ctx context.Context) (map[string]time.Time, error) {
	return sqlite.RestoredPathsOf(ctx, tableSource(t.c))
}

// Now returns the database's time.
func (t *Transfer) Now(ctx context.Context) (time.Time, error) {
	var millis int64
	err := t.c.QueryRow(ctx, "SELECT "+nowMillis).Scan(&millis)
	return time.UnixMilli(millis), err
}

// Beat sets the heartbeat to the database's time, so that a start soon after the commit
// keeps the epoch.
func (t *Transfer) Beat(ctx context.Context) error {
	now, err := t.Now(ctx)
	if err != nil {
		return err
	}
	_, err = t.c.Exec(ctx, "UPDATE meta SET v = $1 WHERE k = 'heartbeat'", tables.MetaBytes(now.UnixMilli()))
	return err
}

// Export writes every row of the store to a new SQLite file.
func (t *Transfer) Export(ctx context.Context, path string, progress func(done, total int64)) error {
	var size int64
	query := selectSize("pg_table_size(oid)")
	if isWithheld(tryStatement(ctx, t.c, query)) { // any other error recurs below
		query = selectSize(estimatedSize)
	}
	if err := t.c.QueryRow(ctx, query).Scan(&size); err != nil {
		return err
	}
	return sqlite.Build(ctx, path, tableSource(t.c).WithProgress(size, progress))
}

// Load creates or replaces the store with an SQLite file of the newest schema.
func (t *Transfer) Load(ctx context.Context, path string, progress func(done, total int64)) error {
	return withFile(path, progress, func(file dump.Source) error {
		if !t.exists {
			if err := createSchema(ctx, t.c); err != nil {
				return err
			}
		}
		if err := clearUnfinished(ctx, t.c); err != nil {
			return err
		}
		t.exists, t.changed = true, true
		return loadTables(ctx, t.c, file)
	})
}

// Compare returns the number of rows in each table, or an error if the store and an SQLite
// file differ in any value.
func (t *Transfer) Compare(ctx context.Context, path string, progress func(done, total int64)) (rows map[string]int64, err error) {
	list, err := sqlite.Tables()
	if err != nil {
		return nil, err
	}
	err = withFile(path, progress, func(file dump.Source) (err error) {
		rows, err = dump.Compare(ctx, list, file, tableSource(t.c))
		return err
	})
	return rows, err
}

func withFile(path string, progress func(done, total int64), fn func(dump.Source) error) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	f, err := sqlite.OpenFile(path, "")
	if err != nil {
		return err
	}
	return errors.Join(fn(dump.Source(f.Dump).WithProgress(info.Size(), progress)), f.Close())
}

const setAsidePrefix = schema + "_migrated_"

// SetAside renames the store's schema, so that no replica finds it, and returns the new name.
func (t *Transfer) SetAside(ctx context.Context) (string, error) {
	now, err := t.Now(ctx)
	if err != nil {
		return "", err
	}
	name := setAsidePrefix + strings.Replace(now.UTC().Format("20060102_150405.000"), ".", "_", 1)
	if _, err := t.c.Exec(ctx, "ALTER SCHEMA "+schema+" RENAME TO "+name); err != nil {
		return "", fmt.Errorf("rename the schema %s, which requires the CREATE privilege on the database: %w", schema, err)
	}
	t.exists, t.changed = false, true
	return name, nil
}

// SetAsideSchema returns the newest schema that SetAside left, or "".
func (t *Transfer) SetAsideSchema(ctx context.Context) (name string, err error) {
	err = t.c.QueryRow(ctx, "SELECT coalesce(max(nspname::text), '') FROM pg_namespace WHERE starts_with(nspname, $1)", setAsidePrefix).Scan(&name)
	return name, err
}

// State returns a row of the store's state, or store.ErrNotFound.
func (t *Transfer) State(ctx context.Context, name string) ([]byte, error) {
	return sqlite.StateOf(ctx, tableSource(t.c), name)
}
