// Package testdb opens relay stores for tests. Migrating a new store takes longer
// than most tests do, so each one starts as a copy of a migrated file.
package testdb

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Open is like sqlite.Open. The reserve file is small unless o.Free is set.
func Open(ctx context.Context, o sqlite.Options) (*sqlite.Store, error) {
	if o.Free == nil {
		o.Free = smallDisk
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	exists, err := sqlite.Exists(o.Dir)
	if err == nil && !exists {
		err = create(ctx, o)
	}
	if err != nil {
		return nil, err
	}
	return sqlite.Open(ctx, o)
}

func smallDisk(string) (free, size int64, err error) { return 1 << 30, 1 << 20, nil }

// create copies the template and gives it its own key, epoch and creation time.
func create(ctx context.Context, o sqlite.Options) error {
	data, err := template()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(o.Dir, sqlite.FileName)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		return err
	}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: path}).String())
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, `REPLACE INTO meta (k, v) VALUES
		('relay_pubkey', ?1), ('epoch', ?2), ('heartbeat', ?3), ('expiry_from', ?3), ('created_at', ?3)`,
		o.Key[:], uuid.NewString(), o.Now().UnixMilli())
	return errors.Join(err, db.Close())
}

var template = sync.OnceValues(func() ([]byte, error) {
	dir, err := os.MkdirTemp("", "agentmbx-template-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	s, err := sqlite.Open(context.Background(), sqlite.Options{Dir: dir, Key: wire.PublicKey{1}, Free: smallDisk})
	if err != nil {
		return nil, err
	}
	if err := s.Close(); err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(dir, sqlite.FileName))
})
