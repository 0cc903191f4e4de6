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
// rekey if the current store's log or a revocation record lists its key.
func (job *restoreJob) checkKey(ctx context.Context) error {
	key := job.report.Info.RelayKey
	if !job.PrivateKey.IsZero() && job.PrivateKey.Public() != job.Key {
		return fmt.Errorf("%w: the private key does not belong to the relay %s", ErrRefused, job.Key.Fingerprint())
	}
	if key.IsZero() || job.Key.IsZero() || key == job.Key {
		return nil
	}
	former, err := job.predatesRekey(ctx, job.Key)
	switch {
	case err != nil:
		return err
	case !former:
		return fmt.Errorf("%s: %w: the backup's key is %s, this relay's key is %s, and the store in %s has no rekey that links them: restore the backup with its own key",
			job.Source, sqlite.ErrOtherKey, key.Fingerprint(), job.Key.Fingerprint(), job.StoreDir)
	case job.PrivateKey.IsZero():
		return job.keyRequiredError(job.Key)
	}
	return nil
}

// checkCurrentKey refuses to replace the store of another relay. key is the current
// store's, zero if it could not be read.
func (job *restoreJob) checkCurrentKey(ctx context.Context, key wire.PublicKey) error {
	backup := job.report.Info.RelayKey
	if key.IsZero() || key == cmp.Or(job.Key, backup) {
		return nil
	}
	if job.Key.IsZero() {
		if former, err := job.predatesRekey(ctx, key); err != nil {
			return err
		} else if former {
			return job.keyRequiredError(key)
		}
	}
	return fmt.Errorf("%w: the store in %s has the key %s, and the backup has %s; restore with the store's key, or change it with agentmbx relay rekey",
		sqlite.ErrOtherKey, job.StoreDir, key.Fingerprint(), backup.Fingerprint())
}

// predatesRekey reports whether rekeys led from the backup's key to key.
func (job *restoreJob) predatesRekey(ctx context.Context, key wire.PublicKey) (bool, error) {
	former, err := job.formerKeys(ctx, key)
	former = append(former, job.FormerKey)
	for _, a := range job.accessRecords {
		former = append(former, a.FormerKeys...)
	}
	return slices.Contains(former, job.report.Info.RelayKey.Fingerprint()), err
}

// formerKeys returns the keys that the current store had before key.
func (job *restoreJob) formerKeys(ctx context.Context, key wire.PublicKey) ([]string, error) {
	if job.Serving == nil {
		return sqlite.FormerKeys(ctx, job.currentDir(), key)
	}
	former, err := job.Serving.FormerKeys(ctx, key)
	if sqlite.Damaged(err) { // a revocation record may still list them
		return former, nil
	}
	return former, err
}

func (job *restoreJob) keyRequiredError(key wire.PublicKey) error {
	return fmt.Errorf("%w: %w: %s predates a rekey and must be bound to the current key: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
		ErrRefused, ErrNoKey, job.Source, key.Fingerprint(), job.StoreDir)
}
