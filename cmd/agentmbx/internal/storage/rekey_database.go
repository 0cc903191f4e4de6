package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

var errEmptyDatabase = fmt.Errorf("the PostgreSQL database: %w: check %s; %s", store.ErrNoStore, config.EnvDatabaseURL, storeLostHint)

// rekey never generates the key: this machine's disk
// may be temporary, and every replica needs the key.
func (l databaseLocation) rekey(ctx context.Context, e cmdutil.Streams, o RekeyOptions) (result RekeyResult, err error) {
	if l.s.Key == "" && o.KeyFile == "" {
		return result, errkind.Usage(errors.New("a rekey of a PostgreSQL store requires the new key: generate one with agentmbx relay keygen, and set MBX_RELAY_KEY to it"))
	}
	removeFolder, err := makeFolder(l.s.StoreDir)
	if err != nil {
		return result, err
	}
	err = l.withLock(ctx, forChange, func(db *lockedDatabase) error {
		if !db.Exists() {
			return errEmptyDatabase
		}
		in, err := db.Info(ctx)
		if err != nil {
			return err
		}
		next, source, err := nextKey(l.s, o.KeyFile, in.RelayKey, "")
		if err != nil {
			return err
		}
		result.KeySource = source
		if l.s.Key == "" {
			result.KeySource = o.KeyFile
		}
		if err := o.Confirm(in.RelayKey.Fingerprint()); err != nil {
			return err
		}
		show, finish := cmdutil.ProgressBar(e, "rekey")
		defer finish()
		if err := db.exportCopy(ctx, show); sqlite.Damaged(err) {
			return unreadableStore(err)
		} else if err != nil {
			return err
		}
		if err := db.editCopy(ctx, func(st *sqlite.Store) (err error) {
			record, err := requireOldRecord(ctx, l.s, in.RelayKey, st, o.Force)
			if err != nil {
				return err
			}
			if err := record.mergeInto(ctx, st); err != nil {
				return err
			}
			result.Warnings = record.warnings
			result.Rekey, err = st.Rekey(ctx, in.RelayKey, next, time.Now(), cmdutil.Actor(), o.Reason, recordRekey(l.s))
			return err
		}); err != nil || o.DryRun {
			return err
		}
		return db.ReplaceStore(ctx, db.copyPath(), show)
	})
	if err == nil {
		result.Confirm = admin.ConfirmKeyCommand(l.s.PublicURL, result.To)
	}
	return result, errors.Join(classify.Store(err), removeFolder())
}
