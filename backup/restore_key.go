package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkKey refuses a backup of another relay. It accepts a backup from before a
// rekey if the current store's log or an access record lists its key.
func (w *restoreJob) checkKey(ctx context.Context) error {
	key := w.report.Info.RelayKey
	if !w.PrivateKey.IsZero() && w.PrivateKey.Public() != w.Key {
		return fmt.Errorf("%w: the private key does not belong to the relay %s", ErrRefused, w.Key.Fingerprint())
	}
	if key.IsZero() || w.Key.IsZero() || key == w.Key {
		return nil
	}
	former, err := w.predatesRekey(ctx, w.Key)
	switch {
	case err != nil:
		return err
	case !former:
		return fmt.Errorf("%s: %w: the backup's key is %s, this relay's key is %s, and the store in %s has no rekey that links them: restore the backup with its own key",
			w.Source, sqlite.ErrOtherKey, key.Fingerprint(), w.Key.Fingerprint(), w.StoreDir)
	case w.PrivateKey.IsZero():
		return w.keyRequiredError(w.Key)
	}
	return nil
}

// checkCurrentKey refuses to replace the store of another relay. key is the current
// store's, zero if it could not be read.
func (w *restoreJob) checkCurrentKey(ctx context.Context, key wire.PublicKey) error {
	backup := w.report.Info.RelayKey
	if key.IsZero() || key == cmp.Or(w.Key, backup) {
		return nil
	}
	if w.Key.IsZero() {
		if former, err := w.predatesRekey(ctx, key); err != nil {
			return err
		} else if former {
			return w.keyRequiredError(key)
		}
	}
	return fmt.Errorf("%w: the store in %s has the key %s, and the backup has %s; restore with the store's key, or change it with agentmbx relay rekey",
		sqlite.ErrOtherKey, w.StoreDir, key.Fingerprint(), backup.Fingerprint())
}

// predatesRekey reports whether rekeys led from the backup's key to key.
func (w *restoreJob) predatesRekey(ctx context.Context, key wire.PublicKey) (bool, error) {
	former, err := sqlite.FormerKeys(ctx, w.currentDir(), key)
	for _, a := range w.accessRecords {
		former = append(former, a.FormerKeys...)
	}
	return slices.Contains(former, w.report.Info.RelayKey.Fingerprint()), err
}

func (w *restoreJob) keyRequiredError(key wire.PublicKey) error {
	return fmt.Errorf("%w: %w: %s predates a rekey and must be bound to the current key: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
		ErrRefused, ErrNoKey, w.Source, key.Fingerprint(), w.StoreDir)
}
