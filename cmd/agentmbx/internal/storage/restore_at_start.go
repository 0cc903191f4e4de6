package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	// ErrIdentity marks an error in reading the configured age identity.
	ErrIdentity = errors.New("MBX_BACKUP_AGE_IDENTITY_FILE")
	// ErrConfigRestored means that a restore brought back the configuration file. The
	// caller must read the settings again before it opens the store.
	ErrConfigRestored = errors.New("the configuration file was restored")
)

// RestoreError is an error of a restore at start-up.
type RestoreError struct {
	Err  error
	Took time.Duration // duration of the failed attempt
}

func (r RestoreError) Unwrap() error { return r.Err }
func (r RestoreError) Error() string { return r.Err.Error() }

// startup decides what a relay starts on, while it holds the store's lock.
type startup struct {
	OpenOptions
	settings config.Settings
	key      wire.PrivateKey // zero if there is none yet
	oldKey   wire.PublicKey  // the key that this start will replace; zero without a rekey
	locked   lockedStore

	ownStore bool // this start restored the store, so no other relay serves it
}

// storeKey returns the key that the store and its backups have.
func (s startup) storeKey() wire.PublicKey { return cmp.Or(s.oldKey, s.key.Public()) }

// prepareStore does the restore that the settings ask for, or refuses to replace a lost store
// with an empty one.
func (s startup) prepareStore(ctx context.Context, exists bool) (restored bool, err error) {
	if err := s.settings.CheckRestoreSource(); err != nil && !exists {
		return false, err
	}
	history := s.openHistory()
	switch {
	case exists && s.Restarted:
		return false, nil
	case s.settings.RestoreFrom != "":
		// Only the newest backup knows whether the setting is left over from an earlier restore.
		if !exists && s.settings.RestoreIfEmpty {
			restored, err = s.runRestore(ctx, "MBX_RELAY_RESTORE_IF_EMPTY", (*startRestore).restoreIfEmpty)
			interrupted := ctx.Err()
			mustRetry := errors.Is(err, ErrConfigRestored) || errors.Is(err, offsite.ErrUnavailable) || errors.Is(err, backup.ErrUnchecked)
			if mustRetry || interrupted != nil {
				return restored, cmp.Or(err, interrupted)
			} else if err != nil {
				s.Log.Warn("the newest backup was not restored; trying MBX_RELAY_RESTORE_FROM", "err", err)
			}
			s.ownStore = restored
		}
		again, err := (&restoreFrom{s, history}).run(ctx)
		return restored || again, err
	case exists:
		return false, nil
	case !s.settings.RestoreIfEmpty:
		if err := checkLostStore(ctx, s.settings, s.storeKey()); err != nil {
			return false, err
		}
		return false, cmp.Or(checkBucket(ctx, s.settings, s.storeKey(), s.Log), checkNewStore(s.settings))
	}
	if restored, err := s.runRestore(ctx, "MBX_RELAY_RESTORE_IF_EMPTY", (*startRestore).restoreIfEmpty); restored || err != nil {
		return restored, err
	}
	if err := restore.CheckInterrupted(s.settings.StoreDir); err != nil {
		return false, classify.Store(explainLeftovers(s.settings, err))
	}
	if _, onPlatform := config.Platform(); onPlatform && !s.settings.Platform.Init {
		return false, errkind.Refused(fmt.Errorf("there is no store in %s and nothing to restore in %s: if this is the first start, set MBX_RELAY_INIT=1; if not, correct MBX_BACKUP_URL",
			Locate(s.settings).describe(), s.settings.BackupURL))
	}
	if err := cmp.Or(checkLostStore(ctx, s.settings, s.storeKey()), checkNewStore(s.settings)); err != nil {
		return false, err
	}
	s.Log.Warn("the bucket has nothing to restore; creating a new store", "url", s.settings.BackupURL)
	return false, nil
}

// startRestore is one restore that a variable asks for.
type startRestore struct {
	s        config.Settings
	o        restore.Options
	hadStore bool
	lineage  []byte // see restore.ReadLineage
}

