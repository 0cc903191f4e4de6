package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkKey refuses a backup of another relay. It accepts a backup from before a
// rekey if the current store's log or a revocation record lists its key.
func (j *job) checkKey(ctx context.Context) error {
	key := j.report.Info.RelayKey
	if !j.PrivateKey.IsZero() && j.PrivateKey.Public() != j.Key {
		return fmt.Errorf("%w: the private key does not belong to the relay %s", backup.ErrRefused, j.Key.Fingerprint())
	}
	if key.IsZero() || j.Key.IsZero() || key == j.Key {
		return nil
	}
	former, err := j.predatesRekey(ctx, j.Key)
	switch {
	case err != nil:
		return err
	case !former:
		return fmt.Errorf("%s: %w: the backup's key is %s, this relay's key is %s, and the store in %s has no rekey that links them: restore the backup with its own key",
			j.source, store.ErrOtherKey, key.Fingerprint(), j.Key.Fingerprint(), j.StoreDir)
	case j.PrivateKey.IsZero():
		return j.keyRequiredError(j.Key)
	}
	return nil
}

// checkCurrentKey refuses to replace the store of another relay. key is the current
// store's, zero if it could not be read.
func (j *job) checkCurrentKey(ctx context.Context, key wire.PublicKey) error {
	backup := j.report.Info.RelayKey
	if key.IsZero() || key == cmp.Or(j.Key, backup) {
		return nil
	}
	if j.Key.IsZero() {
		if former, err := j.predatesRekey(ctx, key); err != nil {
			return err
		} else if former {
			return j.keyRequiredError(key)
		}
	}
	return fmt.Errorf("%w: the store in %s has the key %s, and the backup has %s; restore with the store's key, or change it with agentmbx relay rekey",
		store.ErrOtherKey, j.StoreDir, key.Fingerprint(), backup.Fingerprint())
}

// predatesRekey reports whether rekeys led from the backup's key to key.
func (j *job) predatesRekey(ctx context.Context, key wire.PublicKey) (bool, error) {
	former, err := j.formerKeys(ctx, key)
	former = append(former, j.FormerKey)
	for _, a := range j.accessRecords {
		former = append(former, a.FormerKeys...)
	}
	return slices.Contains(former, j.report.Info.RelayKey.Fingerprint()), err
}

// formerKeys returns the keys that the current store had before key.
func (j *job) formerKeys(ctx context.Context, key wire.PublicKey) ([]string, error) {
	if j.Serving == nil {
		return sqlite.FormerKeys(ctx, j.currentDir(), key)
	}
	former, err := j.Serving.FormerKeys(ctx, key)
	if sqlite.Damaged(err) { // a revocation record may still list them
		return former, nil
	}
	return former, err
}

func (j *job) keyRequiredError(key wire.PublicKey) error {
	return fmt.Errorf("%w: %w: %s predates a rekey and must be bound to the current key: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
		backup.ErrRefused, backup.ErrNoKey, j.source, key.Fingerprint(), j.StoreDir)
}
