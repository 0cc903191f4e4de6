package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// suggestedBackups is how many backups the error for an unknown name lists.
const suggestedBackups = 5

// restoreFrom is one start's handling of MBX_RELAY_RESTORE_FROM. Each value is used once: a
// service that restarts with the setting still in place must not lose what came since. Unsetting
// it does not free the value, because the rollback of a deployment brings old variables back.
type restoreFrom struct {
	startup
	history restoreHistory
}

// openHistory loads the history, and frees a value of MBX_RELAY_RESTORE_FORCE that is no longer set.
func (s startup) openHistory() restoreHistory {
	h, err := loadHistory(s.settings)
	if err != nil {
		s.Log.Warn("replacing the unreadable list of used restore variables", "err", err)
	}
	forceWasUnset := h.Force != 0 && s.settings.RestoreForce == 0
	if forceWasUnset {
		h.Force = 0
	}
	if forceWasUnset || err != nil {
		s.warnIfUnsaved(h.save(s.settings))
	}
	return h
}

func (s startup) warnIfUnsaved(err error) {
	if err != nil {
		s.Log.Warn("cannot save the list of used restore variables; unset MBX_RELAY_RESTORE_FROM and MBX_RELAY_RESTORE_FORCE once the relay serves", "err", err)
	}
}

// run restores the backup, or lets the current store serve if that is safe.
func (f *restoreFrom) run(ctx context.Context) (restored bool, err error) {
	restored, err = f.runRestore(ctx, "MBX_RELAY_RESTORE_FROM", f.restoreOnce)
	if !usesVariables(f.settings) || !isWrongValue(err) {
		return restored, err
	}
	if ok, checkErr := f.canServeInstead(ctx); !ok {
		return false, errors.Join(err, checkErr)
	}
	f.history.Used.add(f.settings.RestoreFrom)
	why := display.OneLine(backup.ExplainSpace(err, f.settings.StoreDir)) + "; to try this backup again, set " + f.history.Used.nextSetting(f.settings.RestoreSource())
	f.history.Failures[f.settings.RestoreFrom] = why
	if saveErr := f.history.markUsed(f.settings); saveErr != nil {
		return false, errors.Join(err, saveErr)
	}
	logFailedValue(f.upgradeLog(f.settings), why)
	return false, nil
}

func logFailedValue(log *slog.Logger, why string) {
	log.Error("nothing was restored; the relay serves its current store, and will not try this value again", "err", why)
}

// isWrongValue reports whether a restore changed nothing, and waiting would not help.
func isWrongValue(err error) bool {
	matches := func(target error) bool { return errors.Is(err, target) }
	if slices.ContainsFunc([]error{restore.ErrRestored, offsite.ErrUnavailable, context.Canceled}, matches) {
		return false
	}
	return slices.ContainsFunc([]error{
		fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.ENAMETOOLONG,
		ErrIdentity, offsite.ErrRejected, store.ErrOtherKey, store.ErrNewerSchema,
		backup.ErrBad, backup.ErrEncrypted, backup.ErrOtherIdentity, backup.ErrNoSpace, errOwnFile,
	}, matches)
}

// canServeInstead reports whether the current store is intact and is this relay's real store. One
// that was created only to receive the upload of a backup would admit revoked hosts.
func (f *restoreFrom) canServeInstead(ctx context.Context) (_ bool, err error) {
	if exists, err := sqlite.Exists(f.settings.StoreDir); !exists {
		return false, err
	}
	path := filepath.Join(f.settings.StoreDir, sqlite.FileName)
	if err := sqlite.Checkpoint(path); err != nil {
		return false, err
	}
	file, err := sqlite.OpenFile(path, "")
	if err != nil {
		return false, err
	}
	var totals store.Totals
	key := file.Info().RelayKey
	err = file.View(func(r store.Reader) (err error) { totals, err = r.Totals(); return err })
	if err := errors.Join(err, file.Check(ctx), file.Close()); err != nil || key != f.storeKey() {
		return false, err
	}
	if totals.Enrolments > 0 {
		return true, nil
	}
	backups, err := f.settings.Catalog().ListFolder(ctx, key)
	if f.settings.Platform.Init || len(backups) == 0 {
		return false, errors.Join(err, errors.New("the current store is new and would admit revoked hosts, so it is not served until you correct or unset MBX_RELAY_RESTORE_FROM"))
	}
	return true, nil
}