// restoreIfEmpty restores the bucket's newest good backup. It returns false only if
// the bucket provably has nothing to restore.
func (r *startRestore) restoreIfEmpty(ctx context.Context) (receipt restore.Receipt, restored bool, err error) {
	receipt, restored, err = restore.Recover(ctx, r.o, func() error { return checkLostStore(ctx, r.s, r.o.Key) })
	if restored || err != nil {
		return receipt, restored, err
	}
	at, _ := r.o.Bucket()
	client := offsite.NewClient(r.s.S3)
	others, err := client.Folders(ctx, at)
	if err != nil {
		return receipt, false, err
	}
	others = slices.DeleteFunc(others, func(f *offsite.Folder) bool { return f.Fingerprint() == r.o.Key.Fingerprint() })
	if len(others) > 0 && !r.s.Platform.Init {
		return receipt, false, refuseOtherKeys(r.s, at, r.o.Key, others)
	}
	switch {
	case !r.s.S3.ReadOnly:
		err = client.Probe(ctx, at)
	case !r.s.Platform.Init: // without a write, an empty listing proves nothing
		err = refuseEmpty(r.s, "the read-only bucket "+at.String()+" lists nothing to restore", "check MBX_BACKUP_URL and AWS_ENDPOINT_URL")
	}
	return receipt, false, err
}

// runRestore runs the restore that the named setting asks for, and logs the result.
func (s startup) runRestore(ctx context.Context, setting string, do func(*startRestore, context.Context) (restore.Receipt, bool, error)) (bool, error) {
	began := time.Now()
	s.Progress("a backup is being restored")
	identities, identityErr := s.settings.Identities("")
	show, finish := cmdutil.ProgressBar(s.Streams, "restore")
	r := &startRestore{s: s.settings, o: restore.Options{
		Target: s.locked.target(), AtStart: true, Identities: identities, ForceHint: forcedRestoreStep(s.settings), Actor: setting, Progress: show,
	}}
	ConfigureRestore(&r.o, s.settings, s.key, s.Log)
	r.o.HadLock = r.o.HadLock || s.ownStore
	if !s.oldKey.IsZero() {
		r.o.Key, r.o.PrivateKey = s.oldKey, wire.PrivateKey{}
	}
	receipt, restored, err := do(r, ctx)
	finish()
	switch {
	case errors.Is(err, backup.ErrEncrypted) && identityErr != nil:
		return false, RestoreError{r.withFallbackHint(fmt.Errorf("%w: %w", ErrIdentity, identityErr)), time.Since(began)}
	case err != nil:
		return false, RestoreError{r.withFallbackHint(explainRestoreError(fmt.Errorf("%s: %w", setting, err), "MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE")), time.Since(began)}
	case !restored:
		return false, nil
	}
	for _, warning := range receipt.Warnings {
		s.Log.Warn(warning)
	}
	if receipt.Undo != "" && usesVariables(s.settings) {
		receipt.Undo = "set MBX_RELAY_RESTORE_FROM to " + receipt.Rollback
	}
	s.Log.Info("restored "+setting, "file", receipt.Source, "taken_at", wire.FormatTime(receipt.TakenAt), "epoch", receipt.To,
		"items", receipt.After.Items, "rollback", receipt.Rollback, "undo", receipt.Undo)
	if receipt.ConfigRestored {
		return true, ErrConfigRestored
	}
	return true, nil
}

// withFallbackHint adds how to start without the restore, if err may be beyond repair.
func (r *startRestore) withFallbackHint(err error) error {
	var when string
	switch {
	case errors.Is(err, ErrIdentity), errors.Is(err, backup.ErrEncrypted), errors.Is(err, backup.ErrOtherIdentity):
		when = "if the identity is lost, set a new one and its recipient (agentmbx relay keygen --age), then"
	case backup.Damaged(err), errors.Is(err, offsite.ErrNoIntactRecord):
		when = "if there is no intact copy,"
	default:
		return err
	}
	if r.hadStore {
		return fmt.Errorf("%w; %s unset MBX_RELAY_RESTORE_FROM to keep the current store", err, when)
	}
	return fmt.Errorf("%w; %s %s", err, when, startEmptyHint(r.s))
}
