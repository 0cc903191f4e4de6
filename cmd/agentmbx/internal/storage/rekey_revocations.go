package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordTimeout limits how long a failing bucket delays the result of a rekey.
const recordTimeout = 30 * time.Second

// unreadableStore refuses a rekey. Afterwards the relay would ignore the bucket's record, which
// may be the only good copy of the revocations.
func unreadableStore(err error) error {
	return errkind.Unhealthy(fmt.Errorf("cannot read the store's revocations, so the key was not changed: %w; if the store is damaged, first run agentmbx relay restore FILE", err))
}

// mergeOldRecord merges the refusals in the bucket's record for the old key, which the relay
// will no longer read, into a store that lacks them, as a copy put in place by hand does. It
// merges nothing else, because the key that signed the record may be stolen. It returns warnings.
func mergeOldRecord(ctx context.Context, s config.Settings, old wire.PublicKey, st service.Store, have revocation.Record) []string {
	folder := s.Catalog().Offsite(old)
	if folder == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	lacked, warnings, err := mergeRefusals(ctx, s, folder, st, have)
	if lacked {
		warnings = append(warnings, onlyRefusalsMerged+
			"; unless a thief of the old key could have written the others, merge them before you start the relay: agentmbx relay restore "+folder.URL())
	}
	if err != nil {
		return []string{fmt.Sprintf("cannot read the revocations in the bucket: %s; if this store is a copy or a snapshot, hosts revoked since then are admitted again: "+
			"revoke them again, or fix that error and run agentmbx relay restore %s before you start the relay", display.OneLine(err), folder.URL())}
	}
	return warnings
}

const onlyRefusalsMerged = "the bucket has decisions that this store lacks, and a rekey merges only those that refuse hosts or hold mail"

// mergeRefusals merges the refusals in folder's records, and reports whether the store lacked anything.
func mergeRefusals(ctx context.Context, s config.Settings, folder *offsite.Folder, st service.Store, have revocation.Record) (lacked bool, warnings []string, err error) {
	ids, identityErr := s.Identities("")
	records, warnings, err := folder.Records(ctx, have.StoreCreated, ids)
	if errors.Is(err, backup.ErrEncrypted) || errors.Is(err, backup.ErrOtherIdentity) {
		// A relay that keeps its identity elsewhere cannot read the record, but has usually written it.
		upToDate, checkErr := service.HasNewestRecord(ctx, st, folder)
		if upToDate {
			return false, nil, nil
		}
		err = errors.Join(err, checkErr)
	}
	if errors.Is(err, backup.ErrEncrypted) {
		err = errors.Join(fmt.Errorf("%w with MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE", err), identityErr)
	}
	if !slices.ContainsFunc(records, func(r offsite.Record) bool { return have.Lacks(r.Access, time.Now()) > 0 }) {
		return false, warnings, err
	}
	var refusals []revocation.Record
	for _, r := range records {
		refusals = append(refusals, r.Refusals())
	}
	err = st.Update(ctx, func(tx store.Tx) error { _, _, err := revocation.Merge(ctx, tx, refusals, time.Now()); return err })
	return true, warnings, err
}
