package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordTimeout limits how long a failing bucket delays the result of a rekey.
const recordTimeout = 30 * time.Second

// checkOldRecord returns warnings if the bucket's revocation record for the old key has
// entries that the store lacks, as a copy put in place by hand does. The relay will not
// notice, because it reads only the new key's record. A rekey does not merge the entries:
// the key that signed them may be stolen.
func checkOldRecord(ctx context.Context, s config.Settings, old wire.PublicKey, have sqlite.Access) []string {
	folder := s.Offsite(old)
	if folder == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	ids, identityErr := s.Identities("")
	records, warnings, err := folder.Records(ctx, have.StoreCreated, ids)
	if errors.Is(err, backup.ErrEncrypted) {
		err = errors.Join(fmt.Errorf("%w with MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE", err), identityErr)
	}
	if err != nil {
		return []string{fmt.Sprintf("cannot read the revocations in the bucket: %s; if this store is a copy or a snapshot, hosts revoked since then are admitted again: "+
			"revoke them again, or fix that error and run agentmbx relay restore %s before you start the relay", cmdutil.OneLine(err), folder.URL())}
	}
	if slices.ContainsFunc(records, func(r offsite.Record) bool { return have.Lacks(r.Access, time.Now()) > 0 }) {
		warnings = append(warnings, fmt.Sprintf("the bucket has revocations or other decisions that this store lacks; unless a thief of the old key could have written them, "+
			"merge them before you start the relay: agentmbx relay restore %s", folder.URL()))
	}
	return warnings
}
