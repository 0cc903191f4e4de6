package backupjobs

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// RecordEncryption updates state.BackupsEncrypted for the relay that serves the
// store. Only AllowUnencrypted clears it.
func (m *Manager) RecordEncryption(ctx context.Context) {
	encrypts := len(m.Folder.Recipients) > 0
	was, err := m.requiresEncryption(ctx)
	mayChange := encrypts || m.AllowUnencrypted
	if err == nil && was != encrypts && mayChange {
		err = m.setEncrypted(ctx, encrypts)
		if err == nil && was {
			m.Log.Warn("backups of this store are no longer encrypted, because MBX_BACKUP_ALLOW_UNENCRYPTED is set")
		}
	}
	if ctx.Err() == nil { // the next backup tries again
		fault.Task(m.Log, "record whether backups are encrypted", err)
	}
}

func (m *Manager) requiresEncryption(ctx context.Context) (bool, error) {
	value, err := store.View(ctx, m.Store, func(r store.Reader) ([]byte, error) { return store.State(r, state.BackupsEncrypted) })
	return value != nil, err
}

func (m *Manager) setEncrypted(ctx context.Context, is bool) error {
	var value []byte
	if is {
		value = []byte("true")
	}
	ctx, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	return m.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(state.BackupsEncrypted, value) })
}

// checkEncryptionSettings returns ErrRefused if the settings ask for encryption, but give no recipient.
func (e *env) checkEncryptionSettings() error {
	if e.EncryptionProblem == nil {
		return nil
	}
	if problem := e.EncryptionProblem(); problem != "" {
		return fmt.Errorf("%w: %s", errkind.ErrRefused, problem)
	}
	return nil
}

// CheckEncryption returns ErrRefused if the next backup would not be encrypted, although the
// settings ask for that, or the store's backups were.
func (m *Manager) CheckEncryption(ctx context.Context) error {
	if len(m.Folder.Recipients) > 0 || m.AllowUnencrypted {
		return nil
	}
	if err := m.checkEncryptionSettings(); err != nil {
		return err
	}
	if is, err := m.requiresEncryption(ctx); err != nil || !is {
		return err
	}
	return fmt.Errorf("%w: this store requires encrypted backups: set MBX_BACKUP_AGE_RECIPIENT, or backup.age_recipient in %s; to stop encrypting, set MBX_BACKUP_ALLOW_UNENCRYPTED=true, or use agentmbx relay backup --plain once",
		errkind.ErrRefused, filepath.Join(m.Folder.StoreDir, backup.ConfigFile))
}

// folderFor returns the folder for one backup, without recipients if plain is set.
func (m *Manager) folderFor(ctx context.Context, plain bool) (*backup.Folder, error) {
	f := m.currentFolder()
	f.StoreRestored = m.readLastRestore(ctx)
	if plain {
		f.Recipients = nil
		return f, nil
	}
	if m.Serving.Load() {
		m.RecordEncryption(ctx)
	}
	return f, m.CheckEncryption(ctx)
}