func (f *restoreFrom) restoreOnce(r *startRestore, ctx context.Context) (receipt restore.Receipt, restored bool, err error) {
	if r.hadStore, err = r.o.HasStore(); err != nil {
		return receipt, false, err
	}
	used, err := f.wasUsed(ctx, r)
	switch {
	case err != nil:
		return receipt, false, r.withBackupNames(ctx, fmt.Errorf("check whether the backup was already restored: %w", err))
	case used:
		return f.skip(ctx, r)
	case f.ownStore && restore.IsLatest(r.s.RestoreSource()): // this start has just restored it
		return receipt, false, f.history.markUsed(r.s)
	}
	r.o.Consume = r.s.RestoreFrom
	r.o.Force, r.o.ForceHint = f.history.allowsForce(r.s), "set "+f.history.forceSetting()
	if r.s.BackupURL == "" { // otherwise the old key's revocations in the bucket would be left out
		r.o.FormerKey = r.s.RekeyFrom
	}
	source, err := r.resolveSetting(ctx)
	if err == nil {
		r.o.IsLatest = restore.MeansLatest(r.s.RestoreSource(), source)
		receipt, err = restore.Run(ctx, source, r.o)
	}
	if err != nil {
		return receipt, false, r.withBackupNames(ctx, err)
	}
	f.warnIfUnsaved(f.history.markUsed(r.s))
	return receipt, true, nil
}

// wasUsed looks for the value in the history, the store and the bucket. It adds what it finds
// to the history.
func (f *restoreFrom) wasUsed(ctx context.Context, r *startRestore) (bool, error) {
	value := r.s.RestoreFrom
	// On a server, deleting relay.db is a way to restore the same backup again.
	if r.hadStore || usesVariables(r.s) {
		if f.history.Used.has(value) {
			return true, nil
		}
	}
	inStore, storeErr := f.locked.restoredPaths(ctx)
	if storeErr != nil && !sqlite.Damaged(storeErr) {
		return false, storeErr
	}
	maps.Copy(f.history.Used, inStore)
	if usedValues(inStore).has(value) {
		f.warnIfUnsaved(f.history.markUsed(r.s))
		return true, nil
	}
	var err error
	if r.lineage, err = restore.ReadLineage(ctx, r.o); err != nil || f.ownStore {
		return false, err
	}
	var knownEpoch string
	if r.hadStore && storeErr == nil && !Locate(r.s).Shared() {
		in, err := sqlite.InfoAtRest(r.s.StoreDir)
		if err != nil {
			return false, err
		}
		knownEpoch = in.Epoch
	}
	for _, key := range slices.Compact([]wire.PublicKey{f.key.Public(), f.storeKey()}) {
		// The record in the newest backup outlasts a lost volume or a volume snapshot.
		o := r.o
		o.Key = key
		inBucket, err := restore.ReadNewest(ctx, o, r.lineage, knownEpoch, readUsedValues)
		if errors.Is(err, offsite.ErrUnavailable) && needsBucket(r.s) {
			return false, err
		} else if err != nil { // a failing bucket must not block the restore of a local backup
			f.Log.Warn("cannot check in the bucket whether MBX_RELAY_RESTORE_FROM is left over", "err", err)
		} else if inBucket.has(value) {
			maps.Copy(f.history.Used, inBucket)
			return true, f.history.markUsed(r.s)
		}
	}
	return false, nil
}

// needsBucket reports whether MBX_RELAY_RESTORE_FROM cannot be resolved or read without a bucket.
func needsBucket(s config.Settings) bool {
	source, err := resolveName(s, s.RestoreSource(), func() (string, error) { return s.BackupURL, nil })
	return err == nil && offsite.IsURL(source)
}

// skip handles a used value. If the store is lost, it restores the newest backup instead.
func (f *restoreFrom) skip(ctx context.Context, r *startRestore) (receipt restore.Receipt, restored bool, err error) {
	if why := f.history.Failures[r.s.RestoreFrom]; why != "" && r.hadStore {
		logFailedValue(f.Log, why)
		return receipt, false, nil
	}
	f.history.logSkipped(r.s, f.Log)
	if r.hadStore {
		return receipt, false, nil
	}
	if r.s.BackupURL != "" {
		if receipt, restored, err = r.restoreIfEmpty(ctx); restored || err != nil {
			return receipt, restored, err
		}
	}
	return receipt, false, errkind.Refused(fmt.Errorf("there is no store in %s, and this value is left over from an earlier restore: %s", Locate(r.s).describe(), restoreStep(r.s)))
}

