package admin

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// recordEncryption updates store.StateBackupsEncrypted for the relay that serves the
// store. Only AllowUnencrypted clears it.
func (l *Local) recordEncryption(ctx context.Context) {
	encrypts := len(l.o.Backups.Recipients) > 0
	was, err := l.encrypted(ctx)
	if err == nil && was != encrypts && (encrypts || l.o.AllowUnencrypted) {
		err = l.setEncrypted(ctx, encrypts)
		if err == nil && was {
			l.o.Backups.Log.Warn("backups of this store are no longer encrypted, because MBX_BACKUP_ALLOW_UNENCRYPTED is set")
		}
	}
	if err != nil && ctx.Err() == nil { // the next backup tries again
		l.o.Backups.Log.Warn("cannot record whether backups are encrypted; will retry at the next backup", "err", err)
	}
}

func (l *Local) encrypted(ctx context.Context) (is bool, err error) {
	err = l.o.Store.View(ctx, func(r store.Reader) error {
		_, err := r.State(store.StateBackupsEncrypted)
		is = err == nil
		return err
	})
	if errors.Is(err, store.ErrNotFound) {
		err = nil
	}
	return is, err
}

func (l *Local) setEncrypted(ctx context.Context, is bool) error {
	var value []byte
	if is {
		value = []byte("true")
	}
	ctx, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	return l.o.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(store.StateBackupsEncrypted, value) })
}

// checkEncryption returns ErrRefused if the store's backups were encrypted, and the next
// one would not be.
func (l *Local) checkEncryption(ctx context.Context) error {
	if len(l.o.Backups.Recipients) > 0 || l.o.AllowUnencrypted {
		return nil
	}
	if is, err := l.encrypted(ctx); err != nil || !is {
		return err
	}
	return fmt.Errorf("%w: this store requires encrypted backups: set MBX_BACKUP_AGE_RECIPIENT, or backup.age_recipient in %s; to stop encrypting, set MBX_BACKUP_ALLOW_UNENCRYPTED=true, or use agentmbx relay backup --plain once",
		ErrRefused, filepath.Join(l.o.Backups.StoreDir, backup.ConfigFile))
}

// folderFor returns the folder for one backup, without recipients if plain is set.
func (l *Local) folderFor(ctx context.Context, plain bool) (*backup.Folder, error) {
	f := l.backupFolder()
	if plain {
		f.Recipients = nil
		return f, nil
	}
	if l.serves.Load() {
		l.recordEncryption(ctx)
	}
	return f, l.checkEncryption(ctx)
}
