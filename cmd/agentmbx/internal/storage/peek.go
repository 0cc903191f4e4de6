package storage

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// optionalTimeout limits a query of the database that a command can do without. Tests raise it.
var optionalTimeout = 5 * time.Second

func (l folderLocation) Available(ctx context.Context) (bool, error) {
	if exists, err := sqlite.Exists(l.s.StoreDir); exists || err != nil {
		return exists, err
	}
	return IsListening(ctx, l.s.StoreDir), nil // a replica's folder has no store
}

// Available counts a database that cannot be reached as none, because the backup commands must
// work after one is lost.
func (l databaseLocation) Available(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	if exists, err := postgres.Exists(ctx, l.s.DatabaseURL); err == nil {
		return exists, nil
	}
	return l.findReplica(ctx).ServesStore, nil // the server may have no connection to spare
}

func (l folderLocation) MayExist() bool {
	exists, _ := sqlite.Exists(l.s.StoreDir) // Open and Check report the error
	return exists
}

func (databaseLocation) MayExist() bool { return true }

func (l folderLocation) MayBeLocked() bool {
	exists, err := sqlite.Exists(l.s.StoreDir)
	return exists || err != nil
}

// MayBeLocked returns false, because a replica waits for no other process.
func (databaseLocation) MayBeLocked() bool { return false }

func (l folderLocation) PeekAuthority(ctx context.Context) (name string, known bool) {
	if exists, err := sqlite.Exists(l.s.StoreDir); !exists {
		return "", err == nil
	}
	fromRelay := func(status admin.Status) {
		switch status.Enrolment {
		case relay.EnrolByApproval:
			name = relay.AuthorityApproval
		case relay.EnrolByAccount:
			name = relay.AuthorityJWKS
		}
	}
	fromFile := func(f *sqlite.File) error {
		return f.View(func(v store.Reader) error {
			stored, err := relay.ReadAuthority(v)
			if stored.Private() {
				name = stored.Name
			}
			return err
		})
	}
	if err := l.peek(ctx, fromRelay, fromFile); err != nil {
		return "", false
	}
	return name, true
}

func (databaseLocation) PeekAuthority(context.Context) (name string, known bool) { return "", false }

// peekFingerprint returns the key that the store is bound to, or "" if it is unknown.
func (l folderLocation) peekFingerprint(ctx context.Context) (fingerprint string, err error) {
	fromRelay := func(status admin.Status) { fingerprint = status.Fingerprint }
	fromFile := func(f *sqlite.File) error {
		fingerprint = f.Info().RelayKey.Fingerprint()
		return nil
	}
	err = l.peek(ctx, fromRelay, fromFile)
	if errors.Is(err, store.ErrNotAtRest) {
		return "", sqlite.CheckFolder(l.s.StoreDir)
	}
	return fingerprint, err
}

// peek reads the store without its lock: from the running relay's status, or else from the file.
// It returns store.ErrNotAtRest for the store of a relay that crashed.
func (l folderLocation) peek(ctx context.Context, fromRelay func(admin.Status), fromFile func(*sqlite.File) error) error {
	if c, _ := Dial(ctx, l.s.StoreDir); c != nil { // after an error, the file is read
		status, err := c.Status(ctx)
		fromRelay(status)
		return err
	}
	f, err := sqlite.OpenFile(filepath.Join(l.s.StoreDir, sqlite.FileName), "")
	if err != nil {
		return err
	}
	return errors.Join(fromFile(f), f.Close())
}
