package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
	"github.com/agentmbx/agentmbx/relay/util/display"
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
		key, states, _ := location.peekStates(ctx, offsite.StateName, state.BackupWarnings)
		if key.IsZero() {
			private, err := OptionalKey(s)
			if err != nil {
				return "", err
			}
			key = private.Public()
		}
		lineage := states[offsite.StateName]
		hasOtherPlaces := location.Shared() || len(lineage) > 0
		if restore.IsLatest(name) && hasOtherPlaces && s.BackupURL == "" {
			if err := checkFolderHasLast(ctx, s, key, states[state.BackupWarnings]); err != nil {
				return "", err
			}
		}
		path, err := resolveBackupAs(ctx, warnings, s, name, key, lineage)
		if errors.Is(err, admin.ErrNotFound) && hasNoRelay(s) {
			err = fmt.Errorf("%w: %s: %w, no backup folder and no bucket; %s%s", admin.ErrNotFound, s.StoreDir, sqlite.ErrNoStore, config.ServiceHint(), storeLostHint)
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

// MeansLatest reports whether name, which resolved to source, asks for the newest good backup
// rather than for a file that is called "latest".
func MeansLatest(name, source string) bool {
	return restore.IsLatest(name) && filepath.Base(source) != name
}

// checkFolderHasLast fails if the backup folder lacks the last backup that the store has a record
// of. That is then with another replica, or in a bucket that the settings do not name.
func checkFolderHasLast(ctx context.Context, s config.Settings, key wire.PublicKey, record []byte) error {
	var last struct {
		TakenAt time.Time `json:"taken_at"`
	}
	if json.Unmarshal(record, &last) != nil || last.TakenAt.IsZero() { // there is none
		return nil
	}
	list, err := listFolder(ctx, s, key)
	if err != nil || slices.ContainsFunc(list, func(e backup.Entry) bool { return !e.Receipt.At.Before(last.TakenAt) }) {
		return err
	}
	return errkind.NotFound(fmt.Errorf("the latest backup, taken at %s, is not in %s: set MBX_BACKUP_URL and the bucket's credentials, run this command where that backup was taken, or name another",
		display.Time(last.TakenAt), s.BackupDir))
}

// resolveBackupAs is ResolveBackup for the relay with this key and offsite.StateName. Either
// may be zero if it is unknown. It uses neither the store nor the admin socket.
func resolveBackupAs(ctx context.Context, warnings io.Writer, s config.Settings, name string, key wire.PublicKey, lineage []byte) (string, error) {
	return resolveName(s, name, func() (string, error) {
		if !restore.IsLatest(name) {
			list, err := ListBackups(ctx, s, key)
			if err != nil {
				return "", err
			}
			return findListed(warnings, list, name)
		}
		list, err := listOwnBackups(ctx, s, key, lineage)
		if err != nil {
			return "", fmt.Errorf("cannot tell which backup is the latest: %w; name a backup from agentmbx relay backups instead", err)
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
	case name != filepath.Base(name), isFileEntry(name):
		return filepath.Abs(name)
	case isFileEntry(inFolder):
		return filepath.Abs(inFolder)
	case restore.IsLatest(name), bucketName().MatchString(name):
		path, err := search()
		return path, classify.Admin(err)
	}
	return filepath.Abs(name)
}

// isFileEntry reports whether path exists and is not a folder.
func isFileEntry(path string) bool {
	info, err := safefile.Within(folderTimeout, func() (fs.FileInfo, error) { return os.Lstat(path) })
	return err == nil && !info.IsDir()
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
	if here := filepath.Join(s.BackupDir, filepath.Base(path)); !isFileEntry(path) && isFileEntry(here) {
		return filepath.Abs(here)
	}
	return path, nil
}

// FindBackup is like restore.Find, and warns of each newer backup that "latest" skips. A restore
// discards these warnings, because its receipt has them.
func FindBackup(warnings io.Writer, list []backup.Entry, name string) (backup.Entry, error) {
	e, err := restore.Find(list, name)
	if err != nil || !MeansLatest(name, e.Path) {
		return e, err
	}
	for _, skipped := range restore.Skipped(list, e) {
		cmdutil.WarnEvenIfQuiet(cmdutil.Streams{Err: warnings}, describeSkipped(skipped.Path))
	}
	return e, nil
}

// findListed is like FindBackup, but a full name also finds another relay's or key's
// backup in the bucket, as its URL would.
func findListed(warnings io.Writer, list []backup.Entry, name string) (string, error) {
	e, err := FindBackup(warnings, list, name)
	if restore.IsLatest(name) || filepath.Base(e.Path) == name {
		return e.Path, err
	}
	named := slices.DeleteFunc(list, func(e backup.Entry) bool { return !offsite.IsURL(e.Path) || filepath.Base(e.Path) != name })
	if len(named) == 1 {
		return named[0].Path, nil
	}
	return e.Path, err
}

func listFolder(ctx context.Context, s config.Settings, key wire.PublicKey) ([]backup.Entry, error) {
	folder := &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: key}
	list, err := safefile.Within(folderTimeout, func() ([]backup.Entry, error) { return folder.List(ctx) })
	if errors.Is(err, safefile.ErrNotResponding) {
		err = fmt.Errorf("the backup folder %s %w", s.BackupDir, err)
	}
	return list, err
}

// ListBackups lists the backups that are left when the store is gone: those in the backup
// folder, and those of every relay in the bucket. Without a key, the local ones are foreign.
func ListBackups(ctx context.Context, s config.Settings, key wire.PublicKey) ([]backup.Entry, error) {
	list, err := listFolder(ctx, s, key)
	at, ok := s.Bucket()
	if err != nil || !ok {
		return list, err
	}
	folders, err := offsite.NewClient(s.S3).Folders(ctx, at)
	if err != nil {
		return nil, err
	}
	for _, f := range folders {
		remote, err := f.ListAll(ctx)
		if err != nil {
			return nil, err
		}
		for _, e := range offsite.Entries(remote, time.Now()) {
			if !key.IsZero() && f.Fingerprint() != key.Fingerprint() {
				e.Ours, e.Verified, e.Problem = false, false, "it belongs to another relay, "+f.Fingerprint()
			}
			list = append(list, e)
		}
	}
	return list, nil
}

// listOwnBackups lists the backups as the running relay would.
func listOwnBackups(ctx context.Context, s config.Settings, key wire.PublicKey, lineage []byte) (list []backup.Entry, err error) {
	if key.IsZero() {
		if key, err = onlyBackupKey(ctx, s); err != nil || key.IsZero() {
			return nil, err
		}
	}
	list, err = listFolder(ctx, s, key)
	bucket := s.Offsite(key)
	if err != nil || bucket == nil {
		return list, err
	}
	bucket.ReadAs(lineage)
	remote, err := bucket.List(ctx)
	return append(list, offsite.Entries(remote, time.Now())...), err
}

// onlyBackupKey returns the relay key that all backups have, or zero if there is no backup.
func onlyBackupKey(ctx context.Context, s config.Settings) (key wire.PublicKey, err error) {
	list, err := ListBackups(ctx, s, key)
	if err != nil {
		return key, err
	}
	list = slices.DeleteFunc(list, func(e backup.Entry) bool { return e.Receipt.RelayKey == "" })
	if len(list) == 0 {
		return key, nil
	}
	first := list[0].Receipt.RelayKey
	if slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Receipt.RelayKey != first }) {
		return key, errkind.Refused(errors.New("there are backups of several relay keys, and MBX_RELAY_KEY is not set"))
	}
	return wire.ParsePublicKey(first)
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
