package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// replicaRekeySteps replaces MBX_RELAY_REKEY_FROM, because old replicas serve while new ones start.
var replicaRekeySteps = "replicas do not use MBX_RELAY_REKEY_FROM: " + display.Advice(
	"stop every replica, then run agentmbx relay rekey on any machine that has the relay's variables and the new MBX_RELAY_KEY",
	"replace the key from your own machine: see docs/operate/replicas.md#on-railway")

// usesVariables reports whether only variables can repair the store, because no shell can reach
// it while the relay is down.
func usesVariables(s config.Settings) bool {
	_, onPlatform := config.Platform()
	return onPlatform && !Locate(s).Shared()
}

// restoreStep says how a start restores the newest backup.
func restoreStep(s config.Settings) string {
	h, _ := loadHistory(s) // Open logs the error
	return "set " + h.Used.nextSetting(restore.Latest)
}

// forcedRestoreStep is restoreStep for a damaged store or unreadable revocation records.
func forcedRestoreStep(s config.Settings) string {
	h, _ := loadHistory(s) // Open logs the error
	return restoreStep(s) + " and " + h.forceSetting()
}

// rekeyStep says how a start replaces the key that has this fingerprint.
func rekeyStep(fingerprint string) string {
	return "set MBX_RELAY_KEY to a new key from agentmbx relay keygen, and set MBX_RELAY_REKEY_FROM=" + fingerprint
}

// withNewFolderStep adds a way around files that only a shell could remove.
func withNewFolderStep(s config.Settings, err error) error {
	if err == nil || !usesVariables(s) {
		return err
	}
	return fmt.Errorf("%w; without a shell, set MBX_RELAY_DIR to a new folder on the volume, and MBX_RELAY_RESTORE_FROM to a backup's path or URL", err)
}

// explainLeftovers adds a step without a shell to an error about an interrupted restore or import.
func explainLeftovers(s config.Settings, err error) error {
	isInterrupted := errors.Is(err, sqlite.ErrInterrupted)
	switch {
	case isInterrupted && usesVariables(s) && sqlite.CheckInterruptedImport(s.StoreDir) == nil:
		return fmt.Errorf("restore into %s: %w: %s", s.StoreDir, sqlite.ErrInterrupted, restoreStep(s))
	case isInterrupted, errors.Is(err, backup.ErrRefused):
		return withNewFolderStep(s, err)
	}
	return err
}

// ExplainStart adds to the error of a start the variables that repair it. The store must be
// closed and unlocked.
func ExplainStart(ctx context.Context, s config.Settings, err error) error {
	isOtherKey := errors.Is(err, store.ErrOtherKey)
	isKeyFileBad := s.Key == "" && errors.Is(err, relay.ErrKeyFile)
	isRestore := errors.As(err, new(RestoreError))
	step := ""
	switch {
	case Locate(s).Shared():
		if isOtherKey && s.RekeyFrom != "" {
			step = replicaRekeySteps
		}
	case isOtherKey, isKeyFileBad, errors.Is(err, relay.ErrKeyLost):
		step = folderLocation{s}.keyStep(ctx)
	case sqlite.Damaged(err) && !isRestore:
		step = "to replace it with the newest backup, " + forcedRestoreStep(s)
	case isRestore && errors.Is(err, fs.ErrNotExist) && restore.IsLatest(s.RestoreSource()) && usesVariables(s):
		// The backups may all have another key.
		if key, _ := s.Catalog().OnlyKey(ctx); !key.IsZero() && !hasKey(s, key) {
			step = keyLostHint(s, "", key.Fingerprint())
		}
	}
	if step == "" {
		return err
	}
	return fmt.Errorf("%w; %s", err, step)
}

// hasKey reports whether key is the configured one.
func hasKey(s config.Settings, key wire.PublicKey) bool {
	given, _, err := ReadKey(s, KeyReadOnly)
	return err == nil && given.Public() == key
}

// keyStep names the ways out of a missing or wrong key.
// The start has reported what cannot be read, so errors only make the advice less exact.
func (l folderLocation) keyStep(ctx context.Context) string {
	if !l.MayExist() {
		return ""
	}
	given, _, _ := ReadKey(l.s, KeyReadOnly)
	bound, err := FolderKey(ctx, l.s.StoreDir)
	if err != nil {
		bound, _ = l.s.Catalog().OnlyKey(ctx)
	}
	switch {
	case bound.IsZero():
		return "if the key is lost, " + rekeyStep("FINGERPRINT") + " with the fingerprint that your hosts have pinned"
	case given.IsZero() && !usesVariables(l.s):
		return "if the key is lost, run agentmbx relay rekey"
	case given.Public() == bound && usesVariables(l.s) && l.s.BackupURL == "":
		return "if the backup's key is lost, set MBX_RELAY_REKEY_FROM to its fingerprint"
	case given.Public() == bound:
		return ""
	case l.s.Key == "":
		return "if the key is lost, " + rekeyStep(bound.Fingerprint())
	}
	if former, _ := l.FormerKeys(ctx, bound); slices.Contains(former, given.Public().Fingerprint()) {
		return "the configured key was replaced: set MBX_RELAY_KEY to the key " + bound.Fingerprint()
	}
	if l.s.RekeyFrom == bound.Fingerprint() { // the backup has a third key
		return ""
	}
	return "put the store's key back into MBX_RELAY_KEY or, to replace that key, which every host must then confirm, set MBX_RELAY_REKEY_FROM=" + bound.Fingerprint()
}
