package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// folderTimeout limits a read of the backup folder, which may hang.
const folderTimeout = 10 * time.Second

// bucketName matches the names that backups have in a bucket.
var bucketName = lazyregexp.New(`^relay-\d{8}T\d{6}Z-\d+\.db(\.age)?$`)

// ResolveBackup returns the absolute path or s3:// URL of the backup that name means: a
// path, a URL, a name that "relay backups" lists, or [restore.Latest]. A file with that name
// in the working directory or the backup folder comes first. A path or URL need not exist.
// For warnings, see [FindBackup].
//
// It asks the running relay, which may be alone in having the bucket's credentials, and needs no
// store otherwise. A caller that holds the store's lock uses resolveBackupAs instead.
func ResolveBackup(ctx context.Context, warnings io.Writer, s config.Settings, name string) (string, error) {
	return resolveName(s, name, func() (string, error) {
		location := Locate(s)
		running, err := location.FindRelay(ctx)
		if err != nil {
			return "", err
		}
		if running.ServesStore {
			return findInRelay(ctx, warnings, s, running.Client, name)
		}
		// A lost or damaged store is when backups are needed, so go on without it.
		key, states, _ := location.peekStates(ctx, state.OffsiteWriter, state.BackupWarnings)
		if key.IsZero() {
			private, err := OptionalKey(s)
			if err != nil {
				return "", err
			}
			key = private.Public()
		}
		lineage := states[state.OffsiteWriter]
		hasOtherPlaces := location.Shared() || len(lineage) > 0
		if restore.IsLatest(name) && hasOtherPlaces && s.BackupURL == "" {
			if err := s.Catalog().CheckFolderHasLast(ctx, key, states[state.BackupWarnings]); err != nil {
				return "", err
			}
		}
		path, err := resolveBackupAs(ctx, warnings, s, name, key, lineage)
		if errors.Is(err, errkind.ErrNotFound) && hasNoRelay(s) {
			err = fmt.Errorf("%w: %s: %w, no backup folder and no bucket; %s%s", errkind.ErrNotFound, s.StoreDir, store.ErrNoStore, config.ServiceHint(), storeLostHint)
		}
		return path, err
	})
}

// hasNoRelay reports whether the settings lead to neither a store nor a place for its backups.
func hasNoRelay(s config.Settings) bool {
	if s.BackupURL != "" || Locate(s).MayExist() {
		return false
	}
	_, err := safefile.Within(folderTimeout, func() (fs.FileInfo, error) { return os.Stat(s.BackupDir) })
	return errors.Is(err, fs.ErrNotExist)
}

// resolveBackupAs is ResolveBackup for the relay with this key and state.OffsiteWriter. Either
// may be zero if it is unknown. It uses neither the store nor the admin socket.
func resolveBackupAs(ctx context.Context, warnings io.Writer, s config.Settings, name string, key wire.PublicKey, lineage []byte) (string, error) {
	return resolveName(s, name, func() (string, error) {
		list, err := s.Catalog().ListFor(ctx, name, key, lineage)
		if err != nil {
			return "", err
		}
		return findListed(warnings, list, name)
	})
}

// resolveName calls search only for a name that requires a list of the backups.
func resolveName(s config.Settings, name string, search func() (string, error)) (string, error) {
	switch inFolder := filepath.Join(s.BackupDir, name); {
	case name == "":
		return "", errkind.Usage(errors.New("FILE is empty"))
	case offsite.IsURL(name):
		at, err := offsite.ParseURL(name)
		if err != nil {
			return "", cmdutil.BadValue("FILE", name, err)
		}
		return at.String(), nil
	case name != filepath.Base(name), restore.IsFile(name):
		return filepath.Abs(name)
	case restore.IsFile(inFolder):
		return filepath.Abs(inFolder)
	case restore.IsLatest(name), bucketName().MatchString(name):
		path, err := search()
		return path, classify.Admin(err)
	}
	return filepath.Abs(name)
}

func findInRelay(ctx context.Context, warnings io.Writer, s config.Settings, svc admin.API, name string) (string, error) {
	list, err := svc.Backups(ctx)
	if err != nil {
		return "", err
	}
	path, err := findListed(warnings, list, name)
	if err != nil || offsite.IsURL(path) {
		return path, err
	}
	// A relay in a container has another path for the same folder.
	if here := filepath.Join(s.BackupDir, filepath.Base(path)); !restore.IsFile(path) && restore.IsFile(here) {
		return filepath.Abs(here)
	}
	return path, nil
}

// FindBackup is like restore.Find, and warns of each newer backup that "latest" skips. A restore
// discards these warnings, because its receipt has them.
func FindBackup(warnings io.Writer, list []backup.Entry, name string) (backup.Entry, error) {
	e, err := restore.Find(list, name)
	if err == nil {
		printWarnings(warnings, restore.SkipWarnings(list, name, e))
	}
	return e, err
}

// findListed is like FindBackup, for restore.FindAny.
func findListed(warnings io.Writer, list []backup.Entry, name string) (string, error) {
	e, err := restore.FindAny(list, name)
	if err == nil {
		printWarnings(warnings, restore.SkipWarnings(list, name, e))
	}
	return e.Path, err
}

func printWarnings(w io.Writer, warnings []string) {
	for _, warning := range warnings {
		cmdutil.WarnEvenIfQuiet(cmdutil.Streams{Err: w}, warning)
	}
}

func (l folderLocation) peekStates(ctx context.Context, names ...string) (key wire.PublicKey, states map[string][]byte, err error) {
	dir := l.s.StoreDir
	if exists, err := sqlite.Exists(dir); !exists {
		return key, nil, err
	}
	lock, err := sqlite.AcquireLock(ctx, dir, 0, nil)
	if err != nil {
		return key, nil, err
	}
	in, err := sqlite.InfoAtRest(dir)
	if err == nil {
		states, err = readStates(names, func(name string) ([]byte, error) { return sqlite.StateAtRest(dir, name) })
	}
	return in.RelayKey, states, errors.Join(err, lock.Undo())
}

func (l databaseLocation) peekStates(ctx context.Context, names ...string) (key wire.PublicKey, states map[string][]byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	st, err := l.OpenExisting(ctx)
	if err != nil {
		return key, nil, err
	}
	err = st.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		key = in.RelayKey
		states, err = readStates(names, r.State)
		return err
	})
	return key, states, errors.Join(err, st.Close())
}

// readStates returns those of the named values that exist.
func readStates(names []string, read func(name string) ([]byte, error)) (map[string][]byte, error) {
	states := map[string][]byte{}
	for _, name := range names {
		value, err := read(name)
		if err == nil {
			states[name] = value
		} else if !errors.Is(err, store.ErrNotFound) {
			return states, err
		}
	}
	return states, nil
}
