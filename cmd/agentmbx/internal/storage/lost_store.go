package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lostStoreTimeout limits each search for the backups of a lost store. Tests raise it.
var lostStoreTimeout = 3 * time.Second

func refuseEmpty(s config.Settings, why, next string) error {
	return errkind.Refused(fmt.Errorf("there is no store in %s, but %s; an empty relay would admit revoked hosts again: %s, or set MBX_RELAY_INIT=true to start empty, %s", Locate(s).describe(), why, next, emptyStartWarning))
}

const emptyStartWarning = "without the earlier revocations, approvals and queued mail"

// startEmptyHint explains how to start empty instead of restoring a lost store.
// MBX_RELAY_INIT alone is not enough, because it may be left over from the first start.
func startEmptyHint(s config.Settings) string {
	var set []string
	if s.RestoreIfEmpty {
		set = append(set, "MBX_RELAY_RESTORE_IF_EMPTY")
	}
	if s.RestoreFrom != "" {
		set = append(set, "MBX_RELAY_RESTORE_FROM")
	}
	return "unset " + strings.Join(set, " and ") + " and set MBX_RELAY_INIT=true to start empty, " + emptyStartWarning
}

// keyLostHint explains how to recover from source without its relay key.
func keyLostHint(s config.Settings, source, fingerprint string) string {
	if usesVariables(s) {
		return "if that key is lost, check its fingerprint against the one that your hosts have pinned, " + rekeyStep(fingerprint)
	}
	return restore.KeyLostHint(source)
}

// noKeyError is backup.ErrNoKey with a complete message.
type noKeyError string

func (e noKeyError) Error() string { return string(e) }
func (noKeyError) Unwrap() error   { return backup.ErrNoKey }

// refuseOtherKeys refuses to create a store beside the backups of other relay keys.
func refuseOtherKeys(s config.Settings, at offsite.Location, key wire.PublicKey, others []*offsite.Folder) error {
	what := "the relay key is missing"
	if !key.IsZero() {
		what = "the relay key " + key.Fingerprint() + " has no backups"
	}
	owners, source := "the key "+others[0].Fingerprint(), others[0].URL()
	fingerprint := others[0].Fingerprint()
	if len(others) > 1 { // a rekey leaves the folder of each earlier key
		fingerprint = "FINGERPRINT"
		var list []string
		for _, f := range others {
			list = append(list, f.Fingerprint())
		}
		owners, source = "the keys "+strings.Join(list, ", ")+" (agentmbx relay backups shows which is the latest)", at.String()+"/FINGERPRINT"
	}
	return errkind.Refused(noKeyError(fmt.Sprintf("%s, and %s has backups for %s: set MBX_RELAY_KEY to that key; %s; or set MBX_RELAY_INIT=true to start a new relay, %s",
		what, at, owners, keyLostHint(s, source, fingerprint), emptyStartWarning)))
}

// checkLostStore refuses to create a store where files show that there was one. The
// key is zero if there is none yet. In that case only the store's folder tells this relay's
// backups from those of other relays that share a backup folder or a bucket.
func checkLostStore(ctx context.Context, s config.Settings, key wire.PublicKey) error {
	if s.Platform.Init {
		return nil
	}
	next := "restore a backup with agentmbx relay restore FILE or MBX_RELAY_RESTORE_FROM"
	if _, onPlatform := config.Platform(); onPlatform {
		next = restoreStep(s)
	}
	wal := filepath.Join(s.StoreDir, sqlite.FileName+"-wal")
	for _, dir := range []string{"backups", "rollback"} {
		entries, _ := os.ReadDir(filepath.Join(s.StoreDir, dir)) // most stores have no such folder
		for _, e := range slices.Backward(entries) {
			if name := strings.TrimSuffix(e.Name(), ".age"); strings.HasSuffix(name, ".db") {
				return refuseEmpty(s, "there is a backup, "+filepath.Join(s.StoreDir, dir, e.Name()), next)
			}
		}
	}
	list, err := safefile.Within(lostStoreTimeout, func() ([]backup.Entry, error) { return (&backup.Folder{Dir: s.BackupDir, Key: key}).List(ctx) })
	if errors.Is(err, safefile.ErrNotResponding) { // status reports any other error of the folder
		return refuseEmpty(s, "the backup folder "+s.BackupDir+" does not respond and may have its backups", "check the folder and restore one")
	}
	for _, e := range list {
		isFromThisFolder := key.IsZero() && e.Receipt.TakenFrom(s.StoreDir)
		if e.Ours || isFromThisFolder {
			return refuseEmpty(s, "there is a backup, "+e.Path, next)
		}
	}
	if info, err := os.Stat(wal); err == nil && info.Size() > 0 {
		return refuseEmpty(s, "there is a write-ahead log, "+wal, next)
	}
	return nil
}

