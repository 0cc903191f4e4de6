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

// recordTimeout limits how long a rekey waits for a failing bucket.
const recordTimeout = 30 * time.Second

// unreadableStore refuses a rekey. Afterwards the relay would ignore the bucket's record, which
// may be the only good copy of the revocations.
func unreadableStore(err error) error {
	return errkind.Unhealthy(fmt.Errorf("cannot read the store's revocations, so the key was not changed: %w; if the store is damaged, first run agentmbx relay restore FILE", err))
}

// oldRecord is what a store lacks of the bucket's record for the key that a rekey replaces. The
// relay will no longer read that record, so the rekey must first merge it into a store that is
// a copy or a snapshot. It merges only refusals, because the key that signed them may be stolen.
type oldRecord struct {
	refusals []revocation.Record // empty if the store lacks nothing
	warnings []string
}

const (
	onlyRefusalsMerged = "the bucket has decisions that this store lacks, and a rekey merges only those that refuse hosts or hold mail"
	unmergedRisk       = "if this store is a copy or a snapshot, hosts revoked since then are admitted again"
)

// requireOldRecord reads the record for the rekey command. Unless force is set, it refuses the
// rekey if the bucket cannot be read, or if the settings lack a bucket that the store has used.
func requireOldRecord(ctx context.Context, s config.Settings, old wire.PublicKey, st service.Store, force bool) (oldRecord, error) {
	have, err := st.RevocationRecord(ctx)
	if err != nil {
		return oldRecord{}, unreadableStore(err)
	}
	folder := s.Catalog().Offsite(old)
	if folder == nil {
		return checkUnsetBucket(ctx, st, force)
	}
	readCtx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	record, err := readOldRecord(readCtx, s, folder, st, have)
	switch {
	case ctx.Err() != nil:
		return oldRecord{}, ctx.Err()
	case err != nil && !force:
		return oldRecord{}, errkind.Refused(fmt.Errorf("cannot read the revocations in the bucket, so the key was not changed: %w; fix that, or add --force; without them, %s", err, unmergedRisk))
	case err != nil:
		record.warnings = []string{fmt.Sprintf("cannot read the revocations in the bucket: %s; %s: "+
			"revoke them again, or fix that error and run agentmbx relay restore %s before you start the relay", display.OneLine(err), unmergedRisk, folder.URL())}
	case len(record.refusals) > 0:
		record.warnings = append(record.warnings, onlyRefusalsMerged+
			"; unless a thief of the old key could have written the others, merge them before you start the relay: agentmbx relay restore "+folder.URL())
	}
	return record, nil
}

// checkUnsetBucket is requireOldRecord for settings without a bucket.
func checkUnsetBucket(ctx context.Context, st service.Store, force bool) (oldRecord, error) {
	used, err := service.HasUsedBucket(ctx, st)
	const unset = "this store has used a bucket, but MBX_BACKUP_URL is not set"
	switch {
	case err != nil:
		return oldRecord{}, unreadableStore(err)
	case !used:
		return oldRecord{}, nil
	case !force:
		return oldRecord{}, errkind.Refused(fmt.Errorf("%s, so the key was not changed; set it and the bucket's credentials, or add --force; without the revocations in the bucket, %s", unset, unmergedRisk))
	}
	return oldRecord{warnings: []string{unset + "; " + unmergedRisk + ": revoke them again"}}, nil
}

// readOldRecord compares the records in folder with have, which is the record of st.
func readOldRecord(ctx context.Context, s config.Settings, folder *offsite.Folder, st service.Store, have revocation.Record) (oldRecord, error) {
	ids, identityErr := s.Identities("")
	records, warnings, err := folder.Records(ctx, have.StoreCreated, ids)
	if errors.Is(err, backup.ErrEncrypted) || errors.Is(err, backup.ErrOtherIdentity) {
		// A relay that keeps its identity elsewhere cannot read the record, but has usually written it.
		upToDate, checkErr := service.HasNewestRecord(ctx, st, folder)
		if upToDate {
			return oldRecord{}, nil
		}
		err = errors.Join(err, checkErr)
	}
	if errors.Is(err, backup.ErrEncrypted) {
		err = errors.Join(fmt.Errorf("%w with MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE", err), identityErr)
	}
	if err != nil {
		return oldRecord{}, err
	}
	record := oldRecord{warnings: warnings}
	if slices.ContainsFunc(records, func(r offsite.Record) bool { return have.Lacks(r.Access, time.Now()) > 0 }) {
		for _, r := range records {
			record.refusals = append(record.refusals, r.Refusals())
		}
	}
	return record, nil
}

func (r oldRecord) mergeInto(ctx context.Context, st service.Store) error {
	if len(r.refusals) == 0 {
		return nil
	}
	err := st.Update(ctx, func(tx store.Tx) error { _, _, err := revocation.Merge(ctx, tx, r.refusals, time.Now()); return err })
	if err != nil {
		return fmt.Errorf("cannot save the revocations from the bucket, so the key was not changed: %w", err)
	}
	return nil
}