func (h restoreHistory) logSkipped(s config.Settings, log *slog.Logger) {
	at, _ := h.Used.find(s.RestoreFrom)
	log.Info("MBX_RELAY_RESTORE_FROM was already restored, so it is skipped; unset it, or set it to another backup",
		"file", s.RestoreFrom, "restored_at", wire.FormatTime(at),
		"to_restore_again", "set "+h.Used.nextSetting(s.RestoreSource())+" and, if the store is damaged, "+h.forceSetting())
}

// errOwnFile refuses to restore the store over itself.
var errOwnFile = fmt.Errorf("%w: it is the store itself", backup.ErrRefused)

// resolveSetting returns the path or URL that MBX_RELAY_RESTORE_FROM stands for.
func (r *startRestore) resolveSetting(ctx context.Context) (string, error) {
	name := r.s.RestoreSource()
	if name == filepath.Join(r.s.StoreDir, sqlite.FileName) && r.hadStore && !Locate(r.s).Shared() {
		return "", fmt.Errorf("%s: %w", name, errOwnFile)
	}
	source, err := resolveBackupAs(ctx, io.Discard, r.s, name, r.o.Key, r.lineage)
	if errors.Is(err, errkind.ErrNotFound) && restore.IsLatest(name) && r.s.RekeyFrom != "" { // the new key has no backup yet
		keys, listErr := backupKeys(ctx, r.s)
		if listErr != nil {
			return "", listErr
		}
		if old, ok := keys[r.s.RekeyFrom]; ok {
			source, err = resolveBackupAs(ctx, io.Discard, r.s, name, old, r.lineage)
		}
	}
	if errors.Is(err, errkind.ErrNotFound) {
		return "", fmt.Errorf("no backup %s: %w", name, fs.ErrNotExist)
	}
	if err == nil && !offsite.IsURL(source) {
		if _, err := os.Lstat(source); isMissing(err) {
			return "", fmt.Errorf("no backup at %s: %w", name, fs.ErrNotExist)
		}
	}
	return source, err
}

// withBackupNames adds the newest backups to an error that calls for another backup, because
// the operator may have no shell to list them.
func (r *startRestore) withBackupNames(ctx context.Context, err error) error {
	needsAnother := errors.Is(err, fs.ErrNotExist) || errors.Is(err, backup.ErrBad) || errors.Is(err, errOwnFile)
	isUnreachable := errors.Is(err, offsite.ErrUnavailable) || errors.Is(err, offsite.ErrRejected)
	if !needsAnother && !isUnreachable {
		return err
	}
	list, where := r.o.LocalCandidates(ctx, r.o.Key, r.o.Log), "local backups"
	if !isUnreachable {
		ctx, cancel := context.WithTimeout(ctx, recordTimeout)
		defer cancel()
		if all, listErr := r.s.Catalog().List(ctx, r.o.Key); listErr != nil {
			r.o.Log.Warn("cannot list all backups", "err", listErr)
		} else {
			list, where = all, "backups"
		}
	}
	names := newestNames(list)
	if len(names) == 0 {
		return fmt.Errorf("%w; there are no %s", err, where)
	}
	return fmt.Errorf("%w; the newest %s are %s", err, where, strings.Join(names, ", "))
}

// newestNames names the newest good backups or, if the relay's key has none, those of other keys.
func newestNames(list []backup.Entry) (names []string) {
	slices.SortStableFunc(list, func(a, b backup.Entry) int { return b.Receipt.At.Compare(a.Receipt.At) })
	hasOwn := slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Verified })
	seen := map[string]bool{}
	for _, e := range list {
		name := filepath.Base(e.Path)
		if !hasOwn && !e.Ours && e.Receipt.Verified {
			name += " (relay key " + e.Receipt.Fingerprint + ")"
		} else if !e.Verified {
			continue
		}
		if !seen[e.Receipt.SHA256] && len(names) < suggestedBackups {
			names = append(names, name)
		}
		seen[e.Receipt.SHA256] = true
	}
	return names
}
