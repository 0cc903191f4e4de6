package admin

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// A relay whose backups are encrypted may have that from its own service's settings,
// of which a command beside the stopped relay knows nothing. So the store remembers it,
// and such a command does not write down in the clear what was never to be.

// stateEncrypted is the name under which the store remembers that its backups are
// encrypted.
const stateEncrypted = "backups_encrypted"

type told struct {
	sync.Mutex
	done bool
}

// tellStore has the store remember how the relay that serves it takes backups, once. A
// relay that has no recipients any more is believed, and warned.
func (l *Local) tellStore(ctx context.Context) {
	l.told.Lock()
	defer l.told.Unlock()
	if l.told.done {
		return
	}
	now := len(l.o.Backups.Recipients) > 0
	was, err := l.encrypted(ctx)
	if err == nil && was != now {
		err = l.setEncrypted(ctx, now)
	}
	l.told.done = err == nil
	switch {
	case err != nil && ctx.Err() == nil: // a full disk, say: the next backup tries again
		l.o.Backups.Log.Warn("the store does not know whether its backups are encrypted, which commands go by", "err", err)
	case was && !now:
		l.o.Backups.Log.Warn("backups of this store were encrypted, and are not any more: no recipients are set")
	}
}

func (l *Local) encrypted(ctx context.Context) (is bool, err error) {
	err = l.o.Store.View(ctx, func(r store.Reader) error {
		_, err := r.State(stateEncrypted)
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
	return l.o.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(stateEncrypted, value) })
}

// folderFor is the folder of the backups as one of them is taken: without recipients
// where plain asks for that. ErrRefused for one that would be plain and was not to be.
func (l *Local) folderFor(ctx context.Context, plain bool) (*backup.Folder, error) {
	f := *l.backupFolder()
	switch {
	case plain:
		f.Recipients = nil
		return &f, nil
	case l.serves.Load(): // its own settings are what the store remembers
		l.tellStore(ctx)
		return &f, nil
	}
	if len(f.Recipients) > 0 {
		return &f, nil
	}
	is, err := l.encrypted(ctx)
	if err != nil {
		return nil, err
	}
	if is {
		return nil, fmt.Errorf("%w: backups of this store are encrypted, and nobody told this command to whom: set backup.age_recipient in %s, which the relay and its commands read, or MBX_BACKUP_AGE_RECIPIENT for this command; agentmbx relay backup --plain takes one that is not encrypted",
			ErrRefused, filepath.Join(f.StoreDir, "agentmbx.yaml"))
	}
	return &f, nil
}