// FindTraces returns nil, because checkLostStore has searched the only relay's folders.
func (folderLocation) FindTraces(wire.PublicKey, *slog.Logger) []service.StoreTrace { return nil }

// FindTraces is needed because another replica may have created the store without seeing this
// one's folders.
func (l databaseLocation) FindTraces(key wire.PublicKey, log *slog.Logger) (traces []service.StoreTrace) {
	ownBackups := filepath.Join(l.s.StoreDir, "backups")
	for _, dir := range slices.Compact([]string{l.s.BackupDir, ownBackups, filepath.Join(l.s.StoreDir, "rollback"), l.s.StoreDir}) {
		found, err := safefile.Within(lostStoreTimeout, func() ([]service.StoreTrace, error) { return readTraces(dir, key) })
		if err != nil {
			log.Warn("could not check a folder for backups of an earlier store", "dir", dir, "err", err)
		}
		traces = append(traces, found...)
	}
	return traces
}

// readTraces describes the backups and other copies of a store in dir.
func readTraces(dir string, key wire.PublicKey) ([]service.StoreTrace, error) {
	files, err := os.ReadDir(dir)
	if isMissing(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	list, err := (&backup.Folder{Dir: dir, Key: key}).List(context.Background())
	traces := service.BackupTraces(list)
	for _, file := range files {
		path := filepath.Join(dir, file.Name())
		isCopy := strings.HasSuffix(path, ".db") || file.Name() == migratedFile
		isListed := slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Ours && e.Path == path })
		if !isCopy || !file.Type().IsRegular() || isListed {
			continue
		}
		f, openErr := sqlite.OpenFile(path, "")
		if openErr != nil { // without its key, a file proves nothing
			continue
		}
		if in := f.Info(); in.RelayKey == key {
			traces = append(traces, service.StoreTrace{What: "the file " + path, At: in.CreatedAt, Epoch: in.Epoch})
		}
		err = errors.Join(err, f.Close())
	}
	return traces, err
}

// checkBucket refuses to create a store if the bucket has the backups or revocations of
// one. A failing bucket does not hold up the start; the relay reports them later.
func checkBucket(ctx context.Context, s config.Settings, key wire.PublicKey, log *slog.Logger) error {
	at, ok := s.Catalog().Bucket()
	if !ok || s.Platform.Init {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lostStoreTimeout)
	defer cancel()
	folders, err := offsite.NewClient(s.S3).Folders(ctx, at)
	for _, f := range folders {
		isOwn := !key.IsZero() && f.Fingerprint() == key.Fingerprint()
		if key.IsZero() {
			list, listErr := f.List(ctx)
			newest := slices.IndexFunc(list, func(b offsite.Backup) bool { return b.Ours })
			if newest < 0 && len(list) > 0 {
				listErr = fmt.Errorf("%s: %s", list[0].Path, list[0].Problem)
			}
			isOwn, err = newest >= 0 && list[newest].Receipt.TakenFrom(s.StoreDir), errors.Join(err, listErr)
		}
		if isOwn && key.IsZero() {
			return refuseEmpty(s, f.URL()+" has its backups", "the relay key is missing, so set MBX_RELAY_KEY to it and MBX_RELAY_RESTORE_IF_EMPTY=true; "+keyLostHint(s, f.URL(), f.Fingerprint()))
		} else if isOwn {
			return refuseEmpty(s, f.URL()+" has its backups or revocations", "restore them with MBX_RELAY_RESTORE_IF_EMPTY=true and the same MBX_RELAY_KEY")
		}
	}
	if err != nil {
		log.Warn("could not check the bucket for backups of an earlier store; creating a new one", "err", err)
	}
	return nil
}
