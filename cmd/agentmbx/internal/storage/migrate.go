package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The backends that a store can be migrated to.
const (
	ToPostgres = "postgres"
	ToSQLite   = "sqlite"
)

// MigrateOptions configures Migrate.
type MigrateOptions struct {
	To     string // ToPostgres or ToSQLite
	DryRun bool
	// CheckStart returns why a relay with the target's settings would not serve the store. It may be nil.
	CheckStart func(target config.Settings, v store.Reader) (warnings []string, err error)
	Step       func(name string) error // for tests: called after each step; an error fails the step
}

// MigrateResult is what `relay migrate --json` prints.
type MigrateResult struct {
	To          string `json:"to"`
	DryRun      bool   `json:"dry_run"`
	Dir         string `json:"store_dir"`
	Fingerprint string `json:"fingerprint"`
	KeySource   string `json:"key_source"`
	Epoch       string `json:"epoch"`
	// KeepsEpoch is false if the relay had been stopped for so long that its next start
	// rotates the epoch.
	KeepsEpoch bool  `json:"keeps_epoch"`
	Hosts      int64 `json:"hosts"`
	Items      int64 `json:"items"`
	ItemBytes  int64 `json:"item_bytes"`
	// Rows has the size of each table that was compared.
	Rows map[string]int64 `json:"rows,omitempty"`
	// Resumed is set if an interrupted run had already copied and compared the store.
	Resumed  bool     `json:"resumed,omitempty"`
	SetAside string   `json:"set_aside,omitempty"` // the file or schema that keeps the source
	Warnings []string `json:"warnings,omitempty"`
}

// migration is one run of Migrate. It holds the lock of the store's folder.
type migration struct {
	MigrateOptions
	s        config.Settings
	database databaseLocation // the source or the destination
	target   config.Settings  // for the relay after the migration
	key      wire.PublicKey
	progress progressFunc
	result   MigrateResult
}

// Migrate moves a stopped relay's store between SQLite and PostgreSQL, and sets the source
// aside. At no point can both be served; see outgoingFile for the states in between.
func Migrate(ctx context.Context, e cmdutil.Streams, s config.Settings, o MigrateOptions) (MigrateResult, error) {
	database, ok := Locate(s).(databaseLocation)
	if !ok {
		return MigrateResult{}, errkind.Usage(fmt.Errorf("a migration requires the PostgreSQL database: set %s", config.EnvDatabaseURL))
	}
	if o.Step == nil {
		o.Step = func(string) error { return nil }
	}
	removeFolder, err := makeFolder(s.StoreDir)
	if err != nil {
		return MigrateResult{}, err
	}
	lock, err := lockStoppedStore(ctx, s.StoreDir)
	if err != nil {
		return MigrateResult{}, errors.Join(err, removeFolder())
	}
	show, finish := cmdutil.ProgressBar(e, "migrate")
	defer finish()
	m := &migration{MigrateOptions: o, s: s, database: database, progress: show, result: MigrateResult{To: o.To, DryRun: o.DryRun, Dir: s.StoreDir}}
	if err = m.run(ctx); err == nil && !o.DryRun {
		return m.result, lock.Release()
	}
	if err != nil && ctx.Err() != nil {
		err = errors.New("the migration was interrupted: run the command again")
	}
	return m.result, errors.Join(classify.Store(err), lock.Undo(), removeFolder())
}

func (m *migration) run(ctx context.Context) error {
	if relay.KeyStaged(m.s.StoreDir) {
		return errkind.Refused(fmt.Errorf("a rekey in %s was interrupted: run the relay once without %s to finish it", m.s.StoreDir, config.EnvDatabaseURL))
	}
	key, source, err := ReadKey(m.s, KeyExisting)
	if err != nil {
		return classifyKeyError(m.s, err)
	}
	m.key, m.result.Fingerprint, m.result.KeySource = key.Public(), key.Public().Fingerprint(), source
	m.target = m.s
	m.target.Key = key.Seed() // the result says how to pass on a key from relay.key
	if m.To == ToSQLite {
		m.target.DatabaseURL, m.target.DatabaseDirectURL = "", ""
		return m.toSQLite(ctx)
	}
	return m.toPostgres(ctx)
}

// verifySource refuses a store file that has another key, is damaged or could not be served
// after the migration. name describes it.
func (m *migration) verifySource(ctx context.Context, path, name string) (store.Info, error) {
	report, err := backup.Verify(ctx, path, backup.VerifyOptions{Progress: func(stage string, done, total int64) { m.progress("verify: "+stage, done, total) }})
	if err != nil {
		return store.Info{}, err
	}
	if !report.Good {
		return store.Info{}, damagedSource(name, report.Fault())
	}
	m.result.Epoch = report.Info.Epoch
	m.result.Hosts, m.result.Items, m.result.ItemBytes = report.Totals.Enrolments, report.Totals.Items, report.Totals.Bytes
	if err := checkKey(report.Info.RelayKey, m.key); err != nil || m.CheckStart == nil {
		return report.Info, err
	}
	f, err := sqlite.OpenFile(path, "")
	if err != nil {
		return report.Info, err
	}
	return report.Info, errors.Join(f.View(func(v store.Reader) (err error) {
		if m.result.Warnings, err = m.CheckStart(m.target, v); err != nil {
			err = fmt.Errorf("the relay could not start after the migration, so nothing was changed: %w", err)
		}
		return err
	}), f.Close())
}

func damagedSource(name, fault string) error {
	return errkind.Unhealthy(fmt.Errorf("%s is damaged and was not migrated: %s; restore a backup with agentmbx relay restore FILE", name, fault))
}

func (m *migration) path(name string) string { return filepath.Join(m.s.StoreDir, name) }

func (m *migration) hasFile(name string) bool { return mayExist(m.path(name)) }

// mayExist treats a file that cannot be examined as present.
func mayExist(path string) bool {
	_, err := os.Lstat(path)
	return !isMissing(err)
}

func (m *migration) addWarning(format string, args ...any) {
	m.result.Warnings = append(m.result.Warnings, fmt.Sprintf(format, args...))
}

// A file and a database cannot change atomically. So the file has a name that no relay
// serves while the database commits, and the next run asks the database what happened.
const (
	outgoingFile = sqlite.FileName + ".to-postgres" // was relay.db, and becomes migratedFile
	migratedFile = sqlite.FileName + ".migrated"
	incomingFile = sqlite.FileName + ".from-postgres" // becomes relay.db
	// incomingSource has the name that the run which wrote incomingFile gave the schema.
	// Only if that schema exists did the run commit.
	incomingSource = incomingFile + ".source"
)

// renameDurably durably moves a file within the store's folder. It syncs first too, so that a
// power cut can neither take a new target folder nor bring back another store's WAL.
func (m *migration) renameDurably(from, to string) error {
	if err := safefile.Sync(m.s.StoreDir); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(safefile.Sync(filepath.Dir(to)), safefile.Sync(m.s.StoreDir))
}

// archiveMigrated moves the source of an earlier migration to the rollback folder.
func (m *migration) archiveMigrated() error {
	if !m.hasFile(migratedFile) {
		return nil
	}
	if err := safefile.Mkdir(m.path("rollback"), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	to := filepath.Join(m.path("rollback"), "migrated-"+time.Now().UTC().Format("20060102T150405.000Z")+".db")
	m.addWarning("the source of an earlier migration is now %s: delete it when you no longer need it", to)
	return m.renameDurably(m.path(migratedFile), to)
}
