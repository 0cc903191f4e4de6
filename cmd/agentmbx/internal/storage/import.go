package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ImportOptions configures Import.
type ImportOptions struct {
	File, KeyFile string
	Force, DryRun bool
}

// ImportResult is what `relay import --json` prints.
type ImportResult struct {
	store.Imported
	DryRun    bool   `json:"dry_run"`
	Dir       string `json:"store_dir"`
	KeySource string `json:"key_source"`
}

// Import creates a store from the database of a TypeScript relay.
func Import(ctx context.Context, e cmdutil.Streams, s config.Settings, o ImportOptions) (result ImportResult, err error) {
	if Locate(s).Shared() {
		return result, errkind.Refused(fmt.Errorf("an import creates an SQLite store, but %s is set: import without it, then set it and run agentmbx relay migrate --to postgres", config.EnvDatabaseURL))
	}
	if _, err := os.Stat(o.File); err != nil {
		if isMissing(err) {
			return result, errkind.NotFound(fmt.Errorf("%s does not exist: expected the relay.db of a TypeScript relay", o.File))
		}
		return result, err
	}
	key, source, err := importKey(s.StoreDir, s.Key, o)
	if err != nil {
		return result, err
	}
	show, finish := cmdutil.ProgressBar(e, "import")
	defer finish()
	in := sqlite.ImportOptions{File: o.File, Dir: s.StoreDir, Key: key.Public(), Force: o.Force, Actor: cmdutil.Actor(), Progress: show}
	if source != "MBX_RELAY_KEY" {
		in.Before = func() error { return relay.PutKey(s.StoreDir, key) }
	}
	result = ImportResult{DryRun: o.DryRun, Dir: s.StoreDir, KeySource: source}
	if o.DryRun {
		result.Imported, err = sqlite.PreviewImport(ctx, in)
	} else {
		result.Imported, err = importUnderLock(ctx, in)
	}
	finish()
	if err != nil {
		return result, classify.Import(err)
	}
	return result, nil
}

// importUnderLock runs the import under the store's lock. If no store results, it removes
// any folders that it created.
func importUnderLock(ctx context.Context, o sqlite.ImportOptions) (outcome store.Imported, err error) {
	undo, err := makeFolder(o.Dir)
	if err != nil {
		return outcome, err
	}
	if o.Lock, err = sqlite.AcquireLock(ctx, o.Dir, time.Second, nil); err != nil {
		return outcome, err
	}
	if outcome, err = sqlite.Import(ctx, o); err == nil || errors.Is(err, sqlite.ErrImportNotSynced) {
		return outcome, errors.Join(err, o.Lock.Release())
	}
	return outcome, errors.Join(err, o.Lock.Undo(), undo())
}

// importKey returns the relay's key and where it was found.
func importKey(dir, secret string, o ImportOptions) (key wire.PrivateKey, source string, err error) {
	ownPath := filepath.Join(dir, relay.KeyFile)
	if o.KeyFile != "" {
		if key, err = readKeyFlag(o.KeyFile); err != nil {
			return key, "", err
		}
		source = o.KeyFile
	}
	if secret != "" {
		inEnv, err := wire.ParseKeyFile([]byte(secret))
		switch {
		case err != nil:
			return key, "", errkind.Usage(fmt.Errorf("MBX_RELAY_KEY: %w", err))
		case source == "":
			return inEnv, "MBX_RELAY_KEY", nil
		case inEnv.Public() != key.Public():
			return key, "", errkind.Usage(errors.New("MBX_RELAY_KEY and --key differ, and the relay would use MBX_RELAY_KEY: unset one of them"))
		}
	}
	for _, path := range []string{ownPath, filepath.Join(filepath.Dir(o.File), relay.KeyFile)} {
		found, err := relay.ReadKey(path)
		if isMissing(err) {
			continue
		}
		switch {
		case source != "" && path != ownPath:
			return key, source, nil
		case err != nil:
			return key, "", errkind.Refused(fmt.Errorf("%w; move it away, or pass the relay's key file with --key", err))
		case source == "":
			return found, path, nil
		case found.Public() != key.Public():
			return key, "", errkind.Refused(fmt.Errorf("%s: %w: it is %s, not %s; move it away", ownPath, relay.ErrKeyConflict,
				found.Public().Fingerprint(), key.Public().Fingerprint()))
		}
	}
	if source == "" {
		return key, "", errkind.Refused(errors.New("an import requires the relay's key, because hosts reject any other: pass its file with --key, or set MBX_RELAY_KEY"))
	}
	return key, source, nil
}

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) }
